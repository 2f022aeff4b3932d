package prometheus_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue/worker"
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
		{"outage with slow attempts", record(t, 15*time.Minute, func(t *testing.T, q *queue) {
			q.Workers = 5
			q.Timeout = 8 * time.Minute
			addItems(q, 5)
			startPoolContext(t, q, hang)
		}), "WorkQueueOutage"},
		{"full pool", record(t, 11*time.Minute, sheddingLoad(10, time.Hour, time.Hour)), "WorkQueueItemsRejected"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.recording.withLeases(standby).check(t, firingCritical, tt.want)
		})
	}
}

func TestFormerLeaderThatMakesNoAttemptsRaisesNoAlert(t *testing.T) {
	const handover = 20 * time.Minute
	tests := []struct {
		name     string
		capacity int
		bad      int   // the number of items that return err, a minute before the handover
		err      error // a failure, or a postponement
		want     []string
	}{
		{
			name: "five items were failing", bad: 5, err: errUnavailable,
			want: []string{"WorkQueueOutage"},
		},
		{
			name: "a thousand items were failing", bad: 1000, err: errUnavailable,
			want: []string{"WorkQueueOutage", "WorkQueueItemsFailing"},
		},
		{
			name: "an item was postponed", bad: 1, err: worker.RetryAfter(6*time.Hour, nil),
			want: []string{"WorkQueueOutage", "WorkQueueItemsPostponed"},
		},
		{
			name: "the pool fills up", capacity: 200,
			want: []string{"WorkQueueItemsRejected"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := record(t, handover+80*time.Minute, func(t *testing.T, q *queue) {
				q.Capacity = tt.capacity
				q.Logger = slog.New(slog.DiscardHandler)
				q.Process = func(_ context.Context, item string) error {
					if strings.HasPrefix(item, "good") {
						return nil
					}
					return tt.err
				}
				time.AfterFunc(handover-time.Minute, func() { addItems(q, tt.bad) })
				for at := time.Duration(0); at < 2*time.Hour; at += 10 * time.Second {
					time.AfterFunc(at, func() { q.TryAdd(fmt.Sprint("good-", at)) })
				}

				leading, cancel := context.WithCancel(t.Context())
				time.AfterFunc(handover, cancel)
				go q.Run(leading)
			})

			r.withHandover("a", "b", handover).check(t, everFired)

			// The same queue is in trouble unless another replica leads.
			want := append(tt.want, "WorkQueueStalled", "WorkQueueBacklogGrowing")
			r.check(t, everFired, want...)
			r.withLeases([]lease{{"shop", "a", "main", true}}).check(t, everFired, want...)
			r.withHandover("a", "", handover).check(t, everFired, want...)
		})
	}
}

func TestAlertsOfFormerLeaderClearThreeMinutesAfterItsLastAttempt(t *testing.T) {
	const handover = 20 * time.Minute
	start := func(t *testing.T, q *queue) {
		alwaysReturning(errUnavailable)(t, q)
		time.AfterFunc(handover, func() { q.Pause() })
	}
	record(t, handover, start).withHandover("a", "b", handover).check(t, firing, "WorkQueueOutage", "WorkQueueItemsFailing")
	record(t, handover+3*time.Minute, start).withHandover("a", "b", handover).check(t, firing)
}

func TestFormerLeaderThatGoesOnFailingStillPages(t *testing.T) {
	const handover = 20 * time.Minute
	tests := []struct {
		name    string
		err     error
		warning string
	}{
		{"failed", errUnavailable, "WorkQueueItemsFailing"},
		{"postponed", worker.RetryAfter(30*time.Second, nil), "WorkQueueItemsPostponed"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			failingFor := func(d time.Duration) recording {
				return record(t, handover+d, func(t *testing.T, q *queue) {
					addItems(q, 20)
					startPool(t, q, outage(handover, 2*time.Hour, tt.err))
				}).withHandover("a", "b", handover)
			}
			failingFor(5*time.Minute).check(t, firingCritical, "WorkQueueOutage")
			failingFor(70*time.Minute).check(t, firing, "WorkQueueOutage", tt.warning)
		})
	}
}

func TestDiscardWarningOutlastsTheLease(t *testing.T) {
	r := record(t, 50*time.Minute, func(t *testing.T, q *queue) {
		q.AddAfter("bad", 5*time.Minute)
		startPool(t, q, func(string) error { return worker.Terminal(errUnavailable) })
	})
	r.withHandover("a", "b", 10*time.Minute).check(t, firing, "WorkQueueItemsDiscarded")
}

func TestNewLeaderHasFifteenMinutesToReduceItsBacklog(t *testing.T) {
	const takeover = 40 * time.Minute
	leadingFor := func(d time.Duration) recording {
		return controllerRuntimeBacklog(takeover+d, 0).withHandover("b", "a", takeover)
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

// withHandover returns a copy of r in which instances a and b compete for a lease.
// It passes from one to the other at the given time, or to nobody if to is empty.
func (r recording) withHandover(from, to string, handover time.Duration) recording {
	r.series = maps.Clone(r.series)
	for _, instance := range []string{"a", "b"} {
		r.add(lease{job: "shop", instance: instance, name: "main"}.series(), func(at time.Duration) float64 {
			if at < handover {
				return gaugeOf(instance == from)
			}
			return gaugeOf(instance == to)
		})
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
