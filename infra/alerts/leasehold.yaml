# Prometheus alert rules, based on GET /metrics (docs/run/alerts.md). The first two rules report the same
# problems that the dashboard shows. The rest give early warning, before jobs are affected.
groups:
  - name: leasehold
    rules:
      - alert: LeaseholdWorkHeldUp
        expr: leasehold_problem_age_seconds{severity="critical"}
        labels: { severity: critical }
        annotations:
          summary: '{{ or $labels.queue "Leasehold" }}: {{ $labels.kind }} for {{ $value | humanizeDuration }}.'
          description: Open the dashboard, or run leasehold doctor. Both say what to do.
      - alert: LeaseholdPersonNeeded
        expr: leasehold_problem_age_seconds{severity="warning"}
        labels: { severity: warning }
        annotations:
          summary: '{{ or $labels.queue "Leasehold" }}: {{ $labels.kind }} for {{ $value | humanizeDuration }}.'
          description: Most jobs are unaffected. The dashboard says what to do.
      - alert: LeaseholdClaimsLate
        expr: leasehold_claim_latency_seconds{quantile="0.95"} > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: one job in twenty starts {{ $value | humanizeDuration }} after it was due.'
          description: Add workers, or raise the queue's concurrency or rate limit.
      - alert: LeaseholdQueueSaturated
        expr: leasehold_queue_saturation_ratio >= 1 and on (job, instance, queue) leasehold_oldest_due_age_seconds > 60
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: jobs are waiting because the queue is at its concurrency limit.'
          description: Raise concurrency, or make the jobs shorter.
      - alert: LeaseholdHeartbeatsMissing
        expr: leasehold_leases_close_to_expiry > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} running jobs have less than a third of their lease left.'
          description: Their workers have stopped sending heartbeats. They are hung, have crashed, or cannot reach the service.
      - alert: LeaseholdWorkDoneTwice
        expr: leasehold_lost_reports{kind="complete"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} jobs were reported as done after their lease had expired.'
          description: >-
            Other workers may have run the same jobs again. Either the leases are too short for the work, or heartbeats are not
            reaching the service.
      - alert: LeaseholdEventsLate
        expr: >-
          leasehold_outbox_oldest_unpublished_age_seconds > 60
          unless on (job, instance) leasehold_problem_age_seconds{kind="stuck_relay"}
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The oldest unpublished outbox event has waited for {{ $value | humanizeDuration }}.'
          description: >-
            The receiver is slow (leasehold_outbox_batch_seconds), or many attempts fail (leasehold_outbox_failure_ratio).
      - alert: LeaseholdEventsDeliveredTwice
        expr: leasehold_inbox_duplicates > 10 and leasehold_inbox_duplicates > leasehold_inbox_accepted / 10
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Consumer {{ $labels.consumer }} ignored {{ $value }} repeated deliveries in the last hour.'
          description: >-
            Nothing was applied twice, but the sender is missing acknowledgements. Check whether the consumer responds too
            slowly, or fails after it commits.
      - alert: LeaseholdClaimQuerySlow
        expr: leasehold_claim_query_seconds > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: finding the next job takes {{ $value | humanizeDuration }}.'
          description: >-
            Check the database load, and whether autovacuum is keeping up with leasehold.job_state
            (leasehold_state_rows{kind="dead"}). A long transaction is rarely the cause, because claims skip the dead rows
            that it retains.
      - alert: LeaseholdQueuesLeftOut
        expr: leasehold_queues_left_out > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} queues have no metrics, apart from their problems.'
          description: >-
            GET /metrics shows at most 1,000 queues. Look for a producer that generates queue names (leasehold api list-queues).
            Delete empty queues, and lower max_queues in leasehold.installation.
      - alert: LeaseholdLockWaits
        expr: leasehold_lock_waits > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} lock requests are waiting in the database.'
          description: Look for long transactions, migrations or maintenance that lock tables.
      - alert: LeaseholdConnectionsNearLimit
        expr: leasehold_connections / leasehold_connections_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The database is using {{ $value | humanizePercentage }} of its connections.'
          description: Use the pooled connection string, or raise max_connections.
      - alert: LeaseholdTicksStopped
        expr: time() - leasehold_last_tick_timestamp_seconds > 10800
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'No scheduled tick has succeeded for {{ $value | humanizeDuration }}.'
          description: >-
            Schedules, retries and retention are not running. If the safety sweep is off, or runs less often than every three
            hours, raise the threshold in this rule.
      - alert: LeaseholdMetricsMissing
        expr: absent(leasehold_read_timestamp_seconds)
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'Leasehold is not returning metrics.'
          description: The service is not responding, the token has expired, or the database is unavailable.
