import { checkSchemaName, inSchema } from '../../shared/database/in-schema.ts';

/** What a test has done. Our other tables describe the installation and the app's code, and the app may have added its own. */
const CLEARED = `jobs, job_tags, job_state, keys_to_check, queues_to_create, key_locks, job_events, stats, backlog_stats, worker_stats,
  rate_starts, limits, limit_keys, permits, tickets, limit_flows, limit_checks, steps, signals, keyed_events, children, undos,
  rollbacks, parents_to_wake, jobs_to_cancel, outputs, output_chunks, idempotency_keys, schedule_slots, alerts, launches,
  claim_watermarks, quarantine, outbox_events, aggregates, outbox_pending, outbox_holds, outbox_published, outbox_log,
  inbox_events, inbox_versions, inbox_parked`;

// One statement, so that the order of foreign keys does not matter. The history rejects `truncate`.
const CLEAR = `do $$
declare
  v_environment constant text := (select environment from leasehold.installation);
begin
  if v_environment not in ('test', 'development') then
    raise exception 'clearJobs is only for tests, and this database belongs to "%". Check DATABASE_URL.', v_environment;
  end if;
  execute (
    select 'with ' || string_agg(format('%1$I as (delete from leasehold.%1$I)', tablename), ', ') || ' select'
    from pg_catalog.pg_tables
    where schemaname = 'leasehold' and tablename = any ('{${CLEARED}}')
  );
end
$$`;

/**
 * Deletes all jobs and events of a test database, with their keys and history. Queues, schedules and your own tables stay. Call it
 * only when no job is running.
 *
 * @param database a `pg` pool, PGlite or `neon(url)`, as the owner of the tables
 * @param options `schema`, if the app has that option
 * @throws the driver's error if the database belongs to an environment other than `test` or `development`
 * @example beforeEach(() => clearJobs(pool));
 */
export async function clearJobs(
  database: {
    query(text: string): PromiseLike<unknown>;
  },
  { schema }: { readonly schema?: string | undefined } = {},
): Promise<void> {
  checkSchemaName(schema);
  await database.query(inSchema(CLEAR, schema));
}
