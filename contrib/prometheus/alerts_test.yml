# Unit tests for alerts.yml. Run them with: promtool test rules alerts_test.yml
#
# Each series has one sample per minute. "3x60" repeats 3 for an hour, and
# "0+5x60" counts up by 5. A check without exp_alerts expects no alert to fire.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
- name: a paused queue is pending at once and fires whatever its depth
  interval: 1m
  input_series:
  - series: workqueue_paused{name="full", instance="a"}
    values: 1x180 0
  - series: workqueue_depth{name="full", instance="a"}
    values: 5000x181
  - series: workqueue_paused{name="empty", instance="a"}
    values: 1x180 0
  - series: workqueue_depth{name="empty", instance="a"}
    values: 0x181
  - series: workqueue_paused{name="starting", instance="a"}
    values: 1x2 0x180
  alert_rule_test:
  - alertname: WorkQueuePaused
    eval_time: 4m
  - alertname: WorkQueuePaused
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, name: full, instance: a}
      exp_annotations:
        summary: Queue full on a is paused.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuepaused
    - exp_labels: {severity: critical, name: empty, instance: a}
      exp_annotations:
        summary: Queue empty on a is paused.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuepaused
  - alertname: WorkQueuePaused
    eval_time: 181m
  promql_expr_test:
  - expr: count(ALERTS{alertname="WorkQueuePaused", alertstate="pending"})
    eval_time: 0m
    exp_samples:
    - value: 3

- name: a queue without workers is stalled, but a paused, slow or throttled one is not
  interval: 1m
  input_series:
  - series: workqueue_depth{name="orders", instance="a"}
    values: 50x20
  - series: workqueue_paused{name="orders", instance="a"}
    values: 0x20
  - series: workqueue_processing{name="orders", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="orders", instance="a"}
    values: 7x15 8
  - series: workqueue_depth{name="paused", instance="a"}
    values: 50x20
  - series: workqueue_paused{name="paused", instance="a"}
    values: 1x20
  - series: workqueue_processing{name="paused", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="paused", instance="a"}
    values: 7x20
  - series: workqueue_depth{name="slow", instance="a"}
    values: 50x20
  - series: workqueue_paused{name="slow", instance="a"}
    values: 0x20
  - series: workqueue_processing{name="slow", instance="a"}
    values: 1x20
  - series: workqueue_completed_total{name="slow", instance="a"}
    values: 7x20
  - series: workqueue_depth{name="throttled", instance="a"}
    values: 50x20
  - series: workqueue_paused{name="throttled", instance="a"}
    values: 0x20
  - series: workqueue_processing{name="throttled", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="throttled", instance="a"}
    values: 0+1x20
  alert_rule_test:
  - alertname: WorkQueueStalled
    eval_time: 10m
  - alertname: WorkQueueStalled
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has ready items but no active workers.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuestalled
  - alertname: WorkQueueStalled
    eval_time: 16m

- name: an attempt is stuck after ten minutes
  interval: 1m
  input_series:
  - series: workqueue_longest_running_processor_seconds{name="orders", instance="a"}
    values: 0+60x15 0
  - series: workqueue_longest_running_processor_seconds{name="slow", instance="a"}
    values: 0+60x8 0+60x8
  alert_rule_test:
  - alertname: WorkQueueWorkerStuck
    eval_time: 10m
  - alertname: WorkQueueWorkerStuck
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has spent 11m 0s on one attempt.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueworkerstuck
  - alertname: WorkQueueWorkerStuck
    eval_time: 16m

- name: a hung consumer is detected in a queue that does not measure time
  interval: 1m
  input_series:
  - series: workqueue_processing{name="hung", instance="a"}
    values: 1x20
  - series: workqueue_longest_running_processor_seconds{name="hung", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="hung", instance="a"}
    values: 7x15 8
  - series: workqueue_processing{name="busy", instance="a"}
    values: 1x20
  - series: workqueue_longest_running_processor_seconds{name="busy", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="busy", instance="a"}
    values: 0+1x20
  - series: workqueue_processing{name="idle", instance="a"}
    values: 0x20
  - series: workqueue_longest_running_processor_seconds{name="idle", instance="a"}
    values: 0x20
  - series: workqueue_completed_total{name="idle", instance="a"}
    values: 7x20
  - series: workqueue_processing{name="timed", instance="a"}
    values: 1x20
  - series: workqueue_longest_running_processor_seconds{name="timed", instance="a"}
    values: 1+60x20
  - series: workqueue_completed_total{name="timed", instance="a"}
    values: 7x20
  alert_rule_test:
  - alertname: WorkQueueNoProgress
    eval_time: 10m
  - alertname: WorkQueueNoProgress
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, name: hung, instance: a}
      exp_annotations:
        summary: Queue hung on a has attempts in flight but completes none.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuenoprogress
  - alertname: WorkQueueNoProgress
    eval_time: 16m

