package prometheus_test

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// A lease is one series of leader_election_master_status. The recorded process is
// instance a of the job shop.
type lease struct {
	job, instance, name string
	held                bool
}

var standby = []lease{{"shop", "a", "main", false}, {"shop", "b", "main", true}}

func TestOnlyStandbyMayLeaveItsQueuesWaiting(t *testing.T) {
	const length = 35 * time.Minute
	queues := map[string]struct {
		recording
		alerts []string
	}{
		"controller-runtime": {controllerRuntimeBacklog(length, 0), []string{"WorkQueueBacklogGrowing"}},
		"plain": {
			recordRegistry(t, length, func(t *testing.T, registry prometheus.Registerer) {
				trickle(newExportedPlainQueue(registry))
			}),
			[]string{"WorkQueueBacklogGrowing", "WorkQueueStalled"},
		},
		"paused pool": {
			record(t, length, func(t *testing.T, q *queue) {
				q.Pause()
				trickle(q)
			}),
			[]string{"WorkQueueBacklogGrowing", "WorkQueuePaused"},
		},
	}
	tests := []struct {
		name   string
		leases []lease
		pages  bool
	}{
		{"standby", standby, false},
		{"standby for two leases", append([]lease{{"shop", "a", "other", false}, {"shop", "c", "other", true}}, standby...), false},
		{"no election", nil, true},
		{"no election, beside a standby", []lease{{"shop", "b", "main", false}, {"shop", "c", "main", true}}, true},
		{"leader", []lease{{"shop", "a", "main", true}, {"shop", "b", "main", false}}, true},
		{"leader for one lease of two", append([]lease{{"shop", "a", "other", true}}, standby...), true},
		{"no leader", []lease{{"shop", "a", "main", false}, {"shop", "b", "main", false}}, true},
		{"a leader only in another job", []lease{{"shop", "a", "main", false}, {"bank", "b", "main", true}}, true},
		{"a leader only for another lease", []lease{{"shop", "a", "main", false}, {"shop", "b", "other", true}}, true},
	}
	for _, tt := range tests {
		for kind, q := range queues {
			t.Run(tt.name+"/"+kind, func(t *testing.T) {
				var want []string
				if tt.pages {
					want = q.alerts
				}
				q.withLeases(tt.leases).check(t, everFired, want...)
			})
		}
	}
}

// Both deployments have the same job, and a lease of the same name.
func TestOnlyLeaderOfSameDeploymentMakesReplicaAStandby(t *testing.T) {
	const (
		prod    = `namespace="prod",`
		staging = `namespace="staging",`
		east    = `cluster="east",`
		west    = `cluster="west",`
	)
	tests := []struct {
		name            string
		replica, leader string // their additional target labels
		pages           bool
	}{
		{"neither label", "", "", false},
		{"same namespace, no cluster", prod, prod, false},
		{"same cluster, no namespace", east, east, false},
		{"same cluster and namespace", east + prod, east + prod, false},
		{"another pod", prod + `pod="a",`, prod + `pod="b",`, false},
		{"another namespace, no cluster", prod, staging, true},
		{"another namespace of the cluster", east + prod, east + staging, true},
		{"another cluster, no namespace", east, west, true},
		{"same namespace of another cluster", east + prod, west + prod, true},
		{"only the leader has a namespace", "", staging, true},
		{"only the replica has a cluster", east + prod, prod, true},
	}
	paused := record(t, 35*time.Minute, func(t *testing.T, q *queue) {
		q.Pause()
		trickle(q)
	})
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var want []string
			if tt.pages {
				want = []string{"WorkQueueBacklogGrowing", "WorkQueuePaused"}
			}
			r := paused.withLeases(standby).withLabels("a", tt.replica).withLabels("b", tt.leader)
			r.check(t, everFired, want...)
		})
	}
}

// Not every queue of a replica waits for the lease.
func TestStandbyReportsTroubleInQueuesThatItWorksOn(t *testing.T) {
	const length = 35 * time.Minute
	tests := []struct {
		name      string
		recording recording
		want      string
	}{
		{"overloaded controller", controllerRuntimeBacklog(length, 10), "WorkQueueBacklogGrowing"},
		{"overloaded pool", record(t, length, slowWorker(5*time.Second)), "WorkQueueBacklogGrowing"},
		{"hung worker", record(t, length, hungWorker), "WorkQueueWorkerStuck"},
		{"outage", record(t, 5*time.Minute, alwaysReturning(errUnavailable)), "WorkQueueOutage"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.recording.withLeases(standby).check(t, firingCritical, tt.want)
		})
	}
}

func TestNewLeaderHasFifteenMinutesToReduceItsBacklog(t *testing.T) {
	const takeover = 40 * time.Minute
	leadingFor := func(d time.Duration) recording {
		r := controllerRuntimeBacklog(takeover+d, 0)
		r.add(lease{job: "shop", instance: "a", name: "main"}.series(), func(at time.Duration) float64 { return gaugeOf(at >= takeover) })
		r.add(lease{job: "shop", instance: "b", name: "main"}.series(), func(at time.Duration) float64 { return gaugeOf(at < takeover) })
		return r
	}
	leadingFor(14*time.Minute).check(t, everFired)
	leadingFor(16*time.Minute).check(t, firing, "WorkQueueBacklogGrowing")
}

// trickle adds an item to q every five minutes, for an hour.
func trickle(q interface{ Add(string) }) {
	for i := range 12 {
		time.AfterFunc(time.Duration(i)*5*time.Minute, func() { q.Add(strconv.Itoa(i)) })
	}
}

// controllerRuntimeBacklog returns the series that controller-runtime exports for
// a queue that grows by an item every five minutes.
func controllerRuntimeBacklog(length time.Duration, attemptsPerMinute float64) recording {
	const labels = target + `, name="orders", controller="orders"`
	r := recording{length: length, series: make(map[string][]float64)}
	r.add(`workqueue_depth{`+labels+`, priority="0"}`, func(at time.Duration) float64 {
		return float64(1 + at/(5*time.Minute))
	})
	r.add(`workqueue_work_duration_seconds_count{`+labels+`}`, func(at time.Duration) float64 {
		return attemptsPerMinute * at.Minutes()
	})
	return r
}

// withLeases returns a copy of r that has the series of leases too.
func (r recording) withLeases(leases []lease) recording {
	r.series = maps.Clone(r.series)
	for _, l := range leases {
		r.add(l.series(), func(time.Duration) float64 { return gaugeOf(l.held) })
	}
	return r
}

// withLabels returns a copy of r in which the series of an instance have more
// labels. Each of those must end with a comma.
func (r recording) withLabels(instance, labels string) recording {
	instanceLabel := fmt.Sprintf("instance=%q", instance)
	series := make(map[string][]float64)
	for name, values := range r.series {
		series[strings.Replace(name, instanceLabel, labels+instanceLabel, 1)] = values
	}
	r.series = series
	return r
}

// add adds a series to r.
func (r recording) add(name string, value func(at time.Duration) float64) {
	for at := time.Duration(0); at <= r.length; at += scrapeInterval {
		r.series[name] = append(r.series[name], value(at))
	}
}

func (l lease) series() string {
	return fmt.Sprintf("leader_election_master_status{job=%q, instance=%q, name=%q}", l.job, l.instance, l.name)
}

func gaugeOf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
