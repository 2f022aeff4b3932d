package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue"
)

func TestProcessFilesPrioritizesRetriesAndReportsProgress(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var logged strings.Builder
		log.SetOutput(&logged)
		files := numbered("file-", 2000)
		urgent := files[1900:]

		var calls recorder[float64]
		process := func(ctx context.Context, file string) error {
			calls.add(file, elapsedSeconds())
			if file == "file-7" {
				return errUnavailable
			}
			return workFor(ctx, 90*time.Millisecond)
		}
		err := processFiles(t.Context(), slices.Repeat(files, 2), urgent, process)

		failed, _ := incompleteItems(t, err)
		checkEqual(t, "failed files", failed, []string{"file-7"})
		for _, file := range files {
			want := 1
			if file == "file-7" {
				want = 3
			}
			checkEqual(t, "attempts on "+file, len(calls.get(file)), want)
		}

		// Eight workers need 14 rounds of 90ms for the urgent files and the few
		// others that starvation protection admits.
		for _, file := range urgent {
			if got := calls.get(file)[0]; got > 1.4 {
				t.Errorf("urgent %s started after %vs, want at most 1.4s", file, got)
			}
		}

		// The progress report at 10s follows 111 such rounds.
		if want := "888 done, 0 failed, 1112 remaining"; !strings.Contains(logged.String(), want) {
			t.Errorf("log = %q, want it to contain %q", logged.String(), want)
		}
	})
}

func TestProcessFilesFinishesCurrentFilesWhenInterrupted(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()

		process := func(ctx context.Context, file string) error {
			if file == "file-0" {
				return workFor(ctx, time.Hour)
			}
			return workFor(ctx, time.Second)
		}
		err := processFiles(ctx, numbered("file-", 100), nil, process)

		// One worker is stuck, and the other seven finish three files each.
		failed, remaining := incompleteItems(t, err)
		checkEqual(t, "failed files", failed, nil)
		checkEqual(t, "number of remaining files", len(remaining), 100-7*3)
		if !slices.Contains(remaining, "file-0") {
			t.Errorf("remaining = %q, want it to include the stuck file-0", remaining)
		}
		checkEqual(t, "seconds until return", elapsedSeconds(), 12.5)
	})
}

func TestExporterRestartsOnlyFailedExports(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var starts, polls recorder[float64]
		e := exporter{
			start: func(_ context.Context, table string) (string, error) {
				starts.add(table, elapsedSeconds())
				if table == "unknown" {
					return "", errUnavailable
				}
				return table, nil
			},
			poll: func(_ context.Context, id string) (bool, error) {
				n := polls.add(id, elapsedSeconds())
				if id == "flaky" && n <= 2 {
					return false, errUnavailable
				}
				return id != "endless" && n == 7, nil
			},
			pollInterval: 2 * time.Second,
		}
		err := e.exportAll(t.Context(), "slow", "flaky", "unknown", "endless")

		failed, _ := incompleteItems(t, err)
		checkEqual(t, "failed tables", failed, []string{"endless", "unknown"})
		checkEqual(t, "polls of slow", polls.get("slow"), []float64{0, 2, 4, 6, 8, 10, 12})
		checkEqual(t, "polls of unknown", polls.get("unknown"), nil)
		for table, want := range map[string]int{"slow": 1, "flaky": 3, "unknown": 5, "endless": 5} {
			checkEqual(t, "starts of "+table, len(starts.get(table)), want)
		}
	})
}

func TestIndexAllDiscardsNothingInOutage(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		ids := numbered("doc-", 10_000)
		var batches recorder[[]string]
		bulk := func(_ context.Context, batch []string) (map[string]error, error) {
			checkEqual(t, "batch size", len(batch), 500)
			time.Sleep(100 * time.Millisecond)
			if elapsedSeconds() < 30 {
				batches.add("refused", batch)
				return nil, errUnavailable
			}
			batches.add("indexed", batch)
			return nil, nil
		}
		if err := indexAll(t.Context(), ids, bulk); err != nil {
			t.Fatalf("indexAll() = %v, want nil", err)
		}

		indexed := slices.Concat(batches.get("indexed")...)
		slices.Sort(indexed)
		slices.Sort(ids)
		checkEqual(t, "indexed documents", indexed, ids)

		// Each of the four workers tries once every five seconds.
		checkEqual(t, "requests in the outage", len(batches.get("refused")), 4*6)
	})
}

func TestIndexAllDoesNotCountOutageAsAttempts(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		bulk := func(context.Context, []string) (map[string]error, error) {
			if elapsedSeconds() < time.Hour.Seconds() {
				return nil, errUnavailable
			}
			return nil, nil
		}
		if err := indexAll(t.Context(), []string{"doc"}, bulk); err != nil {
			t.Errorf("indexAll() = %v, want nil", err)
		}
	})
}

