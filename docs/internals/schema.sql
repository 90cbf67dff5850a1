-- Today's tables, for reading. Generated from migrations/ by `npm run reference`. Do not edit.
-- To install them, use Leasehold's migrator, which also adds the functions.
--
-- No foreign key references leasehold.jobs, because each foreign key check would lock the job's row and write to it.
--
-- The three tables that are written for every job (jobs, job_state and job_events) have no check constraints, because Postgres
-- reparses constraints for each statement. This is safe because only our routines write to those tables. The rules for
-- job_state are listed below that table, and the tests enforce them.
--
-- Every table has a primary key. Without one, Postgres rejects updates and deletes once the table is in a publication.

-- A single row of database-wide settings. Claims and enqueues read it without a lock, so don't add columns that change often.
create table leasehold.installation (
  only_row boolean primary key default true constraint installation_has_one_row check (only_row),
  -- Embedded in credentials so that they only work with this installation. See leasehold.app_id.
  app_id uuid not null default gen_random_uuid(),
  -- The environment that owns this database. If null, apps from any environment can run jobs. See leasehold.check_environment.
  environment text,
  -- The environment of the last app that was rejected for not matching this database. Shown by the doctor command.
  rejected_environment text,
  rejected_at timestamptz,
  -- Goes up by one each time the database is restored from a dump. Events are sorted by transaction id, and a restore can make
  -- those ids start over. We use this number to offset them, so that newer events still sort last. See leasehold.log_offset.
  generation int not null default -1 check (generation between -1 and 32000),
  -- The value of leasehold.installation_mark when "generation" was last set. If that function now returns something else, the
  -- database has been restored from a dump.
  mark text not null default '',
  -- These limits apply to every API token, and only the table owner can change them. The number of queues is capped because
  -- adding a job can create a queue, and GET /metrics shows at most 1,000 queues.
  max_queues int not null default 1000 check (max_queues between 1 and 100000),
  max_retention_days int not null default 365 check (max_retention_days between 1 and 3650),
  -- The value of leasehold.database_instance in the database on which the app works. A copy inherits
  -- it, and can so be told from the original. See routines/lib/check_environment.sql.
  original text,
  -- That database's server, and a transaction id from when it was marked as the original.
  original_server bigint,
  original_xid bigint
);

-- This view is always empty. Its column privileges record which users have which roles. See routines/lib/roles.sql.
create view leasehold.roles (producer, signaler, worker, consumer, reader, operator, deleter, service) as
select true, true, true, true, true, true, true, true where false;

-- Stubs for the functions that the triggers and column defaults below depend on. The real definitions are in routines/.
create function leasehold.log_xact_id() returns xid8 language sql as $$ select null::xid8 $$;

create function leasehold.check_queue_limit() returns trigger language plpgsql as $$ begin return null; end $$;

create function leasehold.create_queues_now() returns trigger language plpgsql as $$ begin return null; end $$;

create function leasehold.check_keys_now() returns trigger language plpgsql as $$ begin return null; end $$;

create function leasehold.check_limit_now() returns trigger language plpgsql as $$ begin return null; end $$;

create function leasehold.stamp_keyed_event() returns trigger language plpgsql as $$ begin return null; end $$;

create function leasehold.reject_change() returns trigger language plpgsql as $$ begin return null; end $$;

-- Each queue's settings, and whether it is paused. See routines/queues/.
create table leasehold.queues (
  name text collate "C" primary key
    constraint queue_name_rule check (
      char_length(name) between 1 and 128
      and name !~ '[[:cntrl:]]'
      and name !~ e'^\\s|\\s$'
      and name not in ('.', '..')
    ),
  lease_seconds int not null default 30 check (lease_seconds between 1 and 3600),
  timeout_seconds int not null default 900 check (timeout_seconds between 1 and 86400),
  -- The default of 15 attempts lets a job survive a one-hour outage. Retry delays are random (leasehold.retry_delay) and add up
  -- to four hours on average. In a one-hour outage, 1 job in 100,000 runs out of attempts. With 10 attempts, 1 in 8 would.
  max_attempts int not null default 15 check (max_attempts between 1 and 100),
  backoff_initial_ms bigint not null default 30000 check (backoff_initial_ms between 0 and 2592000000),
  backoff_max_ms bigint not null default 3600000 check (backoff_max_ms between 0 and 2592000000),
  backoff_factor double precision not null default 2 check (backoff_factor between 1 and 100),
  backoff_jitter double precision not null default 1 check (backoff_jitter between 0 and 1),
  -- The queue's SLA. Per-type SLAs are stored in the "declared" column, under "sla:<type>".
  sla_seconds int check (sla_seconds between 1 and 316224000),
  created_at timestamptz not null default clock_timestamp(),
  weight int not null default 1 check (weight between 1 and 100),
  paused_at timestamptz,
  paused_by text,
  pause_reason text,
  -- The maximum number of jobs that can run concurrently in this queue, or null for no limit.
  concurrency int check (concurrency between 1 and 10000),
  -- The maximum number of jobs that can start in any window of rate_limit_per_ms, or null for no limit.
  rate_limit_units int check (rate_limit_units between 1 and 10000),
  rate_limit_per_ms bigint not null default 60000 check (rate_limit_per_ms between 100 and 86400000),
  -- In "ordered" mode, a job blocks later jobs with the same ordering key until it ends. In "fair" mode, it only blocks them
  -- while it is due or running.
  key_mode text not null default 'ordered' check (key_mode in ('ordered', 'fair')),
  -- How many jobs with the same ordering key can be in progress at a time. A value of 1 gives strict ordering.
  key_concurrency int not null default 1 check (key_concurrency between 1 and 100),
  -- Whether a dead job blocks later jobs with the same ordering key until a person resolves it.
  key_after_death text not null default 'block' check (key_after_death in ('block', 'continue')),
  -- A job stops retrying after this many unclassified errors (neither transient nor permanent). If null, only max_attempts
  -- applies.
  max_errors int check (max_errors between 1 and 100),
  -- A job stops retrying after its lease has expired this many times. If null, only max_attempts applies.
  max_crashes int check (max_crashes between 1 and 100),
  -- How long a job can keep retrying, measured from when it first became due.
  retry_for_seconds int not null default 604800 check (retry_for_seconds between 1 and 316224000),
  delivery text not null default 'handler' check (delivery in ('handler', 'pull')),
  retention_days int not null default 7 check (retention_days between 1 and 3650),
  -- If null, dead jobs are kept indefinitely.
  dead_retention_days int check (dead_retention_days between 1 and 3650),
  -- Whether a job that runs out of attempts is marked dead or escalated to a person.
  on_exhausted text not null default 'dead' check (on_exhausted in ('dead', 'escalate')),
  -- If on_exhausted is "escalate", a job is escalated after this many failed attempts, regardless of the error class.
  escalate_after int not null default 3 check (escalate_after between 1 and 100),
  max_snoozes int not null default 1000 check (max_snoozes between 1 and 100000),
  -- The settings most recently declared in an app's code. Also records which job types have an onDead or onCancel handler (see
  -- leasehold.add_on_end_job).
  declared jsonb,
  -- The cursor for leasehold.free_keys. After a settings change that may unblock jobs, that function checks all of the queue's
  -- ordering keys in batches. Its next batch starts after this key.
  free_keys_after text collate "C",
  -- While job types are moving into or out of this queue, lists the other queues involved. See leasehold.share_keys.
  shares_keys_with text[],
  -- True if claims should look up where to start their index scans (leasehold.claim_watermarks), in order to skip dead index
  -- entries. A stale value can slow claims down, but doesn't affect correctness.
  has_watermarks boolean not null default false
);
create index queues_with_watermarks on leasehold.queues (name) where has_watermarks;
create index queues_to_free on leasehold.queues (name) where free_keys_after is not null;
-- Lets each poll find the paused queues, which it checks for expired leases.
create index queues_paused on leasehold.queues (name) where paused_at is not null;
create trigger queues_are_limited
  after insert on leasehold.queues referencing new table as created
  for each statement execute function leasehold.check_queue_limit();

-- The input for one job in leasehold.enqueue_batch, where the fields are documented. leasehold.check_new_jobs validates them.
create type leasehold.new_job as (
  id uuid,
  queue text,
  type text,
  payload jsonb,
  payload_types jsonb,
  delay_ms bigint,
  run_at timestamptz,
  priority text,
  max_attempts int,
  max_errors int,
  max_crashes int,
  retry_for_seconds int,
  headers jsonb,
  schema_version int,
  ordering_key text,
  dedup_key text,
  on_duplicate text,
  unique_key text,
  debounce_key text,
  debounce_seconds double precision,
  max_wait_seconds double precision,
  expires_in_seconds double precision,
  tags jsonb,
  escalate_after int,
  defaults jsonb,
  origin jsonb,
  cancel_on text[],
  limits jsonb,
  has_tenant boolean,
  nonce int,
  by_token boolean,
  lacks_definition boolean,
  build int,
  app text,
  declared jsonb,
  added_by uuid,
  added_as text,
  build_app text
);

-- A count of similar events within one minute (see leasehold.tally_events). "bucket" is their histogram bucket. job_id is only
-- set for errors.
create type leasehold.event_tally as (
  events int,
  minute timestamptz,
  queue text collate "C",
  type text collate "C",
  event text,
  next_state text,
  is_retry boolean,
  worker text,
  bucket int,
  fingerprint text,
  job_id uuid,
  first_at timestamptz,
  last_at timestamptz,
  step_kind text,
  is_late boolean,
  worker_seen_at timestamptz,
  step_sample text collate "C"
);

-- A result of a health check. It counts as a problem from begins_at onward. If kind is null, there is no problem, and the row
-- only asks for another health check at begins_at. See health/problems.sql.
create type leasehold.finding as (kind text, queue text collate "C", since timestamptz, begins_at timestamptz, count bigint, facts jsonb);

-- The per-job result of leasehold.enqueue_batch.
create type leasehold.enqueued_job as (
  job_id uuid,
  outcome text,
  queue text,
  type text,
  priority text,
  max_attempts int,
  run_at timestamptz,
  created_at timestamptz
);

