package prometheus_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// Each query of the dashboard returns data from a Prometheus that scrapes this process, with native histograms
// and without them.
func TestDashboard_Prometheus(t *testing.T) {
	program := lookPath(t, "prometheus")
	r := prometheus.NewRegistry()
	startQueue(t, r)
	target := strings.TrimPrefix(serve(t, r).URL, "http://")
	for _, native := range []bool{false, true} {
		t.Run(fmt.Sprint("native=", native), func(t *testing.T) {
			api := startPrometheus(t, program, target, native)
			d := readDashboard(t)
			var queries []string
			for _, v := range d.Templating.List[1:] {
				m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Definition)
				if m == nil || m[2] != v.Name {
					t.Fatalf("the variable %s is %s", v.Name, v.Definition)
				}
				queries = append(queries, fmt.Sprintf(`%s and {%s!=""}`, m[1], m[2]))
			}
			for _, p := range d.Panels {
				for _, target := range p.Targets {
					queries = append(queries, target.Expr)
				}
			}
			for _, query := range queries {
				if query = all.Replace(query); !poll(func() bool { return hasData(t, api, query) }) {
					t.Errorf("no data: %s", query)
				}
			}
			if hasData(t, api, "workqueue_work_duration_seconds_bucket") == native {
				t.Error("the histograms are not of the kind that this tests")
			}
		})
	}
}

// all is what Grafana does with a query if All is selected.
var all = strings.NewReplacer("$job", ".*", "$instance", ".*", "$name", ".*", "$__rate_interval", "2s")

// lookPath returns the path of a program, or skips the test.
func lookPath(t *testing.T, name string) string {
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skip(err)
	}
	return path
}

// startQueue runs a queue that is always busy, and has items that succeed, that fail, and that hang.
func startQueue(t *testing.T, r prometheus.Registerer) {
	q := newQueue(t, r, "orders")
	q.OnFailure = func(typedqueue.Failure[string]) {}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		q.Run(ctx, 3, func(ctx context.Context, item string) error {
			switch item {
			case "bad":
				return errors.New("it is bad")
			case "hanging":
				<-ctx.Done()
				return nil
			}
			time.Sleep(time.Millisecond)
			return typedqueue.RequeueAfter(10 * time.Millisecond)
		})
	}()
	q.AddAll("good", "bad", "hanging")
}

// startPrometheus starts a server that scrapes target, and returns the URL of its API.
func startPrometheus(t *testing.T, program, target string, native bool) (api string) {
	version, err := exec.Command(program, "--version").Output()
	if err != nil {
		t.Fatal(err)
	}
	config := "scrape_configs:\n- job_name: test\n  scrape_interval: 100ms\n  scrape_timeout: 100ms\n" +
		"  static_configs: [{targets: ['" + target + "']}]\n"
	dir := t.TempDir()
	args := []string{"--config.file=" + filepath.Join(dir, "config.yml"), "--storage.tsdb.path=" + dir, "--web.listen-address=127.0.0.1:0"}
	if native {
		args = append(args, "--enable-feature=native-histograms")
		if regexp.MustCompile(`version (3\.([89]|\d\d)|[4-9])`).Match(version) { // there it is a setting
			config += "  scrape_native_histograms: true\n"
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	server := exec.Command(program, args...)
	server.Stderr = log
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Process.Signal(os.Interrupt)
		server.Wait()
		log.Close()
	})
	var text []byte
	if !poll(func() bool {
		text, _ = os.ReadFile(log.Name())
		m := regexp.MustCompile(`msg="Listening on".* address=(\S+)`).FindSubmatch(text)
		if m != nil {
			api = "http://" + string(m[1]) + "/api/v1/"
		}
		return m != nil
	}) {
		t.Fatalf("Prometheus does not start:\n%s", text)
	}
	return api
}

// poll calls f until it returns true, and reports whether it did within a minute.
func poll(f func() bool) bool {
	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(50 * time.Millisecond) {
		if f() {
			return true
		}
	}
	return false
}

// hasData reports whether a query returns numbers now.
func hasData(t *testing.T, api, query string) bool {
	t.Helper()
	response, err := http.Get(api + "query?query=" + url.QueryEscape(query))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusServiceUnavailable { // it is still starting
		return false
	}
	var answer struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		t.Fatal(err)
	}
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", query, answer.Error)
	}
	for _, result := range answer.Data.Result {
		if result.Value[1] != "NaN" {
			return true
		}
	}
	return false
}
