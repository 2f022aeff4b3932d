package prometheus

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// nameLabel is the label that holds the name of the queue.
const nameLabel = "name"

// A sample is the current value of one of a queue's gauges or counters.
type sample struct {
	name      string
	help      string
	valueType prometheus.ValueType
	value     float64
}

// samples converts s to gauges and counters.
func samples(s typedqueue.Stats) []sample {
	paused := 0
	if s.Paused {
		paused = 1
	}

	return []sample{
		gauge("workqueue_depth", s.Ready,
			"Items waiting for a worker."),
		gauge("workqueue_processing", s.Processing,
			"Items with an attempt in flight."),
		gauge("workqueue_scheduled", s.Scheduled,
			"Pending AddAfter and RequeueAfter additions."),
		gauge("workqueue_delayed", s.Delayed,
			"Items held back by backoff, RetryAfter, Debounce or MinInterval."),
		gauge("workqueue_failing", s.Failing,
			"Items with a nonzero failure count."),
		gauge("workqueue_paused", paused,
			"1 if delivery is suspended, 0 otherwise."),
		gauge("workqueue_longest_running_processor_seconds", s.LongestProcessing.Seconds(),
			"Age of the oldest attempt in flight."),
		gauge("workqueue_unfinished_work_seconds", s.UnfinishedWork.Seconds(),
			"Sum of the ages of the attempts in flight."),

		counter("workqueue_adds_total", s.Adds,
			"Additions, including retries, that were not deduplicated or rejected."),
		counter("workqueue_deduplicated_total", s.Deduplicated,
			"Additions that caused no further attempt."),
		counter("workqueue_rejected_total", s.Rejected,
			"Additions that a shutdown prevented."),
		counter("workqueue_completed_total", s.Completed,
			"Attempts that have ended, whatever their result."),
		counter("workqueue_succeeded_total", s.Succeeded,
			"Attempts that a Runner or Pop saw succeed."),
		counter("workqueue_retries_total", s.Retries,
			"Failures that led to a retry."),
		counter("workqueue_postponed_total", s.Postponed,
			"Attempts that returned RetryAfter."),
		counter("workqueue_discarded_total", s.Discarded,
			"Failures that were Terminal or reached MaxAttempts."),
		counter("workqueue_unmatched_dones_total", s.UnmatchedDones,
			"Calls to Done that had no matching Get."),
	}
}

func gauge[N int | float64](name string, value N, help string) sample {
	return sample{name: name, help: help, valueType: prometheus.GaugeValue, value: float64(value)}
}

func counter(name string, value uint64, help string) sample {
	return sample{name: name, help: help, valueType: prometheus.CounterValue, value: float64(value)}
}

func (s sample) desc() *prometheus.Desc {
	return prometheus.NewDesc(s.name, s.help, []string{nameLabel}, nil)
}

// metric returns s as a metric of the named queue. A counter also carries the
// time at which it was created.
func (s sample) metric(queueName string, created time.Time) prometheus.Metric {
	if s.valueType == prometheus.CounterValue {
		return prometheus.MustNewConstMetricWithCreatedTimestamp(
			s.desc(), s.valueType, s.value, created, queueName)
	}
	return prometheus.MustNewConstMetric(s.desc(), s.valueType, s.value, queueName)
}

// newDurationHistogram returns a histogram with both classic and native
// buckets. They match controller-runtime's, so that queries can aggregate the
// queues of both libraries.
func newDurationHistogram(name, help string) *prometheus.HistogramVec {
	opts := prometheus.HistogramOpts{
		Name:    name,
		Help:    help,
		Buckets: prometheus.ExponentialBuckets(10e-9, 10, 12), // 10 ns to 1,000 s

		NativeHistogramBucketFactor:     1.1,
		NativeHistogramMaxBucketNumber:  100,
		NativeHistogramMinResetDuration: time.Hour,
	}
	return prometheus.NewHistogramVec(opts, []string{nameLabel})
}