-- see leasehold.job_events for the reason
-- Each job as it was enqueued. These rows rarely change. The main exception is a deploy (see leasehold.move_jobs and
-- leasehold.copy_settings_to_jobs).
create table leasehold.jobs (
  id uuid primary key,
  -- The job's original due time. A repeated enqueue returns this same time.
  run_at timestamptz not null,
  created_at timestamptz not null,
  schema_version int not null default 1,
  max_attempts int not null,
  home_lane smallint not null,
  queue text collate "C" not null,
  type text collate "C" not null,
  payload jsonb not null,
  -- Marks which payload values are dates, big integers and so on. Null if the payload is plain JSON. See leasehold.types_problem.
  payload_types jsonb,
  headers jsonb not null default '{}',
  created_by text not null,
  ordering_key text collate "C",
  dedup_key text collate "C",
  -- The job's position among jobs with the same ordering key. Retries don't change it.
  key_seq bigint,
  unique_key text collate "C",
  -- The latest time to which debouncing can postpone this job, or infinity if there is no cap. Only set for debounced jobs.
  debounce_until timestamptz,
  expires_in_seconds double precision,
  tags text[],
  -- Per-job overrides. A null value falls back to the queue's setting.
  max_errors int,
  max_crashes int,
  retry_for_seconds int,
  escalate_after int,
  -- If this job holds a copy of another job's data, the other job's id. It lets leasehold.delete_jobs delete the two together.
  -- - For an onDead or onCancel job, it is the job that ended.
  -- - For a question, it is the job that asked. For an undo job, it is the saga.
  -- This is a column rather than a header, so that producers can't set it.
  source_job_id uuid,
  -- Where the job came from: {"parent_id"}, {"event": {"type", "id"}}, {"slot_at"}, {"undoes"}, {"dead_job"} or
  -- {"cancelled_job"}, and its "idempotency_key" if that isn't its id. Workers trust this value, so it is kept separate from the
  -- headers, which any caller can write.
  origin jsonb,
  -- An event on any of these topics cancels the job.
  cancel_on text[],
  nonce int,
  -- The build of the app that added the job, or null if the job wasn't added by an app. See leasehold.decline.
  build int,
  -- The app whose code assigns this job type to this queue. If that app later moves the type to another queue, the job's unique
  -- key must block duplicates there too. Only set for batches and for jobs with a unique key. See leasehold.shares_unique_keys.
  app text collate "C",
  -- True if max_attempts was specified for this job, or null if it was copied from the queue.
  has_own_attempts boolean,
  -- True if the payload came from an outside caller rather than the app's code. A workflow that spawns a child with the same key
  -- as an existing job normally uses that job as its child. It never uses a job that has this flag.
  by_token boolean,
  -- The job whose handler added this job, including as a child or an undo. Any producer can set this column, so it isn't used for
  -- authorization.
  added_by uuid,
  -- If this job is a rerun, the ids of all its earlier runs. A cancel of any of them applies to this job too.
  rerun_of uuid[],
  -- The name of the app whose build added the job, or an empty string if it has none. Only set if that
  -- build stores just the fields that its schema reads.
  build_app text collate "C",
  -- True if an erasure has deleted an event of the job's cancel_on after the job had ended.
  is_cancel_erased boolean
) with (autovacuum_vacuum_scale_factor = 0.05);
-- Finds the jobs that a given job added. Used by the job details page, and by data erasure to find a job's children.
create index jobs_added_by on leasehold.jobs (added_by, id) where added_by is not null;
create index jobs_cancel_on on leasehold.jobs using gin (cancel_on) with (fastupdate = off) where cancel_on is not null;
-- Used by retention, which keeps an ended job until its onDead or onCancel handler has finished.
create index jobs_source_job on leasehold.jobs (source_job_id) where source_job_id is not null;
-- Each queue has its own set of unique keys. That way, a conflict reveals nothing about other queues, and a queue can move to
-- another database with its keys.
-- The exception is a job type that moves to a new queue: its keys in the old queue still count. The queue is the last column, so
-- that we can also look up a key across queues. See leasehold.shares_unique_keys.
create unique index jobs_unique_key on leasehold.jobs (type, unique_key, queue) where unique_key is not null;

-- Orders the jobs that share an ordering key. Each enqueued batch takes one value from this sequence, and numbers its jobs
-- (key_seq) upward from there.
create sequence leasehold.ordering_key_seq as bigint increment 100000;

-- Tags have their own table, so that jobs without tags cost nothing extra.
create table leasehold.job_tags (
  tag text collate "C" not null,
  job_id uuid not null,
  queue text collate "C" not null,
  primary key (tag, job_id)
);
-- Lets a search within one queue skip other queues' tags. Otherwise the search cursor would reveal how many tags exist in other
-- queues.
create index job_tags_by_queue on leasehold.job_tags (queue, tag, job_id);

-- Holds one row per job until the job succeeds or is cancelled. The lane column shows what the job is waiting for. Routines refer
-- to lanes by name, using leasehold.lane:
--   0       leased       held by a worker. run_at is the lease expiry, so a job with an expired lease is simply due again
--   1 to 4  urgent, high, normal, low: waiting for a worker to claim it. run_at is the earliest start time
--   6       with_person  held by the person who claimed it. run_at is the lease expiry
--   7       escalated    waiting for a person to claim it. run_at is when it was escalated
--   8       dead         waiting for a person to retry or cancel it. run_at is when it died
--   9       parked       blocked by an earlier job with the same ordering key, or by after_job_id. run_at is the requested start
--                        time
-- If a job is only waiting for a shared limit, its run_at is infinity, and leasehold.tickets records which limit it needs.
--
-- Claims start their index scans at a saved run_at, and would miss a row that is written with an earlier time (see
-- leasehold.claim_watermarks). So any write that moves a row into lanes 0 to 4 must get its transaction id first, then read the
-- clock, and set run_at to that time or later.
--
-- The columns that a claim updates are adjacent to reduce WAL volume, because Postgres doesn't log a row's unchanged prefix and
-- suffix.
create table leasehold.job_state (
  job_id uuid primary key,
  -- No retry is scheduled after this time. Progress and snoozes push it back.
  retry_until timestamptz,
  -- The highest step number that a heartbeat has sent during this lease. It has nothing to do with leasehold.steps.
  heartbeat_step bigint not null default 0,
  -- The job's size in a claim response, as measured by leasehold.response_bytes.
  response_bytes int not null default 0,
  max_attempts int not null,
  manual_retries int not null default 0,
  -- The unclassified errors (neither transient nor permanent) that count towards max_errors.
  unknown_failures smallint not null default 0,
  -- The job's priority, as the lane in which it waits for a worker.
  home_lane smallint not null,
  run_at timestamptz not null,
  fencing_token bigint not null default 0,
  started_at timestamptz,
  run_deadline_at timestamptz,
  claim_id uuid,
  -- The worker that claimed the job. Jobs with the same worker_id share one of the app's maxConcurrency slots. If null, the job
  -- takes a slot of its own. The value stays when the lease ends, but then means nothing.
  worker_id uuid,
  attempt int not null default 0,
  lease_seconds int,
  lane smallint not null,
  -- The crashes that count towards max_crashes. Without that limit, only consecutive crashes count.
  lease_expiries smallint not null default 0,
  -- The worker or person who holds the lease, or "quarantined" if leasehold.quarantine_job has taken an expired lease away.
  owner text,
  queue text collate "C" not null,
  -- The remaining columns are all null for a job that uses no optional features.
  --
  -- The last progress text that a heartbeat has sent during this lease.
  progress text,
  ordering_key text collate "C",
  key_seq bigint,
  dedup_key text collate "C",
  -- Set if this job replaces a job that had already started. This job waits for that older job to end. See jobs/dedup_keys.sql.
  after_job_id uuid,
  -- The inverse of after_job_id: the replacement job that is waiting for this job to end.
  replaced_by uuid,
  -- Who added that replacement, if this job is running and has made no progress. Its worker isn't asked to stop, but unless the
  -- attempt succeeds or makes progress, the job ends as replaced.
  replace_requested_by text,
  -- No attempt starts after this time. See leasehold.is_expired_at.
  expires_at timestamptz,
  max_errors int,
  max_crashes int,
  snoozes int,
  -- How many times workers have released the job. See leasehold.release.
  releases int,
  -- Set if someone has asked the lease holder to stop. The job then ends as cancelled, even if the attempt succeeds.
  cancel_requested_at timestamptz,
  cancel_requested_by text,
  cancel_reason text,
  -- A note left by a person, which is passed to the next worker that claims the job.
  note text,
  -- What the job was waiting for when it was last suspended, such as the name of a sleep. Empty if the job wasn't waiting for
  -- anything, and only paused so that it could continue in a new attempt. See also leasehold.limit_wait.
  waits_for text collate "C",
  -- True if the job is resuming after a wait or a pause, and otherwise null. Resuming doesn't count as a start for rate limits. A
  -- retry does count, even if the job also has an unfinished wait.
  is_resuming boolean,
  -- True if the job is tied to other jobs or events: a parent is waiting for it, it asked a question, it called a child job, it
  -- registered an undo, it is an undo job, or an event can cancel it.
  is_linked boolean,
  -- For dead and escalated jobs (lanes 6 to 8): why and when the job stopped, its last error, and its assignee. For a
  -- question, "error" holds its text and its choices.
  stop_reason text,
  stopped_at timestamptz,
  error jsonb,
  -- Groups jobs with similar errors (see leasehold.error_fingerprint).
  -- - For a dead or escalated job, it is null if the error code alone is the fingerprint.
  -- - For any other job, it is the fingerprint or code of the error that caused the last retry (see leasehold.is_retrying). If a
  --   step threw that error, the "error" column is set too.
  fingerprint text,
  assignee text,
  -- These columns are read when a person retries a dead or escalated job.
  -- - failed_step is the step whose stored error ended the job.
  -- - undone_by says who may already have undone the job's work, or moved on without it. It is "handler" if a replay took a
  --   different branch than before, "parent" if the parent has received the job's error, and otherwise null.
  failed_step text collate "C",
  undone_by text,
  -- Only set for a saga that died because its handler deliberately threw a permanent error. The value is "undoing" during the
  -- rollback, and then "settled", meaning that the job needs no attention. See leasehold.settle.
  settlement text,
  -- How long the handler must be idle before the worker suspends the job. See leasehold.resume.
  idle_ms int,
  -- True if the next attempt must take the same path through the handler as the last one. Set by an error outside of steps or by
  -- a manual retry, and cleared when the job next suspends. See shared/steps/branch-guard.ts.
  keeps_branch boolean,
  -- True if the job has received a signal, in which case we check for unread signals when it ends.
  has_signals boolean,
  -- Returned with each claim, so that the worker can skip reading the steps table when it retries a job that has no steps.
  has_steps boolean,
  -- The build of the app that last claimed the job, or null if the claim named none.
  build int,
  -- Upper bounds of the job's rows in leasehold.steps, and of the bytes of their results. Both are
  -- null while the job has so few steps that counting them is cheaper.
  step_rows int,
  step_bytes bigint,
  refusals smallint
) with (
  fillfactor = 60,
  vacuum_truncate = off,
  vacuum_index_cleanup = on,
  autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0,
  autovacuum_analyze_scale_factor = 0,
  autovacuum_analyze_threshold = 5000
);
-- These rules say which columns of job_state go together. They would slow down every job (docs/internals/claims.md), so they
-- aren't created here. Instead, test/support/sql/state-checks.ts reads this comment, and adds them to the tests' databases.
--
--   constraint lane_is_known check (home_lane between 1 and 4 and lane in (0, home_lane, 6, 7, 8, 9));
--   constraint lease_is_whole check (
--     num_nonnulls(owner, started_at, run_deadline_at, lease_seconds) = case when lane in (0, 6) then 4 else 0 end);
--   constraint only_during_a_lease check (
--     lane in (0, 6) or heartbeat_step = 0 and num_nonnulls(claim_id, progress, cancel_requested_at, replace_requested_by) = 0);
--   constraint cancel_request_is_whole check (
--     num_nulls(cancel_requested_at, cancel_requested_by) = 0 or num_nonnulls(cancel_requested_at, cancel_requested_by, cancel_reason) = 0);
--   constraint replace_request_has_a_job check (replace_requested_by is null or replaced_by is not null);
--   constraint replacement_is_parked check (after_job_id is null or lane = 9);
--   constraint ordering_key_has_a_place check (ordering_key is null or key_seq is not null);
--   constraint stop_is_whole check (num_nonnulls(stop_reason, stopped_at) = case when lane in (6, 7, 8) then 2 else 0 end);
--   constraint only_while_stopped check (lane in (6, 7, 8) or num_nonnulls(assignee, failed_step, undone_by, settlement) = 0);
--   constraint never_while_stopped check (
--     lane not in (6, 7, 8) or num_nonnulls(dedup_key, replaced_by, snoozes, releases, waits_for, is_resuming) = 0);
--   constraint codes_are_known check (undone_by in ('handler', 'parent') and settlement in ('undoing', 'settled'));
--   constraint flags_are_true_or_null check (is_resuming and is_linked and has_signals and has_steps);

