# Alerts for work queues. RUNBOOK.md says what to do about each: let runbook_url lead to your copy of it.
# WorkQueueWorkerHangs and WorkQueueGrows also work for the queues of client-go and controller-runtime.
groups:
- name: workqueue
  rules:
  - alert: WorkQueueWorkerHangs
    expr: workqueue_longest_running_processor_seconds > 600
    labels:
      severity: critical
    annotations:
      summary: 'A worker of the queue {{ $labels.name }} hangs'
      description: '{{ $labels.instance }} has been working on one key for {{ humanizeDuration $value }}.'
      runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueueworkerhangs

  - alert: WorkQueueGrows
    # It has not been empty for 15 minutes, and is longer than it was then. Working off a burst is not growth.
    expr: min_over_time(workqueue_depth[15m]) > 0 and delta(workqueue_depth[15m]) > 0
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: 'The queue {{ $labels.name }} grows'
      description: 'On {{ $labels.instance }}, keys are added faster than they are processed.'
      runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuegrows

  - alert: WorkQueueKeysFail
    expr: workqueue_failing > 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'Keys of the queue {{ $labels.name }} keep failing'
      description: 'On {{ $labels.instance }}, {{ $value }} keys have failed and are retried.'
      runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuekeysfail

  - alert: WorkQueueKeysGivenUp
    expr: increase(workqueue_given_up_total[1h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Keys of the queue {{ $labels.name }} were given up'
      description: '{{ $labels.instance }} has given up some keys in the last hour, and does not retry them.'
      runbook_url: https://example.com/typedqueue/blob/main/prometheus/RUNBOOK.md#workqueuekeysgivenup