func TestIndexAllRetriesOnlyRejectedDocuments(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var calls recorder[float64]
		bulk := func(_ context.Context, batch []string) (map[string]error, error) {
			rejected := make(map[string]error)
			for _, id := range batch {
				switch n := calls.add(id, elapsedSeconds()); {
				case id == "invalid":
					rejected[id] = typedqueue.Terminal(errors.New("too large"))
				case id == "broken", id == "flaky" && n == 1:
					rejected[id] = errUnavailable
				}
			}
			return rejected, nil
		}
		err := indexAll(t.Context(), []string{"good", "flaky", "broken", "invalid"}, bulk)

		failed, _ := incompleteItems(t, err)
		checkEqual(t, "failed documents", failed, []string{"broken", "invalid"})
		for id, want := range map[string]int{"good": 1, "flaky": 2, "broken": 5, "invalid": 1} {
			checkEqual(t, "attempts on "+id, len(calls.get(id)), want)
		}
	})
}

func TestIndexAllGivesUpOnTerminalRequest(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		bulk := func(context.Context, []string) (map[string]error, error) {
			return nil, typedqueue.Terminal(errors.New("invalid credentials"))
		}
		failed, _ := incompleteItems(t, indexAll(ctx, []string{"a", "b"}, bulk))
		checkEqual(t, "failed documents", failed, []string{"a", "b"})
	})
}

func TestCrawlLimitsConcurrentRequests(t *testing.T) {
	tests := []struct {
		name      string
		hosts     int
		wantTotal int
	}{
		{name: "two per host", hosts: 10, wantTotal: 20},
		{name: "64 in all", hosts: 100, wantTotal: 64},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			runRecipe(t, func(t *testing.T) {
				const start = "https://start/"
				var links []string
				for _, site := range numbered("https://host-", tt.hosts) {
					links = append(links, numbered(site+"/", 10)...)
				}

				// Every request takes a second, so requests overlap if and
				// only if they start in the same second.
				var all, perHost recorder[string]
				fetch := func(ctx context.Context, page string) ([]string, error) {
					if page == start {
						return links, nil
					}
					second := fmt.Sprint(elapsedSeconds())
					all.add(second, page)
					if n := perHost.add(path.Dir(page)+" at "+second, page); n > 2 {
						t.Errorf("%s is concurrent request %d to its host, want at most 2", page, n)
					}
					return nil, workFor(ctx, time.Second)
				}
				if err := crawl(t.Context(), start, fetch); err != nil {
					t.Fatalf("crawl() = %v, want nil", err)
				}
				checkEqual(t, "concurrent requests", len(all.get("0")), tt.wantTotal)
			})
		})
	}
}

func TestCrawlIsolatesAndReportsHangingHost(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		hanging := numbered("https://hanging/", 200)
		healthy := numbered("https://healthy/", 10)

		var calls recorder[float64]
		fetch := func(ctx context.Context, page string) ([]string, error) {
			calls.add(hostOf(page), elapsedSeconds())
			if hostOf(page) == "hanging" {
				return nil, workFor(ctx, time.Hour)
			}
			return slices.Concat(hanging, healthy), workFor(ctx, time.Second)
		}
		failed, _ := incompleteItems(t, crawl(t.Context(), healthy[0], fetch))

		slices.Sort(hanging)
		checkEqual(t, "failed pages", failed, hanging)
		checkEqual(t, "requests to the healthy host", calls.get("healthy"),
			[]float64{0, 1, 1, 2, 2, 3, 3, 4, 4, 5})
	})
}

func TestPutWithinQuotaCountsRetries(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var requests recorder[time.Time]
		client := clientFor(func(w http.ResponseWriter, req *http.Request) {
			requests.add("all", time.Now())
			if requests.add(req.URL.Path, time.Now()) == 1 {
				w.WriteHeader(http.StatusInternalServerError)
			}
			time.Sleep(time.Second)
		})
		if err := putWithinQuota(t.Context(), client, numbered("https://api/", 100)); err != nil {
			t.Fatalf("putWithinQuota() = %v, want nil", err)
		}

		times := requests.get("all")
		checkEqual(t, "number of requests", len(times), 200)
		for i := 1; i < len(times); i++ {
			gap := times[i].Sub(times[i-1]).Round(time.Microsecond)
			checkEqual(t, "time between requests", gap, 100*time.Millisecond)
		}
	})
}

func TestPutWithinQuotaPausesAfterTooManyRequests(t *testing.T) {
	tests := []struct {
		name       string
		retryAfter string
		want       []float64
	}{
		{name: "seconds", retryAfter: "7", want: []float64{0, 7, 7.1, 7.2}},
		{name: "date", retryAfter: "Sat, 01 Jan 2000 00:01:00 GMT", want: []float64{0, 60, 60.1, 60.2}},
		{name: "missing", retryAfter: "", want: []float64{0, 30, 30.1, 30.2}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			runRecipe(t, func(t *testing.T) {
				var requests recorder[float64]
				client := clientFor(func(w http.ResponseWriter, req *http.Request) {
					if requests.add(req.Host, elapsedSeconds()) == 1 {
						w.Header().Set("Retry-After", tt.retryAfter)
						w.WriteHeader(http.StatusTooManyRequests)
					}
				})
				if err := putWithinQuota(t.Context(), client, numbered("https://api/", 3)); err != nil {
					t.Fatalf("putWithinQuota() = %v, want nil", err)
				}
				checkEqual(t, "requests", requests.get("api"), tt.want)
			})
		})
	}
}