-- The claim index. Claims search it with queue = q and lane = l and run_at <= now.
create index job_state_claim on leasehold.job_state (queue, lane, run_at);
-- Lets a retried claim look up the original call's leases by claim id, regardless of the size of the backlog.
create index job_state_claim_id on leasehold.job_state (claim_id) where claim_id is not null;
-- Lets claims find expired leases in priority order, even if there are many. It covers leased jobs (lane 0) whose priority isn't
-- normal (home_lane 3). Writing "lane + 0" here and in the queries stops Postgres from choosing the job_state_claim index
-- instead.
create index job_state_lease_priority on leasehold.job_state (queue, home_lane, run_at) where home_lane <> 3 and lane + 0 = 0;
-- Used by leasehold.expiries. Only jobs with an expiry time are indexed.
create index job_state_expiry on leasehold.job_state (greatest(expires_at, case when lane = 0 then run_at end))
  where expires_at is not null and lane + 0 not in (6, 7, 8);
-- Finds an ordering key's in-progress jobs and its next job without scanning the key's whole backlog.
create index job_state_ordering_key on leasehold.job_state (queue, ordering_key, lane, key_seq)
  where ordering_key is not null;
-- Finds a key's next job in fair share mode, where priority and due time decide. See queues/fair_share.sql.
create index job_state_parked on leasehold.job_state (queue, ordering_key, home_lane, run_at)
  where ordering_key is not null and lane + 0 = 9 and after_job_id is null;
-- Allows at most one live job per dedup key, plus one replacement job waiting behind it.
create unique index job_state_dedup_key on leasehold.job_state (queue, dedup_key, (after_job_id is null))
  where dedup_key is not null;
-- Used to list dead and escalated jobs across all queues.
create index job_state_stopped on leasehold.job_state (job_id) where stop_reason is not null;
-- Lists dead and escalated jobs by age. It also covers retrying jobs, because a separate index for them would add overhead to
-- every job's writes.
create index job_state_stopped_or_retrying on leasehold.job_state (lane, run_at, job_id)
  where stop_reason is not null or fingerprint is not null;
-- Finds dead jobs that need a person's attention (leasehold.needs_decision). Without it, health checks would also scan a week's
-- worth of sagas that rolled back cleanly.
create index job_state_undecided on leasehold.job_state (queue, run_at) where lane + 0 = 8 and (settlement is null or ordering_key is not null);

