package prometheus_test

import (
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/api"
	promv1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/model"

	"example.com/typedqueue/test/internal/tools"
)

// A server is a running Prometheus server.
type server struct {
	client promv1.API
}

type serverOptions struct {
	nativeHistograms bool
	scrapeConfig     string // additional settings for the scrape job, in YAML
}

// nativeHistogramSettingVersions matches Prometheus 3.8 and later, which enable
// native histograms in the configuration instead of with a feature flag.
var nativeHistogramSettingVersions = regexp.MustCompile(`version (3\.([89]|\d\d)|[4-9])`)

// startServer starts a server that scrapes registry until the test ends.
func startServer(t *testing.T, registry prometheus.Gatherer, opts serverOptions) *server {
	t.Helper()
	program := tools.Require(t, "prometheus")
	target := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	t.Cleanup(target.Close)

	dir := t.TempDir()
	args := []string{"--web.listen-address=127.0.0.1:0", "--storage.tsdb.path=" + dir}
	job := []string{
		"job_name: test",
		"scrape_interval: 1s",
		fmt.Sprintf("static_configs: [{targets: [%q]}]", target.Listener.Addr()),
	}
	job = append(job, strings.Split(opts.scrapeConfig, "\n")...)
	if opts.nativeHistograms {
		args = append(args, "--enable-feature=native-histograms")
		if nativeHistogramSettingVersions.MatchString(run(t, dir, program, "--version")) {
			job = append(job, "scrape_native_histograms: true")
		}
	}
	config := writeFile(t, dir, "config.yml", "scrape_configs:\n- "+strings.Join(job, "\n  "))
	args = append(args, "--config.file="+config)

	logFile, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer logFile.Close()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = logFile
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })

	client, err := api.NewClient(api.Config{Address: "http://" + waitForAddress(t, logFile.Name())})
	if err != nil {
		t.Fatal(err)
	}
	return &server{client: promv1.NewAPI(client)}
}

// waitForAddress waits for a server to log the address that it listens on.
func waitForAddress(t *testing.T, logPath string) (address string) {
	t.Helper()
	listening := regexp.MustCompile(`msg="Listening on".* address=(\S+)\s`)
	retry(t, func() error {
		output, err := os.ReadFile(logPath)
		if err != nil {
			return err
		}
		match := listening.FindSubmatch(output)
		if match == nil {
			return fmt.Errorf("server is not listening:\n%s", output)
		}
		address = string(match[1])
		return nil
	})
	return address
}

// waitForData waits until query returns a number other than NaN.
func (s *server) waitForData(t *testing.T, query string) {
	t.Helper()
	retry(t, func() error {
		// NaN fails every ordered comparison.
		result, _, _, err := s.client.Query(t.Context(), "("+query+") > -Inf", time.Now())
		if err != nil {
			return fmt.Errorf("query %s: %w", query, err)
		}
		if len(result.(model.Vector)) == 0 {
			return fmt.Errorf("query %s: no data", query)
		}
		return nil
	})
}

// retry calls f until it succeeds, and fails the test if it never seems to.
func retry(t *testing.T, f func() error) {
	t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for err := f(); err != nil; err = f() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}
