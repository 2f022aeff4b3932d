# Alerting rules for work queues. RUNBOOK.md explains how to respond to each;
# point runbook_url at your own copy of it.
groups:
- name: workqueue
  rules:
  # Depth is deliberately ignored. A queue that is cut off from its source, such
  # as that of a replica without etcd membership, is both paused and empty.
  - alert: WorkQueuePaused
    expr: workqueue_paused == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} is paused.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuepaused

  - alert: WorkQueueStalled
    expr: |
      workqueue_depth > 0
      and workqueue_paused == 0
      and workqueue_processing == 0
      and rate(workqueue_completed_total[5m]) == 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has ready items but no active workers.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuestalled

  - alert: WorkQueueWorkerStuck
    expr: workqueue_longest_running_processor_seconds > 600
    labels:
      severity: critical
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has spent {{ humanizeDuration $value }} on one attempt.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueworkerstuck

  # A FIFO or DeltaFIFO reports the age of its attempts as zero, so the previous
  # rule cannot see a hung consumer. This rule detects the hang, unless other
  # consumers keep completing attempts.
  - alert: WorkQueueNoProgress
    expr: |
      workqueue_processing > 0
      and workqueue_longest_running_processor_seconds == 0
      and rate(workqueue_completed_total[5m]) == 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has attempts in flight but completes none.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuenoprogress

  # The queue has not been empty for 15 minutes and is longer than it was 15
  # minutes ago. Working through a burst does not count as growth.
  - alert: WorkQueueBacklogGrowing
    expr: min_over_time(workqueue_depth[15m]) > 0 and delta(workqueue_depth[15m]) > 0
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has a growing backlog.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueuebackloggrowing

  # A busy queue always has a few items that have just failed for the first
  # time, so the number of failing items says little. Their backoff says more:
  # by default it is under a second at first and about 45 seconds for an item
  # that keeps failing. By Little's law, the mean backoff is the number of items
  # in backoff divided by the retry rate. No metric counts the items in backoff,
  # but workqueue_failing and workqueue_delayed are both upper bounds.
  #
  # The alert fires if the mean backoff exceeds 5 seconds or if most attempts
  # fail. Raise the 5 if your Limiter's first delay is longer than the default.
  #
  # An item that fails and is then only postponed keeps its failure count but
  # causes no retries, which looks like an infinite backoff. The last line
  # excludes that case. Its 20m should exceed your Limiter's longest delay.
  - alert: WorkQueueItemsFailing
    expr: |
      workqueue_failing > 0
      and (
        (
          avg_over_time(workqueue_failing[10m]) / rate(workqueue_retries_total[10m]) > 5
          and
          avg_over_time(workqueue_delayed[10m]) / rate(workqueue_retries_total[10m]) > 5
        )
        or rate(workqueue_retries_total[10m]) / rate(workqueue_completed_total[10m]) > 0.5
      )
      unless (rate(workqueue_retries_total[20m]) == 0 and rate(workqueue_postponed_total[1d]) > 0)
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has items that keep failing ({{ $value }}).'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsfailing

  # RetryAfter is not a failure, so no other alert detects postponed items. This
  # alert fires if some item is delayed most of the time and either postponements
  # keep coming or the queue is doing nothing but wait for a long postponement to
  # end. It also fires if most attempts are postponed, however short the delay.
  - alert: WorkQueueItemsPostponed
    expr: |
      (
        avg_over_time(workqueue_delayed[15m]) > 0.5
        and (
          rate(workqueue_postponed_total[15m]) > 0
          or (rate(workqueue_postponed_total[1d]) > 0 and rate(workqueue_completed_total[15m]) == 0)
        )
      )
      or rate(workqueue_postponed_total[15m]) / rate(workqueue_completed_total[15m]) > 0.5
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} keeps postponing items.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemspostponed

  # The second condition covers items that a new instance discarded before it
  # was first scraped, which increase cannot see.
  - alert: WorkQueueItemsDiscarded
    expr: |
      increase(workqueue_discarded_total[1h]) > 0
      or (workqueue_discarded_total > 0 unless last_over_time(workqueue_discarded_total[1d] offset 1h))
    labels:
      severity: warning
    annotations:
      summary: 'Queue {{ $labels.name }} on {{ $labels.instance }} has discarded items in the last hour.'
      runbook_url: https://example.com/typedqueue/blob/main/contrib/prometheus/RUNBOOK.md#workqueueitemsdiscarded