-- Ordering and dedup keys whose next job may have been unblocked. A transaction inserts a row here, and when it commits, a
-- deferred trigger checks the key and deletes the row. See queues/keys.sql.
create table leasehold.keys_to_check (
  -- The transaction that must check this key when it commits. Zero if that transaction couldn't do the check, so the dispatcher
  -- has to.
  xact_id xid8 not null default leasehold.log_xact_id(),
  queue text collate "C" not null,
  id bigint generated always as identity,
  -- Either "ordering" or "dedup".
  kind text not null,
  key text collate "C" not null,
  actor text not null,
  -- True if an enqueue added this row. Every enqueue wakes a worker, so if the key can't be checked at commit, that worker can
  -- check it when it claims jobs. See leasehold.check_deferred_tenants.
  claim_follows boolean not null default false,
  primary key (xact_id, queue, id)
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index keys_left_to_claims on leasehold.keys_to_check (queue, id) where xact_id = '0' and claim_follows;
create constraint trigger check_keys_at_commit after insert on leasehold.keys_to_check
  deferrable initially deferred
  for each row when (new.xact_id <> '0') execute function leasehold.check_keys_now();

-- Queues that don't exist yet, but that an open transaction has added jobs to. At commit, the queues are created and these rows
-- are deleted. See queues/create_queues.sql.
create unlogged table leasehold.queues_to_create (
  xact_id xid8 not null default pg_current_xact_id(),
  name text collate "C" not null,
  primary key (xact_id, name)
) with (vacuum_truncate = off);
create constraint trigger create_queues_at_commit after insert on leasehold.queues_to_create
  deferrable initially deferred
  for each row execute function leasehold.create_queues_now();

-- This table is only used for locking, and is always empty. See leasehold.lock_keys.
create unlogged table leasehold.key_locks (
  id bigint primary key
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- A job as returned by a claim.
create type leasehold.claimed_job as (
  job_id uuid,
  queue text,
  type text,
  payload jsonb,
  payload_types jsonb,
  headers jsonb,
  schema_version int,
  priority text,
  fencing_token bigint,
  attempt int,
  max_attempts int,
  lease_seconds int,
  lease_expires_at timestamptz,
  lease_remaining_ms bigint,
  run_deadline_at timestamptz,
  run_remaining_ms bigint,
  created_at timestamptz,
  ordering_key text,
  manual_retries int,
  note text,
  recovered boolean,
  origin jsonb,
  is_limited boolean,
  is_cut_short boolean,
  stops_at_crash boolean,
  is_first_lease boolean,
  has_steps boolean
);

-- Dead and escalated jobs (lanes 6 to 8), with the job_state columns renamed to say what they mean for these jobs. These jobs no
-- longer hold a dedup key. They only have an ordering key if they are blocking later jobs with that key.
create view leasehold.dead_jobs as
  select
    job_id, queue, lane, case lane when 8 then 'dead' else 'escalated' end as state, stop_reason as reason, error, attempt,
    fencing_token, run_at as dead_at, assignee as owner, note, manual_retries, ordering_key as blocks_key,
    coalesce(fingerprint, error ->> 'code', stop_reason) as fingerprint
  from leasehold.job_state
  where stop_reason is not null;

-- Its value means nothing. Setting it is a cheap write, which makes a commit wait for the standby (routines/lib/standby.sql).
create sequence leasehold.standby_barrier;

-- The append-only job history. Each state transition inserts one row in the same transaction.
create sequence leasehold.job_event_id as bigint;

create table leasehold.job_events (
  id bigint not null default nextval('leasehold.job_event_id'),
  job_id uuid not null,
  xact_id xid8 not null default leasehold.log_xact_id(),
  at timestamptz not null default clock_timestamp(),
  -- For a claim event, when the job became due. For an event that ends an attempt, when the attempt started.
  since timestamptz,
  -- For a claim event, when the lease expires. For an event that ends an attempt, when the job is due again.
  run_at timestamptz,
  fencing_token bigint,
  attempt int,
  -- The run time, which depends on the kind of event:
  -- - End of an attempt: how long the handler ran, according to the worker. Read it through leasehold.attempts, which clamps the
  --   value.
  -- - Step event: how long this try of the step took.
  run_ms int,
  type text not null,
  actor text not null,
  -- The job's state after the attempt. Only set for events that end an attempt.
  next_state text,
  -- The event log exposes details to its readers (see leasehold.event_details), but never the error or the result.
  details jsonb,
  error jsonb,
  result jsonb,
  result_types jsonb,
  result_problem text,
  -- Only set if the error's fingerprint differs from its code. See leasehold.error_fingerprint.
  fingerprint text,
  primary key (job_id, id)
) with (
  -- Vacuum earlier than usual, because Postgres loses its dead row count in a crash, and Neon can lose it whenever it sleeps. The
  -- default threshold of 0.2 might never be reached, so the space freed by retention would never be reused.
  autovacuum_vacuum_scale_factor = 0.05
);
-- Readers paginate by (xact_id, id) and stop before the oldest running transaction, so that they never skip a late commit.
-- The fillfactor is high because entries arrive nearly in order. The remaining 5% leaves room for out-of-order inserts from
-- concurrent transactions, which would otherwise split index pages in half.
create index job_events_feed on leasehold.job_events (xact_id, id) with (fillfactor = 95);
create trigger job_events_append_only before update or truncate on leasehold.job_events
  for each statement execute function leasehold.reject_change();
create trigger job_events_stay_with_their_job
  after delete on leasehold.job_events referencing old table as deleted
  for each statement execute function leasehold.reject_change();

-- One row per finished attempt, derived from the history. Fencing tokens are unique within a job, but attempt numbers aren't,
-- because they restart at 1 when a dead job is retried.
create view leasehold.attempts as
  select
    job_id, id as event_id, fencing_token, attempt, coalesce(details ->> 'owner', actor) as owner, since as started_at,
    at as ended_at, case type when 'completed' then 'succeeded' when 'retried' then 'sent_back' else type end as outcome,
    next_state, run_at as retry_at, error ->> 'code' as error_code, error,
    case when type = 'lease_expired' and error is not null then 'transient' else details ->> 'class' end as failure_class,
    greatest(least(run_ms, round(date_part('epoch', at - since) * 1000)), 0) as run_ms,
    type = 'lease_expired' or details ? 'backoff' as is_backoff
  from leasehold.job_events
  where next_state is not null;

-- One row per succeeded or cancelled job, derived from the history.
create view leasehold.finished_jobs as
  select
    job_id, id as event_id, coalesce(next_state, 'cancelled') as state,
    attempt, fencing_token, at as finished_at,
    actor as finished_by, result, result_types, result_problem,
    (details ->> 'reason') || coalesce(' by ' || (details ->> 'by'), '') as reason,
    case details ->> 'reason' when 'replaced' then (details ->> 'by')::uuid end as replaced_by
  from leasehold.job_events
  where next_state = 'succeeded' or type = 'cancelled';

-- The event log for queues, which is append-only like job_events. This table also holds records that aren't part of the log, and
-- have a null xact_id. leasehold.log_job_action, leasehold.note_lost_report and leasehold.set_limit write those.
create table leasehold.queue_events (
  id bigint generated always as identity primary key,
  -- Null if the event is a change to a shared limit, because shared limits don't belong to a queue.
  queue text collate "C",
  xact_id xid8 default leasehold.log_xact_id(),
  at timestamptz not null default clock_timestamp(),
  type text not null,
  actor text not null,
  details jsonb,
  -- The jobs that a person's action has changed. Null for other rows, and for those of rc.6 or earlier.
  job_ids uuid[]
);
create index queue_events_by_queue on leasehold.queue_events (queue, id) where xact_id is not null;
create index queue_events_by_time on leasehold.queue_events (at, id);
create index queue_events_feed on leasehold.queue_events (xact_id, id);
create index lost_reports_by_time on leasehold.queue_events (at) where type = 'lost_report';
create unique index lost_reports_once on leasehold.queue_events (queue, details) where type = 'lost_report';
-- Data erasure uses these indexes to find schedule events by tag or schedule name, and to find events that contain a limit key.
create index queue_events_of_schedules on leasehold.queue_events using gin (details jsonb_path_ops) where details ? 'schedule';
create index queue_events_of_limit_keys on leasehold.queue_events (id) where details #>> '{limit,key}' <> '';
create trigger queue_events_stay before delete on leasehold.queue_events
  for each row when (old.xact_id is not null) execute function leasehold.reject_change();
create trigger queue_events_append_only before update or truncate on leasehold.queue_events
  for each statement execute function leasehold.reject_change();

-- Chart data, aggregated into time buckets of step_seconds. leasehold.roll_up_stats derives it from job_events.
create table leasehold.stats (
  step_seconds int not null,
  at timestamptz not null,
  queue text collate "C" not null,
  type text collate "C" not null,
  -- An error fingerprint, or an empty string in the row that holds the job type's totals. Per-error rows don't count dead jobs.
  fingerprint text collate "C" not null,
  done bigint not null,
  retried bigint not null,
  dead bigint not null,
  -- Histograms of wait times and run times. Each is stored as one huge number in which every twelve digits hold one bin's count,
  -- so + and sum() can merge histograms. Bin n counts durations of about 2^(n/4) ms. To increment it, add 10^(12n).
  waits numeric not null,
  runs numeric not null,
  -- These three columns are only set in rows that count a specific error (those with a fingerprint).
  first_at timestamptz,
  last_at timestamptz,
  last_job_id uuid,
  -- The number of attempts that ended in a wait or a snooze, which don't count as failures. See leasehold.bad_streaks.
  waited bigint not null default 0,
  expired bigint not null default 0,
  -- The number of steps that failed permanently without ending their job.
  caught bigint not null default 0,
  -- The number of jobs that succeeded, but missed their SLA by up to a minute. We count them here because a job can be late and
  -- then finish between two health checks, so that neither check sees it.
  late bigint not null default 0,
  -- If this row counts step attempts rather than jobs, the kind of step (see leasehold.step_kind). Otherwise empty. Rows for
  -- steps use the "done", "retried", "caught", "dead" and "runs" columns.
  step_kind text collate "C" not null default '',
  -- For rows that count steps, where to look up the step's name: a history event, as "<job id> <event id>". We don't store the
  -- name itself, because it must disappear when its job is deleted.
  step_sample text collate "C",
  -- The number of jobs enqueued.
  added bigint not null default 0,
  primary key (step_seconds, at, queue, type, fingerprint, step_kind)
) with (fillfactor = 80);

-- The largest backlog that leasehold.sample_backlog saw in each time bucket. Buckets with no backlog have no row.
create table leasehold.backlog_stats (
  step_seconds int not null,
  at timestamptz not null,
  queue text collate "C" not null,
  jobs int not null,
  primary key (step_seconds, at, queue)
);

-- Records which workers and versions ran each queue's jobs. leasehold.roll_up_stats derives the rows from job_events.
create table leasehold.worker_stats (
  queue text collate "C" not null,
  -- Empty in the row that holds the version's totals across all workers.
  worker text collate "C" not null,
  -- Empty for workers without a version.
  version text collate "C" not null,
  first_at timestamptz not null,
  last_at timestamptz not null,
  done bigint not null,
  failed bigint not null,
  primary key (queue, worker, version)
);
create index worker_stats_by_age on leasehold.worker_stats ((worker = ''), last_at);

-- One row for each job started in a rate-limited queue. Claims count these rows to enforce the limit. A single counter row would
-- make all claims wait for each other.
create table leasehold.rate_starts (
  queue text collate "C" not null,
  at timestamptz not null,
  id bigint generated always as identity,
  primary key (queue, at, id)
);
-- Without this index, retention would scan every row from the last two days. The predicate is always true. Only retention
-- repeats it, so a claim can't choose this index and read the starts of all queues.
create index rate_starts_by_age on leasehold.rate_starts (at) where id + 0 > 0;

-- The settings of shared limits (see routines/limits/). The row with id "<name>" holds the values declared in code. A row with id
-- "<name>:<key>" overrides them for one key, and a null rate or concurrency falls back to the declared value.
create table leasehold.limits (
  id text collate "C" primary key,
  units double precision check (units between 1e-6 and 1e12),
  per_ms double precision check (per_ms between 10 and 2678400000),
  burst double precision check (burst between 1e-6 and 1e12),
  concurrency int check (concurrency between 1 and 10000),
  -- True if a deploy changed this limit, and some of the jobs waiting for it may still be scheduled according to the old values.
  -- See leasehold.declare_limits.
  has_stale_lists boolean not null default false,
  changed_at timestamptz,
  constraint limit_has_whole_rate check ((units is null) = (per_ms is null))
);
create index limits_declared on leasehold.limits (id) where strpos(id, ':') = 0;

-- The runtime state of recently used limit keys. It is stored separately from the limit's settings, so that a transaction that
-- changes the settings doesn't block workers.
create table leasehold.limit_keys (
  id text collate "C" primary key,
  -- How many units were missing from the key's token bucket at used_at. We store this rather than the time when the bucket will
  -- be full, so that a rate change applies to the refill immediately.
  debt double precision not null default 0,
  used_at timestamptz,
  -- For display only. "used" is how many units were used in the time window that contains used_at, and used_before is the same
  -- for the window before it. Each window lasts limit_values.window_seconds.
  used double precision not null default 0,
  used_before double precision not null default 0,
  paused_until timestamptz,
  -- Groups of jobs that are waiting for this key are served round-robin. This counts the turns so far.
  turns bigint not null default 0,
  -- When the dispatcher next needs to check this key's wait list.
  check_at timestamptz,
  -- Bounds promotion after a pause, and is null from 2,000 on. See routines/limits/promote.sql.
  starts_since_pause int
) with (fillfactor = 50, vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index limit_keys_to_check on leasehold.limit_keys (check_at) where check_at is not null;

-- The return type of leasehold.limit_of. The rate is in units per second.
create type leasehold.limit_values as (
  key_id text collate "C",
  is_declared boolean,
  has_own boolean,
  rate double precision,
  burst double precision,
  max_cost double precision,
  concurrency int,
  window_seconds double precision,
  debt double precision,
  used_at timestamptz,
  paused_until timestamptz
);

-- The capacity that a job or step has reserved or acquired from a limit key.
create table leasehold.permits (
  job_id uuid not null,
  -- Empty if the permit belongs to the job rather than to a step.
  step text collate "C" not null,
  key_id text collate "C" not null,
  -- One of:
  -- - reserved: set aside for work that is about to start. Expires a few seconds after "at".
  -- - held: in use for as long as the lease with this fencing token lasts.
  -- - spent: the limit only has a rate, so there is no slot to hold. We keep the row so that a retried call doesn't charge the
  --   cost twice, or adjust it twice.
  state text not null,
  cost double precision not null,
  at timestamptz not null,
  fencing_token bigint,
  primary key (job_id, step, key_id)
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index permits_reserved on leasehold.permits (key_id, at) where state = 'reserved';
create index permits_held on leasehold.permits (key_id) where state = 'held';

-- A ticket represents a job or step that is waiting for shared limits. See routines/limits/wait_list.sql.
create table leasehold.tickets (
  -- The job's place in line, lowest first. Each group of similar waiting jobs (flow_id) has its own line. If several steps of one
  -- job are waiting, they share a place and are ordered by "since". See leasehold.place_of.
  place bigint not null,
  flow_id bigint not null,
  since timestamptz not null,
  -- When the job or step last joined the wait list. Unlike "since", this is reset if it has to rejoin. Time spent waiting after
  -- joined_at doesn't count toward the job's retry_for_seconds.
  joined_at timestamptz not null,
  -- When the job or step may start. Null while it is still on the wait list.
  due_at timestamptz,
  job_id uuid not null,
  lane smallint not null,
  -- True if the job is resuming after a wait. It still needs a concurrency slot, but has already been counted against the rate
  -- limit.
  is_paid boolean not null,
  has_tenant boolean not null,
  is_probe boolean not null default false,
  step text collate "C" not null,
  -- While the job or step is waiting, this is the first limit key that blocked it, even if another key is blocking it now. Once
  -- it may start, this is the key that let it through.
  key_id text collate "C" not null,
  -- All the limits that the job or step needs, as [{"key_id", "cost"}].
  limits jsonb not null,
  queue text collate "C" not null,
  -- The job type, or null if a step is waiting rather than a whole job.
  type text collate "C",
  primary key (job_id, step)
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index tickets_waiting on leasehold.tickets (flow_id, place, since) where due_at is null;
create index tickets_promoted on leasehold.tickets (flow_id, due_at) where due_at is not null;
create index tickets_promoted_by_queue on leasehold.tickets (queue, due_at) where due_at is not null and not is_probe;

-- The wait list for each key of a shared limit. Each row is a "flow": a group of waiting jobs or steps with the same queue, type,
-- tenant, priority and limit keys. A flow that needs several keys may briefly be on more than one list.
create table leasehold.limit_flows (
  id bigint not null,
  key_id text collate "C" not null,
  queue text collate "C" not null,
  -- The job type. It stays null as long as only steps have been at the front of this group's line. A limit on a step doesn't mean
  -- that the whole job type is limited.
  type text collate "C",
  lane smallint not null,
  -- Groups of jobs that are waiting for the same limit key are served round-robin. This is the value of the key's counter
  -- (limit_keys.turns) when this group was last served, or 0 if it never was.
  turn bigint not null default 0,
  joined_at timestamptz not null default clock_timestamp(),
  -- Where scans of leasehold.tickets start, so that they skip dead index entries. No ticket that is waiting in this group has a
  -- "place" below min_place, and no ticket in the group's queue is due before min_due_at. See leasehold.raise_flow_watermarks.
  min_place bigint not null default 0,
  min_due_at timestamptz not null default '-infinity',
  -- When a worker was last seen running one of this group's jobs.
  served_at timestamptz,
  -- Set if this group of waiting jobs is stuck behind a job that is due, but that no worker is claiming. stalled_by is that job's
  -- id, and stalled_at is when we noticed.
  stalled_by uuid,
  stalled_at timestamptz,
  -- Say this group needs limit keys A and B. Its turn comes at A, but B is still full, so it has to let the turn pass. "passed"
  -- lists the keys where that happened (here, A), and passed_at is when it first happened.
  passed text[] collate "C",
  passed_at timestamptz,
  -- True if a deploy removed the limit that these jobs are waiting for, and no running version of the app still applies that
  -- limit to them.
  is_unlimited boolean not null default false,
  primary key (id, key_id)
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index limit_flows_in_turn on leasehold.limit_flows (key_id, lane, turn, joined_at) where stalled_by is null;
create index limit_flows_stalled_by_key on leasehold.limit_flows (key_id) where stalled_by is not null;
-- The condition on stalled_at stops Postgres from reading this whole index to find the stalled groups of one key.
create index limit_flows_stalled on leasehold.limit_flows (stalled_at) where stalled_by is not null and stalled_at is not null;

-- A to-do list of limit keys whose waiting jobs may now be able to start. If the check is for one group of waiting jobs, flow_id
-- is that group's id in leasehold.limit_flows.
create table leasehold.limit_checks (
  id bigint generated always as identity primary key,
  key_id text collate "C" not null,
  flow_id bigint,
  -- If this check was queued because jobs or steps joined the wait list, this is the lowest of their tickets.place values.
  place bigint,
  by_worker boolean not null default false,
  -- True if someone reset this limit key, so its token bucket must be refilled. The refill is queued here because it needs the
  -- key's lock.
  clears_debt boolean not null default false,
  at_commit boolean not null default false
) with (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index limit_checks_by_key on leasehold.limit_checks (key_id);
create constraint trigger check_limit_at_commit after insert on leasehold.limit_checks
  deferrable initially deferred
  for each row when (new.at_commit) execute function leasehold.check_limit_now();

-- The steps and waits that a job's handler has recorded. Every writer holds the lock on the job's job_state row.
-- Names chosen by the handler never contain a slash, so we use it as a separator. For example, "mails/joined" is the join for the
-- children spawned as "mails", and "pages/7/read" is the "read" step in iteration 7 of the "pages" loop.
create table leasehold.steps (
  -- The order in which the steps were first recorded.
  id bigint generated always as identity,
  job_id uuid not null,
  name text collate "C" not null,
  -- step, loop, race, spawn, or one of the waits: sleep, signal, join, question.
  kind text not null,
  -- One of:
  -- - done, failed: final.
  -- - open: a wait or loop that hasn't finished.
  -- - retrying: a step that may run again.
  -- - begun: a step that may have taken effect, and has a "check" callback to find out.
  -- - withdrawn: abandoned because its branch lost a race.
  state text not null,
  -- The result or the last error, as JSON text. We avoid jsonb because it reorders keys and rejects U+0000.
  result text,
  result_types text,
  -- If the step finished but its result couldn't be stored, the reason why.
  result_problem text,
  -- The fencing token of the attempt that last wrote this row.
  fencing_token bigint not null,
  started_at timestamptz not null,
  ended_at timestamptz,
  -- For a step, the number of failures. For a loop, the number of the next iteration.
  count int not null default 0,
  -- How many of the step's errors were unclassified (neither transient nor permanent).
  unknown_failures int not null default 0,
  -- Why the step won't be retried. Uses the same values as job_state.stop_reason.
  stop_reason text,
  -- Numbers the job's step results in commit order, starting at 1. A position is assigned when a step reaches a final state or a
  -- loop iteration ends. Every attempt delivers the results to the handler in this order.
  position int,
  -- True if the handler caught this step's error and went on to other work. A manual retry then replays the error instead of
  -- rerunning the step. See leasehold.keep_errors.
  is_built_on boolean not null default false,
  -- For a failed step, how far the handler had progressed when it called the step. This is the "position" of the last step result
  -- that it had received.
  called_after int,
  -- True if the step may have taken effect and has a "check" callback that can find out. If a person retries the job
  -- (leasehold.revive), that callback runs before the step is tried again.
  needs_check boolean not null default false,
  -- For a wait, "until" is the deadline (null if there is none), and "options" holds the wait's options. For a step, "until" is
  -- when its backoff ends, or infinity while it is waiting for a shared limit.
  until timestamptz,
  options jsonb,
  -- The build that last wrote this row. It is null if that is unknown, or if a person has retried
  -- the job anyway. Such a step counts as the current build's.
  build int,
  -- How long its attempt had been running when the step started.
  reached_ms int,
  -- The name from which the step's idempotency key is derived, if that isn't its own name.
  key_name text collate "C",
  -- A hash of the text of the handler that last wrote this row. The column "build" has its deploy.
  handler int,
  -- True if a replay has waited for this step in vain, so that later replays needn't.
  is_skipped boolean,
  -- The fencing token of the attempt that gave up its lease to wait for this step.
  watched_by bigint,
  refusals smallint,
  -- The fencing token of the attempt that the step's last refusal ended.
  refused_by bigint,
  -- True from when the job stopped for not reaching this step, until a replay reaches it.
  is_missed boolean,
  primary key (job_id, name)
);
-- These two indexes keep the cost of saving a result constant, even in a job with 1,000 steps. Each row is in exactly one of
-- them.
create index steps_by_position on leasehold.steps (job_id, position) where position is not null;
create index steps_unfinished on leasehold.steps (job_id, kind, until) where position + 0 is null;
-- Finds the waits for a published event. See routines/steps/keyed_events.sql.
create index steps_by_topic on leasehold.steps (((options ->> 'topic') collate "C")) where options ->> 'topic' is not null;

-- The return type of the step routines.
create type leasehold.step_result as (
  outcome text,
  state text,
  result text,
  result_types text,
  lease_remaining_ms bigint,
  cancel_requested boolean,
  run_at timestamptz,
  name text,
  "position" int,
  due_ms bigint
);

-- Signals are kept after a wait consumes them, so that resending a signal with the same id is a no-op.
create table leasehold.signals (
  job_id uuid not null,
  id uuid not null,
  position bigint generated always as identity,
  name text collate "C" not null,
  -- If set, only the wait with this step name can consume the signal. Otherwise any wait for the signal's name can.
  step text collate "C",
  payload json,
  payload_types jsonb,
  actor text not null,
  at timestamptz not null,
  woke boolean not null,
  taken boolean not null default false,
  -- True if this row is a copy of a published event. Only a wait for that event can consume it, and an ordinary signal can't
  -- impersonate an event.
  is_event boolean not null default false,
  primary key (job_id, id, is_event)
);
create index signals_by_id on leasehold.signals (id);
create index signals_not_taken on leasehold.signals (job_id, name, position) where not taken;
-- Only leasehold.signalled_waits should use this index, so the index and that function both write "not taken" as
-- "taken::int = 0". Otherwise Postgres might pick the index for lookups by name while the table is small, and keep that plan.
create index signals_by_age on leasehold.signals (job_id, at) where taken::int = 0;

-- Published events that have a key. They are kept for 7 days. See routines/steps/keyed_events.sql.
create table leasehold.keyed_events (
  id uuid primary key,
  topic text collate "C" not null,
  payload json,
  payload_types jsonb,
  actor text not null,
  -- Set at commit time, so that the event also reaches jobs that were added while the publisher's transaction was open.
  at timestamptz not null default clock_timestamp(),
  -- True if the publisher had the service role, which is required for the event to reach internal jobs.
  by_service boolean not null default true,
  -- Jobs that this event must not cancel, even if their cancel_on matches. These are the jobs started by the event itself, or by
  -- a later event in the same publish call.
  spared_ids uuid[] not null default '{}',
  -- True until the dispatcher has looked for jobs that are waiting for this event.
  is_new boolean not null default true,
  -- Only used to find the event during data erasure.
  tags text[],
  -- See leasehold.event_position. Null for an event that is older than any delivery.
  published jsonb,
  added_by uuid
);
create index keyed_events_by_tag on leasehold.keyed_events using gin (tags) where tags is not null;
create index keyed_events_by_topic on leasehold.keyed_events (topic, at);
-- These two indexes are partial, so that the planner can't pick them for lookups by topic.
create index keyed_events_new on leasehold.keyed_events (at) where is_new;
create index keyed_events_by_age on leasehold.keyed_events (at) where not is_new;
create constraint trigger stamp_at_commit after insert on leasehold.keyed_events
  deferrable initially deferred
  for each row execute function leasehold.stamp_keyed_event();
create index keyed_events_by_adder on leasehold.keyed_events (added_by) where added_by is not null;

-- Links child jobs and questions to the step that created them (see routines/steps/join.sql). Retention keeps a child until its
-- parent has finished.
create table leasehold.children (
  parent_id uuid not null,
  step_id bigint not null,
  position int not null,
  -- The job id that the spawn call returned.
  child_id uuid not null,
  -- False if the parent didn't create this job, but was linked to an existing job with the same dedup or unique key.
  is_own boolean not null default true,
  -- The job that the parent is waiting for: child_id, or the job that replaced that child. When a join finishes, it saves each
  -- dead child's outcome in an extra row of this table. In those rows, this column is null.
  awaited_id uuid,
  -- One of open, succeeded, dead, cancelled, duplicate or detached.
  -- - duplicate: a job with the child's key already existed, and this row isn't linked to that job yet.
  -- - detached: the step that spawned the child was deleted. The row remains so that cancelling the parent still cancels the
  --   child. We negate its step_id, so that a long loop doesn't reread the row in every iteration.
  state text not null,
  -- The child's result, or its error if it is dead.
  result jsonb,
  result_types jsonb,
  result_problem text,
  ended_by text,
  ended_at timestamptz,
  -- True if a rollback must stop this child, although the loop iteration that joined it has ended.
  was_joined boolean,
  type text,
  primary key (parent_id, step_id, position)
);
create unique index children_by_id on leasehold.children (child_id) where is_own;
create index children_by_awaited_id on leasehold.children (awaited_id);
-- Lets us check whether a parent can resume by reading one child instead of all of them. Postgres only uses this index if the
-- query has exactly the same predicate.
create index children_by_state on leasehold.children (parent_id, state, step_id, position) where state is distinct from 'succeeded';

-- The undos (compensating jobs) and pivots (points of no return) that saga steps have registered. The states are explained in
-- routines/undos/begin_undo.sql.
create table leasehold.undos (
  job_id uuid not null,
  id bigint generated always as identity,
  -- The step's id in leasehold.steps. Once a pivot step completes, the undos whose seq is lower than the pivot's are no longer
  -- needed.
  seq bigint not null,
  -- The name of the leasehold.steps row that this undo is attached to, or null if that row was discarded. When a loop iteration
  -- ends, its steps are deleted, and their undos are attached to the loop's row instead.
  via text collate "C",
  -- The name of the step that registered this row.
  step text collate "C" not null,
  idempotency_key text not null,
  is_pivot boolean not null,
  state text not null default 'open' check (state in ('open', 'held', 'owed', 'undone', 'skipped')),
  -- Whether the step took effect, as far as we know. "refused" means that it ran only once and threw a permanent error.
  effect text not null check (effect in ('none', 'refused', 'unknown', 'done')),
  -- Set while we don't know whether the step took effect. It is the fencing token of the first attempt whose outcome is unknown.
  unknown_since bigint,
  -- How long the step may still take effect after we have given up on it. For example, a request that timed out may still go
  -- through.
  settle_ms int not null,
  owed_at timestamptz,
  -- True if the undo has to run because the saga died or was cancelled, rather than because the step failed or lost a race.
  is_rollback boolean not null default false,
  -- The name of the race that the step lost, if any.
  lost_in text,
  -- True if the handler skips this step on replay, for example after a code change, and a person has accepted that.
  is_unreachable boolean not null default false,
  -- True if a person supplied the step's outcome, in which case it can be corrected later. See leasehold.resolve_step.
  is_answered boolean not null default false,
  -- "job" is the undo job to enqueue, in the format of leasehold.enqueue_batch. After the enqueue, we keep only its queue and
  -- type here. "result" is what the original step returned.
  job jsonb,
  result text,
  result_types text,
  -- The id of the undo job, once it is enqueued. A pivot has no undo job. For a pivot, this is the job that asks a person whether
  -- the step took effect.
  undo_job_id uuid,
  primary key (job_id, id)
);
create index undos_by_state on leasehold.undos (job_id, state, seq, id);
create index undos_by_via on leasehold.undos (job_id, via);
create index undos_pivots on leasehold.undos (job_id, seq) where is_pivot;
create index undos_by_step on leasehold.undos (job_id, step);
-- Only health checks should use these two indexes, so they require "owed_at is not null", which other queries don't include.
-- Otherwise Postgres might pick them to look up a single job while the table is small, and keep that plan as the table grows.
create index undos_running on leasehold.undos (owed_at) where owed_at is not null and state = 'owed' and undo_job_id is not null;
create index undos_waiting on leasehold.undos (owed_at) where owed_at is not null and state = 'owed' and undo_job_id is null;
create index undos_by_queue on leasehold.undos ((job ->> 'queue')) where job ->> 'queue' is not null and state not in ('undone', 'skipped');
create unique index undos_by_undo_job on leasehold.undos (undo_job_id) where undo_job_id is not null;

-- One row per dead or cancelled job that had undos to run. Retrying the job deletes the row.
create table leasehold.rollbacks (
  job_id uuid primary key,
  -- Null while the rollback is in progress. The job keeps blocking its ordering key until the rollback ends.
  ended_at timestamptz,
  queue text collate "C" not null,
  ordering_key text collate "C"
);
create index rollbacks_by_key on leasehold.rollbacks (queue, ordering_key) where ended_at is null and ordering_key is not null;

-- Waiting jobs that may be ready to resume, which leasehold.wake_parents processes. When a child job ends, it lists its parent
-- here, so that it doesn't have to lock the parent. A job is also listed when the app signals it from inside a transaction,
-- when an event that it waits for is published, and when its next undo can start.
create table leasehold.jobs_to_wake (
  job_id uuid not null,
  id bigint generated always as identity,
  -- If the job is listed here to receive a published event that it is waiting for, this is the event's topic.
  topic text collate "C",
  primary key (job_id, id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Jobs that still need to be cancelled, along with their descendants (see routines/jobs/cancel.sql). This table is usually empty.
-- It allows duplicate job ids, so that concurrent cancels don't block each other.
create table leasehold.jobs_to_cancel (
  -- The id of the job that was originally cancelled, or of the event that cancels it. For a bulk cancel, a hash of the filter.
  cancel_id uuid not null,
  id bigint generated always as identity,
  job_id uuid not null,
  actor text not null,
  reason text,
  primary key (cancel_id, id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
-- The predicate is always true. It stops Postgres from searching this whole index for a cancel_id.
create index jobs_to_cancel_by_job on leasehold.jobs_to_cancel (job_id, cancel_id) where job_id is not null;

-- Tracks a job's progress, logs and streams (see routines/output/). Every writer holds the lock on the job's job_state row.
create table leasehold.outputs (
  job_id uuid primary key,
  -- The most recent write: the attempt's fencing token, the time, and the sequence number of the last chunk.
  fencing_token bigint not null default 0,
  at timestamptz,
  seq int not null default 0,
  -- The position of the job's last chunk.
  position int not null default 0,
  -- How many times stream chunks have been deleted. Readers start over whenever this number changes.
  resets int not null default 0,
  log_bytes int not null default 0,
  stream_bytes int not null default 0,
  -- True if a replay has to read the stored output to find out what was already written. Usually the finished steps are enough to
  -- tell. They aren't if, say, the handler logged while a step or wait was unfinished. See output_chunks.after_call.
  has_concurrent_output boolean not null default false,
  -- The job's progress as {"fraction", "text"}, and when it last changed.
  progress jsonb,
  progress_at timestamptz
) with (fillfactor = 50);

-- A job's log lines and stream chunks, in the order of "position".
create table leasehold.output_chunks (
  job_id uuid not null,
  fencing_token bigint not null,
  at timestamptz not null,
  position int not null,
  -- How many bytes this chunk counts towards the job's log or stream size limit.
  bytes int not null,
  -- Either "log" or "stream".
  kind text collate "C" not null,
  step text collate "C",
  -- If this output was written while a step or wait was unfinished, the name of the last step or wait that the handler had
  -- called. A replay uses it to avoid writing the output twice.
  after_call text collate "C",
  -- The log level or the stream name, depending on kind.
  name text not null,
  -- A null value marks a gap where output was dropped.
  value jsonb,
  primary key (job_id, kind, position)
);

-- Stores the response for each Idempotency-Key. A repeated request gets the stored response instead of running again.
create table leasehold.idempotency_keys (
  actor text not null,
  key text collate "C" not null
    constraint idempotency_key_rule check (char_length(key) between 1 and 255),
  fingerprint text not null,
  seed uuid not null,
  created_at timestamptz not null default clock_timestamp(),
  claimed_until timestamptz,
  status int,
  headers jsonb,
  body text,
  -- The jobs that a bulk action selected. See leasehold.plan_request.
  plan jsonb,
  -- The jobs whose data appears in the stored response, so that leasehold.delete_jobs can find this row when it erases one of
  -- them.
  job_ids uuid[],
  primary key (actor, key)
);
create index idempotency_keys_by_job on leasehold.idempotency_keys using gin (job_ids) with (fastupdate = off) where job_ids is not null;
create index idempotency_keys_by_age on leasehold.idempotency_keys (created_at);

-- Recurring jobs, and how far each schedule has been processed. See routines/schedules/.
create table leasehold.schedules (
  name text collate "C" primary key
    constraint schedule_name_rule check (char_length(name) between 1 and 128 and name !~ '[[:cntrl:]]'),
  cron text not null,
  time_zone text not null,
  queue text collate "C" not null,
  type text collate "C" not null,
  payload jsonb not null,
  priority text,
  max_attempts int,
  -- What to do about runs that were missed while the dispatcher wasn't running: skip them, run only the latest, or run up to
  -- missed_limit of them.
  missed text not null default 'latest' check (missed in ('skip', 'latest', 'all')),
  missed_limit int not null default 10 check (missed_limit between 1 and 100),
  -- Whether the schedule creates a new job while its previous job is still unfinished.
  overlap text not null default 'allow' check (overlap in ('allow', 'skip')),
  paused_at timestamptz,
  -- All scheduled runs up to this time have been processed, meaning that each either created a job or was skipped.
  decided_until timestamptz not null,
  next_slot_at timestamptz,
  last_job_id uuid,
  created_at timestamptz not null default clock_timestamp(),
  created_by text not null,
  updated_at timestamptz not null default clock_timestamp(),
  -- Options for the schedule's jobs, in the format of leasehold.enqueue_batch. priority and max_attempts have separate columns.
  options jsonb not null default '{}',
  -- The periods in which the schedule was paused since it was last processed. Runs that fall within a pause are skipped.
  pauses tstzmultirange not null default '{}',
  -- If someone changes the cron expression while a run is due, the old expression is kept here so that the run isn't lost. The
  -- next tick still processes that run, even though decided_until has already moved past it. The format is [{"cron", "time_zone",
  -- "after", "until"}], oldest first.
  earlier_crons jsonb not null default '[]',
  -- The schedule as last declared in an app's code (see leasehold.apply_declarations), or null if a person created it.
  declared jsonb,
  -- The name of the app that owns the schedule, or null if the app is unnamed.
  declared_by text,
  -- The tags that the job's definition gave the schedule's payload when it was saved. An erasure finds
  -- the schedule's history by them, and its jobs get them if the definition can't be applied.
  defined_tags jsonb,
  -- The job of the last such run, until the schedule fires again. It is shown as the last job, but
  -- only last_job_id decides whether runs overlap.
  requested_job_id uuid
);
create index schedules_next on leasehold.schedules (next_slot_at) where paused_at is null;

-- Current and past versions of each app's code. A version is identified by a hash of what it declares, such as job types, queues
-- and schedules. See leasehold.resolve_declarations.
create table leasehold.code_versions (
  -- Empty if the app is unnamed.
  app text collate "C" not null,
  hash bigint not null,
  schedules jsonb not null,
  queues jsonb not null,
  -- Maps each job type that this version runs to its queue.
  types jsonb not null default '{}',
  first_seen_at timestamptz not null,
  -- When a process with this version last started, and when one last sent a heartbeat.
  started_at timestamptz not null,
  seen_at timestamptz not null,
  -- True if this version stopped and a newer version took over. Its schedules are then ignored, even if it starts again next to
  -- the newer version.
  is_replaced boolean not null default false,
  -- The supported schema versions for each job type that specifies them.
  schema_versions jsonb not null default '{}',
  -- The version's shared limits, or null if it has none. The format is {"values": {name: columns of leasehold.limits}, "types":
  -- job types that have a job-level limit}.
  limits jsonb,
  -- Several versions of an app can run at once, so leasehold.merge_declarations merges their schedules and settings. True if this
  -- version took part in the last merge. That function also sets the next two columns.
  is_merged boolean not null default false,
  -- True if another running version of the app overrides or adds to what this version declares.
  is_overruled boolean not null default false,
  -- Job types that a deploy moved to another queue, as [{"type", "from", "to"}], or null if there are none. "from" is the queue
  -- used by a code version that has since stopped.
  moves jsonb,
  -- The version's listeners, as [{"event", "type", "has_keys"}].
  listeners jsonb,
  -- The events that the version knows, as {type: {"has_key", "has_outbox"}}.
  events jsonb,
  -- True if the version last started under `leasehold dev`.
  is_dev boolean not null default false,
  primary key (app, hash)
);
create index code_versions_merged on leasehold.code_versions (app) where is_merged;

-- Records which app owns each job type. See routines/dispatch/owners.sql.
create table leasehold.job_types (
  type text collate "C" primary key,
  -- Empty if the app is unnamed.
  app text collate "C" not null,
  -- If a second app declares a handler for this type, it is rejected. These columns record the last such app and the queue that
  -- it declared. Health checks report an app_conflict problem until refused_until.
  refused_app text collate "C",
  refused_queue text collate "C",
  refused_since timestamptz,
  refused_until timestamptz
);
create index job_types_refused on leasehold.job_types (refused_until) where refused_until is not null;

-- Ensures that each scheduled run creates at most one job. Rows are kept when a schedule is deleted, so that recreating it under
-- the same name doesn't repeat a run.
create table leasehold.schedule_slots (
  schedule text collate "C" not null,
  slot_at timestamptz not null,
  job_id uuid not null,
  -- When the run was requested. Retention counts from then, because slot_at may be long ago.
  requested_at timestamptz,
  primary key (schedule, slot_at)
);

-- The state of background tasks. Each piece of state has its own row, so that tasks can lock it without blocking each other.
-- There are seven kinds of rows:
--   run         `at` is when a periodic task last started (leasehold.begin_maintenance)
--   timeout     `at` is when a task last timed out, and `page` is its reduced page size (leasehold.maintenance_page)
--   dispatcher  `holder` is the leader for a set of queues, and `at` is when its lease expires (leasehold.elect_leader)
--   cursor      a task's progress. The task locks the row while it is running
--   stall       `after_id` is a stalled job, and `event_id` is the related event (leasehold.record_stall)
--   success     `at` is the last success of a job type that is expected to succeed regularly (leasehold.note_successes)
--   done        `xact_id` and `event_id` identify one of a pull queue's latest completions (leasehold.note_completions)
create table leasehold.maintenance (
  kind text collate "C" not null,
  name text collate "C" not null,
  at timestamptz,
  page int,
  holder uuid,
  -- For the "stats" cursor, the last event that was rolled up into leasehold.stats and leasehold.worker_stats.
  xact_id xid8,
  event_id bigint,
  -- For the "jobs" cursor (leasehold.retain_jobs), the last job that the retention sweep read, and how many jobs it has kept.
  after_id uuid,
  kept_jobs bigint,
  -- When the next retention sweep starts. Null until the current sweep finishes.
  restart_at timestamptz,
  -- A hash of all queues' retention_days. If it changes, the next sweep starts immediately.
  retention_hash text,
  -- A deleted job whose history was too long to delete in one call.
  history_of uuid,
  -- Only set in the cursor row named "outbox". These are the retention periods last passed to leasehold.retain_outbox, saved for
  -- leasehold.retention_backlog. In the same row, "at" and after_id identify the last event whose payload was removed.
  payload_days int,
  event_days int,
  inbox_days int,
  primary key (kind, name)
);

-- Tracks what has been reported to onAlert for each problem. See leasehold.record_alerts.
create table leasehold.alerts (
  kind text collate "C" not null,
  -- Empty if the problem isn't specific to a queue.
  queue text collate "C" not null,
  severity text not null check (severity in ('warning', 'critical')),
  -- A snapshot of the leasehold.problems entry from when its count peaked. Its "at" field holds the time of the peak.
  problem jsonb not null,
  -- The error groups that caused jobs to die. The "told_errors" column lists the groups that onAlert has already been told about,
  -- and the "errors" column lists the groups in the latest health report.
  told_errors jsonb not null default '[]',
  errors jsonb not null default '[]',
  -- The minimum delay before the alert fires again for a new error group.
  repeat_after interval,
  fired_at timestamptz,
  -- The status sent in the most recent alert job, and when that job was enqueued.
  status text not null default 'resolved' check (status in ('firing', 'resolved')),
  sent_at timestamptz,
  -- When the problem cleared, and how long it must stay clear before the alert resolves.
  gone_at timestamptz,
  quiet_for interval,
  primary key (kind, queue, severity)
);

-- Workers that a dispatcher has launched, but that haven't made their first claim yet. See leasehold.add_launches.
create table leasehold.launches (
  id uuid primary key,
  queue text collate "C" not null,
  expires_at timestamptz not null,
  -- True if other jobs are waiting for this worker's slot.
  is_limited boolean not null default false
);
create index launches_by_queue on leasehold.launches (queue, expires_at);

-- Tells claims where to start scanning the claim index. Each starting point, or "watermark", is a time at or before the earliest
-- run_at in one queue and lane.
-- This matters while an old snapshot is open, such as during a long query. Vacuum then can't remove the dead entries at the start
-- of the index, so every claim and poll would have to scan them. A claim that hits many dead entries inserts a row here, and
-- later scans use the queue's newest row.
-- In a healthy database, this table stays empty. See leasehold.refresh_claim_watermarks for how watermarks are computed and why
-- they are safe.
create table leasehold.claim_watermarks (
  id bigint generated always as identity,
  queue text collate "C" not null,
  -- The start time of the transaction that wrote this row.
  at timestamptz not null,
  -- The run_at where index scans can safely start. There is one value each for leased jobs, the four priorities, and blocked jobs
  -- (lanes 0 to 4 and 9, in that order). Null if the queue no longer needs to skip dead index entries.
  watermarks timestamptz[]
    constraint watermarks_of_six_lanes check (cardinality(watermarks) = 6),
  -- The id of the transaction that wrote this row. Any transaction with this id or higher started writing after `at`.
  next_xid xid8 not null,
  -- Long-running transactions that may still commit a job with a run_at before the watermarks. Each was already writing at the time
  -- of the queue's previous watermarks, and was still open at the time of these.
  in_flight_xids xid8[] not null default '{}',
  -- When the claim index was last scanned from the start, and how many entries that scan read.
  full_at timestamptz,
  full_entries bigint not null default 0,
  -- leasehold.running_leases starts its index scan at lease_watermark, to skip dead entries. It would miss leases that expire
  -- before that time, so their jobs are listed in early_leases. The watermark is computed from lease_seconds, the shortest lease
  -- duration among recent claims.
  lease_seconds int,
  lease_watermark timestamptz,
  early_leases uuid[],
  -- The expires_at where scans for the queue's launches start, to skip dead entries.
  launch_watermark timestamptz,
  primary key (queue, id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index claim_watermarks_by_age on leasehold.claim_watermarks (at);

-- Jobs and schedules that couldn't be processed. The leasehold.quarantine function sets them aside here, so that one bad row
-- never blocks the rest.
create table leasehold.quarantine (
  kind text not null check (kind in ('job', 'schedule')),
  -- The job id or the schedule name.
  id text collate "C" not null,
  queue text collate "C",
  since timestamptz not null,
  retry_at timestamptz not null,
  failures int not null,
  sqlstate text not null,
  message text not null,
  primary key (kind, id)
);

-- The transactional outbox and the inbox. Producers append events in the same transaction as their own writes. A relay publishes
-- each event at least once, in order within each aggregate. Consumers record which events they have applied.

-- Events are immutable, except that retention first removes the payload and later deletes the whole row.
create table leasehold.outbox_events (
  id uuid primary key,
  -- Assigned while the aggregate is locked, so an aggregate's positions are in version order. The order across aggregates is
  -- arbitrary.
  position bigint not null,
  aggregate_type text collate "C" not null
    constraint aggregate_type_rule check (char_length(aggregate_type) between 1 and 128 and aggregate_type !~ '[[:cntrl:]]'),
  aggregate_id text collate "C" not null
    constraint aggregate_id_rule check (char_length(aggregate_id) between 1 and 200 and aggregate_id !~ '[[:cntrl:]]'),
  version bigint not null check (version between 1 and 9007199254740991),
  type text collate "C" not null
    constraint outbox_event_type_rule check (char_length(type) between 1 and 128 and type !~ '[[:cntrl:]]'),
  schema_version int not null check (schema_version between 1 and 1000000),
  -- Null if the event has no body, or if retention removed the payload (in which case payload_dropped_at is set).
  payload jsonb,
  headers jsonb not null
    constraint event_headers_are_a_small_object check (
      jsonb_typeof(headers) = 'object' and pg_column_size(headers) <= 8192
    ),
  occurred_at timestamptz not null,
  created_at timestamptz not null,
  created_by text not null constraint event_created_by_length check (char_length(created_by) between 1 and 200),
  xact_id xid8 not null default leasehold.log_xact_id(),
  payload_dropped_at timestamptz,
  nonce int,
  -- Only used to find the event during data erasure.
  tags text[],
  -- True if the event was published, and not only appended. See leasehold.is_only_appended.
  reached_jobs boolean,
  -- The job whose handler published the event, so that an erasure of that job can report it.
  added_by uuid,
  constraint one_event_a_version unique (aggregate_type, aggregate_id, version)
) with (fillfactor = 95);
-- Readers paginate by (xact_id, position) and stop before the oldest running transaction, so they never skip a late commit.
create index outbox_events_feed on leasehold.outbox_events (xact_id, position);
create index outbox_events_by_tag on leasehold.outbox_events using gin (tags) where tags is not null;
create index outbox_events_by_adder on leasehold.outbox_events (added_by) where added_by is not null;

create sequence leasehold.outbox_position as bigint;

-- The latest version of each aggregate. A producer holds the row lock until it commits.
create table leasehold.aggregates (
  aggregate_type text collate "C" not null,
  aggregate_id text collate "C" not null,
  version bigint not null,
  primary key (aggregate_type, aggregate_id)
) with (fillfactor = 80);

-- Unpublished events. The producer inserts one small row per event, and the relay deletes it after publishing. Events in lane 1
-- are ready to publish. Events in lane 9 are on hold, because they or an earlier event in the same aggregate failed to publish.
create table leasehold.outbox_pending (
  shard smallint not null,
  lane smallint not null default 1 check (lane in (1, 9)),
  position bigint not null,
  event_id uuid not null,
  aggregate_type text collate "C" not null,
  aggregate_id text collate "C" not null,
  due_since timestamptz not null,
  primary key (shard, lane, position)
) with (
  fillfactor = 90, vacuum_truncate = off, vacuum_index_cleanup = on, autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0
);
-- This index only covers events that are on hold (lane 9). Leaving out publishable events (lane 1) means that producers update
-- only one index, and that the planner can't pick the wrong one.
create index outbox_pending_held on leasehold.outbox_pending (aggregate_type, aggregate_id, position) where lane = 9;

-- The outbox is split into shards, and all of an aggregate's events go to the same shard. One relay at a time leases a shard and
-- publishes its events in order.
-- The watermark columns tell scans which event position to start at, so that they skip dead index entries.
-- leasehold.refresh_claim_watermarks explains the technique.
create table leasehold.outbox_shards (
  shard smallint primary key,
  leased_until timestamptz not null default '-infinity',
  fencing_token bigint not null default 0,
  owner text,
  claim_id uuid,
  claimed_at timestamptz,
  -- Metrics for the most recent batch that published at least one event.
  batch_at timestamptz,
  batch_ms int,
  batch_events int,
  watermark bigint not null default 0,
  watermark_base bigint not null default 0,
  next_xid xid8 not null default '0',
  in_flight_xids xid8[] not null default '{}',
  full_at timestamptz not null default '-infinity'
) with (fillfactor = 20);

-- One row per aggregate whose next event failed or is slow, which puts the aggregate's later events on hold. Either the relay
-- retries the failed event at run_at, or it is quarantined until a person resolves it. The later events are then released in
-- batches, and released_position is the last one released so far.
create table leasehold.outbox_holds (
  aggregate_type text collate "C" not null,
  aggregate_id text collate "C" not null,
  shard smallint not null,
  event_id uuid not null,
  position bigint not null,
  attempt int not null,
  last_error jsonb,
  first_failed_at timestamptz not null,
  last_failed_at timestamptz,
  -- How many of the failures happened while other events got through. Only these are held against the event.
  own_failures int not null default 0,
  -- Set while a relay is waiting for a slow send of the event. It is that relay's fencing token, and run_at is then the end of its
  -- lease on this aggregate.
  sending_token bigint,
  run_at timestamptz,
  quarantined_at timestamptz,
  released_position bigint not null default 0,
  primary key (aggregate_type, aggregate_id),
  constraint a_hold_waits_for_one_thing check (quarantined_at is null or run_at is null)
);
create index outbox_holds_of_shard on leasehold.outbox_holds (shard, position);
create index outbox_holds_due on leasehold.outbox_holds (shard, run_at) where run_at is not null;
create index outbox_holds_ended on leasehold.outbox_holds (shard, position) where run_at is null and quarantined_at is null;
create index outbox_holds_quarantined on leasehold.outbox_holds (quarantined_at, event_id) where quarantined_at is not null;

-- How far the reader of a replication slot has got, if the target is change data capture. leasehold.confirm_captured_events
-- explains the three snapshots.
create table leasehold.outbox_slot (
  name text collate "C" primary key,
  seen pg_snapshot,
  passed pg_snapshot,
  confirmed pg_snapshot,
  -- The position in the write-ahead log that the slot must pass next.
  lsn pg_lsn,
  checked_at timestamptz not null,
  moved_at timestamptz not null,
  -- When the slot was found missing or lost. Cleared once a reader has confirmed events again.
  lost_at timestamptz
);

-- One row for each event that was published or manually skipped.
create table leasehold.outbox_published (
  event_id uuid primary key,
  outcome text not null check (outcome in ('published', 'skipped')),
  at timestamptz not null,
  attempts int not null,
  by text not null,
  fencing_token bigint
);
create index outbox_published_by_time on leasehold.outbox_published (at, event_id);
create index outbox_skipped on leasehold.outbox_published (at, event_id) where outcome = 'skipped';

-- An append-only log of publish failures and how people resolved them. Retention can delete rows that are more than a day old.
create table leasehold.outbox_log (
  id bigint generated always as identity primary key,
  event_id uuid not null,
  at timestamptz not null default clock_timestamp(),
  type text not null check (type in ('failed', 'quarantined', 'replayed', 'skipped')),
  actor text not null,
  details jsonb
);
create index outbox_log_of_event on leasehold.outbox_log (event_id, id);
create index outbox_log_by_time on leasehold.outbox_log (at);
create trigger outbox_log_append_only
  before update or truncate on leasehold.outbox_log
  for each statement execute function leasehold.reject_change();
create trigger outbox_log_keeps_a_day
  before delete on leasehold.outbox_log
  for each row when (old.at > now() - interval '1 day') execute function leasehold.reject_change();

-- These two tables record which events each consumer has applied, and the latest version it applied per aggregate. Event ids and
-- aggregate names are only unique per sender. The sender is empty for this database's own outbox, or if the consumer has only one
-- sender.
create table leasehold.inbox_events (
  consumer text collate "C" not null
    constraint consumer_rule check (char_length(consumer) between 1 and 128 and consumer !~ '[[:cntrl:]]'),
  sender text collate "C" not null
    constraint sender_rule check (char_length(sender) <= 200 and sender !~ '[[:cntrl:]]'),
  event_id text collate "C" not null
    constraint inbox_event_id_rule check (char_length(event_id) between 1 and 200 and event_id !~ '[[:cntrl:]]'),
  at timestamptz not null,
  duplicates int not null default 0,
  primary key (consumer, sender, event_id)
);
create index inbox_events_by_time on leasehold.inbox_events (at);

create table leasehold.inbox_versions (
  consumer text collate "C" not null,
  sender text collate "C" not null,
  aggregate_type text collate "C" not null,
  aggregate_id text collate "C" not null,
  version bigint not null,
  -- When the consumer last passed over a version, whose event may still arrive. For the rows that
  -- exist, that may have been just now. See routines/inbox/reused_versions.sql.
  skipped_at timestamptz default now(),
  primary key (consumer, sender, aggregate_type, aggregate_id)
) with (fillfactor = 80);
alter table leasehold.inbox_versions alter skipped_at drop default;

-- Under the "strict" policy, events that arrive out of order wait here until the aggregate's earlier versions arrive.
create table leasehold.inbox_parked (
  consumer text collate "C" not null,
  sender text collate "C" not null,
  aggregate_type text collate "C" not null,
  aggregate_id text collate "C" not null,
  version bigint not null,
  event_id text collate "C" not null,
  event jsonb not null constraint parked_event_size check (pg_column_size(event) <= 4194304),
  parked_at timestamptz not null,
  primary key (consumer, sender, aggregate_type, aggregate_id, version)
);
create index inbox_parked_by_time on leasehold.inbox_parked (parked_at);

create table leasehold.builds (
  app text collate "C" not null,
  build int not null,
  first_seen_at timestamptz not null,
  primary key (app, build)
);

-- The app whose target gets the outbox's events. See routines/dispatch/owners.sql.
create table leasehold.outbox_owner (
  only_row boolean primary key default true check (only_row),
  -- Empty if the app is unnamed.
  app text collate "C" not null,
  -- The last other app that had a target. It is reported as an app_conflict until refused_until.
  refused_app text collate "C",
  refused_since timestamptz,
  refused_until timestamptz
);

-- The jobs that an event starts, whoever publishes it.
create table leasehold.listeners (
  event_type text collate "C" not null,
  job_type text collate "C" not null,
  app text collate "C" not null,
  queue text collate "C" not null,
  -- True if the order of the listener's jobs matters, because they have keys.
  has_keys boolean not null,
  -- True if the listener has a unique, dedup or debounce key. See leasehold.delivery_key.
  merges_jobs boolean not null default true,
  -- True while the workers of the listener's queue lack its job type, and so does all running code.
  -- Its deliveries then hold back no other job.
  is_missing boolean not null default false,
  -- When the newest build that has declared the listener first appeared. Older builds can't end it.
  declared_at timestamptz,
  primary key (event_type, job_type)
);

-- When debounced jobs were added directly while their queue had pending deliveries. A later
-- delivery deletes the rows.
create table leasehold.overtaken_keys (
  queue text collate "C" not null,
  at timestamptz not null,
  -- A hash of the job's type and its debounce key.
  key_id bigint not null,
  primary key (queue, at, key_id)
);

create table leasehold.ended_sessions (
  id uuid primary key,
  expires_at timestamptz not null
);

create table leasehold.processes (
  app text collate "C" not null,
  version_hash bigint not null,
  build int not null,
  -- Empty for functions, which can't report their shutdown, and so share one row.
  name text collate "C" not null,
  -- When the process counts as stopped, unless it calls again.
  expires_at timestamptz not null,
  primary key (app, version_hash, build, name),
  foreign key (app, version_hash) references leasehold.code_versions on delete cascade
);

-- One receipt for each published event, without its payload or key. See routines/jobs/published_events.sql.
create table leasehold.published_events (
  id uuid primary key,
  at timestamptz not null default clock_timestamp(),
  -- True if the event has a key, so that it may wake a job later.
  has_key boolean not null,
  type text collate "C" not null,
  actor text not null,
  -- The job types that listened at the time.
  listeners text[] not null,
  tags text[]
) with (autovacuum_vacuum_scale_factor = 0.05);
create index published_events_by_time on leasehold.published_events (at, id);
create index published_events_by_type on leasehold.published_events (type, at, id);
create index published_events_by_tag on leasehold.published_events using gin (tags) where tags is not null;
