package prometheus

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// nameLabel is the label that holds the name of the queue.
const nameLabel = "name"

// A statsMetric defines a gauge or counter that is read from a queue's Stats.
type statsMetric struct {
	desc      *prometheus.Desc
	valueType prometheus.ValueType
	value     func(typedqueue.Stats) float64
}

// statsMetrics has a metric for each field of Stats.
var statsMetrics = []statsMetric{
	gauge("workqueue_depth",
		"Items waiting for a worker.",
		func(s typedqueue.Stats) float64 { return float64(s.Ready) }),
	gauge("workqueue_processing",
		"Items with an attempt in flight.",
		func(s typedqueue.Stats) float64 { return float64(s.Processing) }),
	gauge("workqueue_scheduled",
		"Pending AddAfter and RequeueAfter additions.",
		func(s typedqueue.Stats) float64 { return float64(s.Scheduled) }),
	gauge("workqueue_delayed",
		"Items held back by backoff, RetryAfter, Debounce, MinInterval or a recent discard.",
		func(s typedqueue.Stats) float64 { return float64(s.Delayed) }),
	gauge("workqueue_failing",
		"Items with a nonzero failure count.",
		func(s typedqueue.Stats) float64 { return float64(s.Failing) }),
	gauge("workqueue_paused",
		"1 if delivery is suspended, 0 otherwise.",
		func(s typedqueue.Stats) float64 {
			if s.Paused {
				return 1
			}
			return 0
		}),
	gauge("workqueue_longest_running_processor_seconds",
		"Age of the oldest attempt in flight.",
		func(s typedqueue.Stats) float64 { return s.LongestProcessing.Seconds() }),
	gauge("workqueue_unfinished_work_seconds",
		"Sum of the ages of the attempts in flight.",
		func(s typedqueue.Stats) float64 { return s.UnfinishedWork.Seconds() }),

	counter("workqueue_adds_total",
		"Additions, including retries, that were not deduplicated or rejected.",
		func(s typedqueue.Stats) float64 { return float64(s.Adds) }),
	counter("workqueue_deduplicated_total",
		"Additions that caused no further attempt.",
		func(s typedqueue.Stats) float64 { return float64(s.Deduplicated) }),
	counter("workqueue_rejected_total",
		"Additions that a shutdown prevented.",
		func(s typedqueue.Stats) float64 { return float64(s.Rejected) }),
	counter("workqueue_completed_total",
		"Attempts that have ended, whatever their result.",
		func(s typedqueue.Stats) float64 { return float64(s.Completed) }),
	counter("workqueue_succeeded_total",
		"Attempts that a Runner or Pop saw succeed.",
		func(s typedqueue.Stats) float64 { return float64(s.Succeeded) }),
	counter("workqueue_retries_total",
		"Failures that led to a retry.",
		func(s typedqueue.Stats) float64 { return float64(s.Retries) }),
	counter("workqueue_postponed_total",
		"Attempts that returned RetryAfter.",
		func(s typedqueue.Stats) float64 { return float64(s.Postponed) }),
	counter("workqueue_discarded_total",
		"Failures that were Terminal or reached MaxAttempts.",
		func(s typedqueue.Stats) float64 { return float64(s.Discarded) }),
	counter("workqueue_unmatched_dones_total",
		"Calls to Done that had no matching Get.",
		func(s typedqueue.Stats) float64 { return float64(s.UnmatchedDones) }),
}

func gauge(name, help string, value func(typedqueue.Stats) float64) statsMetric {
	desc := prometheus.NewDesc(name, help, []string{nameLabel}, nil)
	return statsMetric{desc: desc, valueType: prometheus.GaugeValue, value: value}
}

func counter(name, help string, value func(typedqueue.Stats) float64) statsMetric {
	desc := prometheus.NewDesc(name, help, []string{nameLabel}, nil)
	return statsMetric{desc: desc, valueType: prometheus.CounterValue, value: value}
}

// sample returns the value of m in s, labeled with the name of the queue. If m
// is a counter and created is nonzero, the result carries created as its
// creation timestamp.
func (m statsMetric) sample(s typedqueue.Stats, queueName string, created time.Time) prometheus.Metric {
	if m.valueType == prometheus.CounterValue && !created.IsZero() {
		return prometheus.MustNewConstMetricWithCreatedTimestamp(
			m.desc, m.valueType, m.value(s), created, queueName)
	}
	return prometheus.MustNewConstMetric(m.desc, m.valueType, m.value(s), queueName)
}

// newDurationHistogram returns a histogram with both classic and native
// buckets. The buckets match controller-runtime's, so that queries can aggregate
// the queues of both libraries.
func newDurationHistogram(name, help string) *prometheus.HistogramVec {
	opts := prometheus.HistogramOpts{
		Name:    name,
		Help:    help,
		Buckets: prometheus.ExponentialBuckets(1e-8, 10, 12), // 10 ns to 1,000 s

		NativeHistogramBucketFactor:     1.1,
		NativeHistogramMaxBucketNumber:  100,
		NativeHistogramMinResetDuration: time.Hour,
	}
	return prometheus.NewHistogramVec(opts, []string{nameLabel})
}
