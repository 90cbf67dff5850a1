# Alert rules for Prometheus, based on GET /metrics (docs/run/be-told-when-something-is-wrong.md). They look at age, not at the
# number of jobs: a thousand jobs that start within a second are fine, but one job that has waited for an hour is not.
groups:
  - name: leasehold
    rules:
      - alert: LeaseholdQueueWaits
        expr: leasehold_oldest_due_age_seconds > 300 unless on (job, instance, queue) leasehold_queue_paused == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Queue {{ $labels.queue }}: a job that is due has waited for {{ $value | humanizeDuration }}.'
          description: >-
            Workers do not take jobs, or not fast enough. Look at leasehold_transitions_per_second{type="claimed"}. If it is
            zero, no worker runs or wakes up: check the last tick, and worker_start_failed in the log. Otherwise add workers, or raise
            the limits of the queue.
      - alert: LeaseholdExpiredLeaseWaits
        expr: leasehold_oldest_expired_lease_age_seconds > 120 unless on (job, instance, queue) leasehold_queue_paused == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: a job whose worker died has waited for {{ $value | humanizeDuration }}.'
          description: The next worker should take it. Either no worker takes jobs from this queue, or a limit prevents it.
      - alert: LeaseholdDeadJobWaits
        expr: leasehold_oldest_dead_age_seconds > 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: a job has been dead for {{ $value | humanizeDuration }}.'
          description: Retry or discard it, on the board or with the command line.
      - alert: LeaseholdEscalationWaits
        expr: leasehold_oldest_escalated_age_seconds > 14400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Queue {{ $labels.queue }}: a job that needs a person has waited for {{ $value | humanizeDuration }}.'
          description: Complete it, send it back with a note, or discard it. You need the scope human.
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
          summary: 'Queue {{ $labels.queue }}: due jobs wait because the concurrency limit is reached.'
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
          summary: '{{ $value }} queues have no metrics, so no other alert covers them.'
          description: >-
            GET /metrics shows at most 1,000 queues. Look for a producer that invents queue names (leasehold api list-queues).
            Delete empty queues, and lower max_queues in leasehold.deployment_limits.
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
      - alert: LeaseholdEventsUnpublished
        expr: leasehold_outbox_oldest_unpublished_age_seconds > 300
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'An event of the outbox has been unpublished for {{ $value | humanizeDuration }}.'
          description: Either the relay does not run, or the receiver of its events fails (docs/guides/send-events.md).
      - alert: LeaseholdEventQuarantined
        expr: leasehold_outbox_oldest_quarantined_age_seconds > 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'An event of the outbox has been in quarantine for {{ $value | humanizeDuration }}.'
          description: Later events of the same aggregate wait for it. Replay it or skip it.
      - alert: LeaseholdTicksStopped
        expr: time() - leasehold_last_tick_timestamp_seconds > 10800
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'No scheduled tick has succeeded for {{ $value | humanizeDuration }}.'
          description: >-
            Schedules, delayed retries and retention do not run. If the safety sweep is off, or runs less often than every three
            hours, raise the limit in this rule.
      - alert: LeaseholdMetricsMissing
        expr: absent(leasehold_read_timestamp_seconds) or leasehold_databases_left_out > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'Leasehold returns no metrics, or none for one of its databases.'
          description: The service does not answer, the token has expired, or the database is unavailable.