- name: a burst or a steady backlog is not growth
  interval: 1m
  input_series:
  - series: workqueue_depth{name="orders", instance="a"}
    values: 0+10x60 0
  - series: workqueue_depth{name="burst", instance="a"}
    values: 0x4 9000-100x85
  - series: workqueue_depth{name="steady", instance="a"}
    values: 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2 5+1x2
  alert_rule_test:
  - alertname: WorkQueueBacklogGrowing
    eval_time: 29m
  - alertname: WorkQueueBacklogGrowing
    eval_time: 50m
    exp_alerts:
    - exp_labels: {severity: critical, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has a growing backlog.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuebackloggrowing
  - alertname: WorkQueueBacklogGrowing
    eval_time: 61m

- name: failing items fire, and the alert clears although transient failures continue
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 300x60 3x60
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 300x60 3x60
  - series: workqueue_retries_total{name="orders", instance="a"}
    values: 0+640x60 38640+240x60
  - series: workqueue_completed_total{name="orders", instance="a"}
    values: 0+6000x121
  alert_rule_test:
  - alertname: WorkQueueItemsFailing
    eval_time: 30m
  - alertname: WorkQueueItemsFailing
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has items that keep failing (300).
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsfailing
  - alertname: WorkQueueItemsFailing
    eval_time: 71m

- name: retries that are only waiting for a worker do not fire
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 300x60
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 3x60
  - series: workqueue_retries_total{name="orders", instance="a"}
    values: 0+240x60
  - series: workqueue_completed_total{name="orders", instance="a"}
    values: 0+6000x60
  alert_rule_test:
  - alertname: WorkQueueItemsFailing
    eval_time: 60m

- name: an item that fails once and is then only postponed does not keep failing
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_retries_total{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_postponed_total{name="orders", instance="a"}
    values: 0+2x61
  alert_rule_test:
  - alertname: WorkQueueItemsFailing
    eval_time: 31m
  - alertname: WorkQueueItemsFailing
    eval_time: 60m

- name: a failing item fires even with a very long backoff
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_retries_total{name="orders", instance="a"}
    values: 0 1x60
  - series: workqueue_postponed_total{name="orders", instance="a"}
    values: 0x61
  alert_rule_test:
  - alertname: WorkQueueItemsFailing
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has items that keep failing (1).
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsfailing

- name: mostly failing attempts fire even with a short backoff
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 1x60
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 1x60
  - series: workqueue_retries_total{name="orders", instance="a"}
    values: 0+600x60
  - series: workqueue_completed_total{name="orders", instance="a"}
    values: 0+700x60
  alert_rule_test:
  - alertname: WorkQueueItemsFailing
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has items that keep failing (1).
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsfailing

- name: endless postponement fires, but debouncing does not
  interval: 1m
  input_series:
  - series: workqueue_delayed{name="orders", instance="a"}
    values: 1x90 0x30
  - series: workqueue_postponed_total{name="orders", instance="a"}
    values: 0+2x90 180x30
  - series: workqueue_completed_total{name="orders", instance="a"}
    values: 0+600x121
  - series: workqueue_delayed{name="spinning", instance="a"}
    values: 0x121
  - series: workqueue_postponed_total{name="spinning", instance="a"}
    values: 0+600x90 54000x30
  - series: workqueue_completed_total{name="spinning", instance="a"}
    values: 0+600x121
  - series: workqueue_delayed{name="debounced", instance="a"}
    values: 20x121
  - series: workqueue_postponed_total{name="debounced", instance="a"}
    values: 0 1x120
  - series: workqueue_completed_total{name="debounced", instance="a"}
    values: 0+600x121
  alert_rule_test:
  - alertname: WorkQueueItemsPostponed
    eval_time: 60m
  - alertname: WorkQueueItemsPostponed
    eval_time: 61m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a keeps postponing items.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemspostponed
    - exp_labels: {severity: warning, name: spinning, instance: a}
      exp_annotations:
        summary: Queue spinning on a keeps postponing items.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemspostponed
  - alertname: WorkQueueItemsPostponed
    eval_time: 100m

- name: a discard fires for an hour, even if it precedes the first scrape
  interval: 1m
  input_series:
  - series: workqueue_discarded_total{name="orders", instance="a"}
    values: 7x80 8x100
  - series: workqueue_discarded_total{name="healthy", instance="a"}
    values: 0x180
  alert_rule_test:
  - alertname: WorkQueueItemsDiscarded
    eval_time: 0m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has discarded items in the last hour.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsdiscarded
  - alertname: WorkQueueItemsDiscarded
    eval_time: 80m
  - alertname: WorkQueueItemsDiscarded
    eval_time: 130m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Queue orders on a has discarded items in the last hour.
        runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsdiscarded
  - alertname: WorkQueueItemsDiscarded
    eval_time: 150m
