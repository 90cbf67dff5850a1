# Alert rules for Prometheus, based on GET /metrics (docs/run/alerts.md). The first two pass on
# the problems that the dashboard names. The others warn before work suffers.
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
          description: Most work goes on. The dashboard says what to do.
      - alert: LeaseholdClaimsLate
        expr: leasehold_claim_latency_seconds{quantile="0.95"} > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: one job in twenty starts {{ $value | humanizeDuration }} after it was due.'
          description: Add workers, or raise the concurrency or rate limit of the queue.
      - alert: LeaseholdQueueSaturated
        expr: leasehold_queue_saturation_ratio >= 1 and on (job, instance, queue) leasehold_oldest_due_age_seconds > 60
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: jobs stay queued because the concurrency limit is reached.'
          description: Raise concurrency, or make the jobs shorter.
      - alert: LeaseholdHeartbeatsMissing
        expr: leasehold_leases_close_to_expiry > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} running jobs have less than a third of their lease left.'
          description: Their workers send no heartbeats. They hang, have died, or cannot reach the service.
      - alert: LeaseholdWorkDoneTwice
        expr: leasehold_lost_reports{kind="complete"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} jobs were reported as done after their lease had ended.'
          description: >-
            Other workers may have done the same jobs again. Either the leases are too short for the work, or heartbeats do not
            reach the service.
      - alert: LeaseholdClaimQuerySlow
        expr: leasehold_claim_query_seconds > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: finding the next job takes {{ $value | humanizeDuration }}.'
          description: >-
            Check the load of the database, and whether autovacuum keeps up with leasehold.job_state
            (leasehold_state_rows{kind="dead"}). An old transaction is rarely the reason, because claims skip the dead rows
            that it keeps.
      - alert: LeaseholdQueuesLeftOut
        expr: leasehold_queues_left_out > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} queues have no metrics, apart from their problems.'
          description: >-
            GET /metrics shows at most 1,000 queues. Look for a producer that invents queue names (leasehold api list-queues).
            Delete empty queues, and lower max_queues in leasehold.installation.
      - alert: LeaseholdLockWaits
        expr: leasehold_lock_waits > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} lock requests wait in the database.'
          description: Look for long transactions, migrations or maintenance that lock tables.
      - alert: LeaseholdConnectionsNearLimit
        expr: leasehold_connections / leasehold_connections_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The database uses {{ $value | humanizePercentage }} of its connections.'
          description: Use the pooled connection string, or raise max_connections.
      - alert: LeaseholdTicksStopped
        expr: time() - leasehold_last_tick_timestamp_seconds > 10800
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'No scheduled tick has succeeded for {{ $value | humanizeDuration }}.'
          description: >-
            Schedules, retries and retention do not run. If the safety sweep is off, or runs less often than every three
            hours, raise the limit in this rule.
      - alert: LeaseholdMetricsMissing
        expr: absent(leasehold_read_timestamp_seconds)
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'Leasehold returns no metrics.'
          description: The service does not answer, the token has expired, or the database is unavailable.
