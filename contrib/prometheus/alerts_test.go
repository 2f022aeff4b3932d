package prometheus_test

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// Promtool runs the alerts on the series in alerts_test.yml.
func TestAlerts(t *testing.T) {
	out, err := exec.Command(lookPath(t, "promtool"), "test", "rules", "alerts_test.yml").CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// Each alert has a section in the runbook, to which it links, and uses metrics that exist.
func TestAlerts_Runbook(t *testing.T) {
	alerts, err := os.ReadFile("alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	runbook, err := os.ReadFile("RUNBOOK.md")
	if err != nil {
		t.Fatal(err)
	}
	var names, links, sections []string
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(alerts), -1) {
		names = append(names, m[1])
	}
	for _, m := range regexp.MustCompile(`RUNBOOK\.md#(\w+)`).FindAllStringSubmatch(string(alerts), -1) {
		links = append(links, m[1])
	}
	for _, m := range regexp.MustCompile(`(?m)^## (\w+)$`).FindAllStringSubmatch(string(runbook), -1) {
		sections = append(sections, m[1])
	}
	if len(names) == 0 || !slices.Equal(names, sections) {
		t.Errorf("alerts %q, but sections %q", names, sections)
	}
	if !slices.EqualFunc(names, links, strings.EqualFold) {
		t.Errorf("alerts %q, but links to %q", names, links)
	}

	r := prometheus.NewRegistry()
	newQueue(t, r, "q")
	families := gather(t, r)
	for _, metric := range regexp.MustCompile(`workqueue_\w+`).FindAllString(string(alerts), -1) {
		if families[metric] == nil {
			t.Errorf("there is no metric %s", metric)
		}
	}
}
