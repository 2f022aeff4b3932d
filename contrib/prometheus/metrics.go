package prometheus

import (
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// metric is a metric that every queue has.
type metric struct {
	name string
	help string

	// Either histogram is set, or kind and value.
	histogram func(*entry) prometheus.Histogram
	kind      prometheus.ValueType
	value     func(typedqueue.Stats) float64
}

func gauge(name, help string, value func(typedqueue.Stats) float64) metric {
	return metric{name: "workqueue_" + name, help: help, kind: prometheus.GaugeValue, value: value}
}

func counter(name, help string, value func(typedqueue.Stats) uint64) metric {
	return metric{
		name: "workqueue_" + name + "_total", help: help, kind: prometheus.CounterValue,
		value: func(s typedqueue.Stats) float64 { return float64(value(s)) },
	}
}

// sharedMetrics are those that client-go has too.
var sharedMetrics = []metric{
	gauge("depth", "Items that are ready.",
		func(s typedqueue.Stats) float64 { return float64(s.Ready) }),
	counter("adds", "Additions, retries included, that were neither merged nor dropped.",
		func(s typedqueue.Stats) uint64 { return s.Adds }),
	{
		name:      "workqueue_queue_duration_seconds",
		help:      "How long items were ready before they were handed out.",
		histogram: func(e *entry) prometheus.Histogram { return e.waited },
	}, {
		name:      "workqueue_work_duration_seconds",
		help:      "How long items were processed.",
		histogram: func(e *entry) prometheus.Histogram { return e.worked },
	},
	gauge("unfinished_work_seconds", "How long the items that are being processed have taken so far, in total.",
		func(s typedqueue.Stats) float64 { return s.UnfinishedWork.Seconds() }),
	gauge("longest_running_processor_seconds", "How long the oldest item that is being processed has taken so far.",
		func(s typedqueue.Stats) float64 { return s.LongestProcessing.Seconds() }),
	counter("retries", "Failures after which a retry was scheduled.",
		func(s typedqueue.Stats) uint64 { return s.Retries }),
}

// ownMetrics are those that only typedqueue has.
var ownMetrics = []metric{
	gauge("failing", "Items that have failed, and have neither succeeded nor been given up since.",
		func(s typedqueue.Stats) float64 { return float64(s.Failing) }),
	counter("given_up", "Items that Run has given up.",
		func(s typedqueue.Stats) uint64 { return s.GivenUp }),
	counter("succeeded", "Items that Run has processed successfully.",
		func(s typedqueue.Stats) uint64 { return s.Succeeded }),
	counter("done", "Items that have been processed, successfully or not.",
		func(s typedqueue.Stats) uint64 { return s.Dones }),
	gauge("paused", "1 while the queue is paused and hands out nothing, 0 otherwise.",
		func(s typedqueue.Stats) float64 {
			if s.Paused {
				return 1
			}
			return 0
		}),
	gauge("processing", "Items that have been handed out and are not done.",
		func(s typedqueue.Stats) float64 { return float64(s.Processing) }),
	gauge("waiting", "Items that are due later.",
		func(s typedqueue.Stats) float64 { return float64(s.Waiting) }),
	counter("merged", "Additions that were merged with an earlier one.",
		func(s typedqueue.Stats) uint64 { return s.Merged }),
	counter("dropped", "Additions that were dropped because the queue was shut down.",
		func(s typedqueue.Stats) uint64 { return s.Dropped }),
	counter("stray_done", "Calls of Done for items that were not processing, which is a bug in the program.",
		func(s typedqueue.Stats) uint64 { return s.StrayDones }),
}
