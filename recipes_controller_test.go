package typedqueue_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
)

// A hookedZone is a memoryZone with a different Put method.
type hookedZone struct {
	memoryZone
	put func(record) error
}

func (z hookedZone) Put(_ context.Context, r record) error { return z.put(r) }

func writeZoneFile(t *testing.T, file, content string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(content), 0o666); err != nil {
		t.Fatal(err)
	}
}

func TestZoneControllerFollowsValidFileAndRepairsZone(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		ftp := record{Name: "ftp", Address: "192.0.2.9"}
		www := record{Name: "www", Address: "192.0.2.1"}
		file := filepath.Join(t.TempDir(), "records.json")
		z := memoryZone{records: typedqueue.NewStore(recordName)}
		z.records.Add(ftp)
		go newZoneController(file, z).Run(t.Context())

		checkSettlesOn := func(when string, want record) {
			t.Helper()
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			checkEqual(t, "records "+when, z.records.List(), []record{want})
		}
		checkSettlesOn("without a file", ftp)

		writeZoneFile(t, file, `[{"Name": "www", "Address": "192.0.2.1"}]`)
		checkSettlesOn("with a file", www)

		writeZoneFile(t, file, `[{"Name":`)
		checkSettlesOn("with a half-written file", www)

		z.records.Add(record{Name: "www", Address: "192.0.2.66"})
		checkSettlesOn("after an edit to the zone", www)

		writeZoneFile(t, file, `[{"Name": "www", "Address": "192.0.2.2"}]`)
		checkSettlesOn("after an edit to the file", record{Name: "www", Address: "192.0.2.2"})
	})
}

func TestZoneControllerRepeatsRefusedAndRevertedWrites(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "records.json")
		writeZoneFile(t, file, `[{"Name": "www", "Address": "192.0.2.1"}]`)

		var puts recorder[float64]
		z := hookedZone{memoryZone: memoryZone{records: typedqueue.NewStore(recordName)}}
		z.put = func(r record) error {
			switch puts.add(r.Name, elapsedSeconds()) {
			case 1:
				return typedqueue.RetryAfter(30*time.Second, errUnavailable)
			case 2:
				return nil // accepted, but reverted before the next list
			default:
				z.records.Add(r)
				return nil
			}
		}
		go newZoneController(file, z).Run(t.Context())

		time.Sleep(time.Hour)
		synctest.Wait()
		checkEqual(t, "writes", puts.get("www"), []float64{0, 30, 90})
	})
}
