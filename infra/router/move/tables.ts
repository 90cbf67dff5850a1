/** The tables that move job by job, each with the condition for the rows of the jobs `$1`. */
export const JOB_TABLES = {
  jobs: 'id = any ($1)',
  job_tags:
    '(tag, job_id) in (select unnest(j.tags), j.id from leasehold.jobs j where j.id = any ($1))',
  job_state: 'job_id = any ($1)',
  job_events: 'job_id = any ($1)',
  steps: 'job_id = any ($1)',
  signals: 'job_id = any ($1)',
  outputs: 'job_id = any ($1)',
  output_chunks: 'job_id = any ($1)',
  children: 'parent_id = any ($1)',
  parents_to_wake: 'parent_id = any ($1)',
  jobs_to_cancel: 'job_id = any ($1)',
};

/** The tables that move with the queue itself, each with the condition for the rows of the queues `$1`. */
export const QUEUE_TABLES = {
  schedule_slots: `(schedule in (select s.name from leasehold.schedules s where s.queue = any ($1))
    or schedule not in (select s.name from leasehold.schedules s)
      and (select j.queue from leasehold.jobs j where j.id = job_id) = any ($1))`,
  schedules: 'queue = any ($1)',
  quarantine: 'queue = any ($1)',
  rate_starts: 'queue = any ($1)',
  keys_to_check: 'queue = any ($1)',
  stats: 'queue = any ($1)',
  worker_stats: 'queue = any ($1)',
  queue_events: 'queue = any ($1)',
  alerts: `'leasehold.alert' = any ($1)`,
  queues: 'name = any ($1)',
};

/** The tables that a move does not copy. */
export const STAYING_TABLES = [
  // These describe one database.
  'migrations',
  'installation',
  'maintenance',
  'claim_watermarks',
  'launches',
  'key_locks',
  'queues_to_create',
  // A shard router has no sagas, no shared limits, and no batches that fill.
  'collected_items',
  'undos',
  'rollbacks',
  'limits',
  'limit_keys',
  'limit_flows',
  'limit_checks',
  'permits',
  'tickets',
  // These belong to no queue.
  'idempotency_keys',
  'keyed_events',
  'code_versions',
  'aggregates',
  'outbox_events',
  'outbox_pending',
  'outbox_shards',
  'outbox_holds',
  'outbox_published',
  'outbox_log',
  'inbox_events',
  'inbox_versions',
  'inbox_parked',
];

/** The columns that get another value in the target. All others are copied exactly. */
export const NEW_VALUES: Readonly<Record<string, string>> = {
  // Transaction ids mean nothing on another server. Transaction 0 lies before the cursors of feeds and charts.
  'job_events.xact_id': `'0'`,
  'queue_events.xact_id': `case when xact_id is not null then '0'::xid8 end`,
  'queue_events.id': `nextval('leasehold.queue_events_id_seq')`,
  'parents_to_wake.id': `nextval('leasehold.parents_to_wake_id_seq')`,
  'jobs_to_cancel.id': `nextval('leasehold.jobs_to_cancel_id_seq')`,
  'rate_starts.id': `nextval('leasehold.rate_starts_id_seq')`,
  'keys_to_check.id': `nextval('leasehold.keys_to_check_id_seq')`,
  'queues.has_watermarks': 'false',
};

/** The sequences that put the rows of a job or of an ordering key in order. */
export const SEQUENCES = [
  'job_event_id',
  'ordering_key_seq',
  'steps_id_seq',
  'signals_position_seq',
];
