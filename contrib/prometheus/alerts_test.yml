# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
- name: one key is processed for ever, short ones are not reported
  interval: 1m
  input_series:
  - series: workqueue_longest_running_processor_seconds{name="orders", instance="a"}
    values: 0+60x20
  - series: workqueue_longest_running_processor_seconds{name="mails", instance="a"}
    values: 500 0 500 0 500 0 500 0 500 0 500 0 500
  alert_rule_test:
  - alertname: WorkQueueWorkerHangs
    eval_time: 10m
  - alertname: WorkQueueWorkerHangs
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, name: orders, instance: a}
      exp_annotations:
        summary: A worker of the queue orders hangs
        description: a has been working on one key for 11m 0s.
        runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueueworkerhangs

- name: a queue that grows, one that works off a burst, and one that is merely never empty
  interval: 1m
  input_series:
  - series: workqueue_depth{name="orders", instance="a"}
    values: 0+10x90
  - series: workqueue_depth{name="burst", instance="a"}
    values: 0 0 0 0 0 9000-100x85
  - series: workqueue_depth{name="busy", instance="a"}
    values: 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6 5 7 6
  alert_rule_test:
  - alertname: WorkQueueGrows
    eval_time: 29m
  - alertname: WorkQueueGrows
    eval_time: 50m
    exp_alerts:
    - exp_labels: {severity: critical, name: orders, instance: a}
      exp_annotations:
        summary: The queue orders grows
        description: On a, keys are added faster than they are processed.
        runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuegrows

- name: failures that go on, and some that do not
  interval: 1m
  input_series:
  - series: workqueue_failing{name="orders", instance="a"}
    values: 0 3x60
  - series: workqueue_failing{name="mails", instance="a"}
    values: 1x20 0 1x20 0 1x20
  alert_rule_test:
  - alertname: WorkQueueKeysFail
    eval_time: 30m
  - alertname: WorkQueueKeysFail
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Keys of the queue orders keep failing
        description: On a, 3 keys have failed and are retried.
        runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuekeysfail

- name: a key is given up, after others were long ago
  interval: 1m
  input_series:
  - series: workqueue_given_up_total{name="orders", instance="a"}
    values: 7x80 8x100
  alert_rule_test:
  - alertname: WorkQueueKeysGivenUp
    eval_time: 80m
  - alertname: WorkQueueKeysGivenUp
    eval_time: 130m
    exp_alerts:
    - exp_labels: {severity: warning, name: orders, instance: a}
      exp_annotations:
        summary: Keys of the queue orders were given up
        description: a has given up some keys in the last hour, and does not retry them.
        runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuekeysgivenup
  - alertname: WorkQueueKeysGivenUp
    eval_time: 150m
