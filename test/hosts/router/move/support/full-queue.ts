import { JOB_TABLES, QUEUE_TABLES } from '../../../../../infra/router/move/tables.ts';
import type { TestDatabase } from '../../../../support/database.ts';
import { valueOf } from './two-databases.ts';

/** Gives the queue "emails" rows in every table that moves. One job stays running, and none is due. */
export async function fillQueue({ pool }: TestDatabase): Promise<void> {
  await pool.query(String.raw`do $$
    declare
      parent leasehold.claimed_job;
      j leasehold.claimed_job;
    begin
      perform leasehold.configure_queue('emails', '{"rate_limit_jobs": 1000, "rate_limit_per_ms": 3600000, "lease_seconds": 600}', 'maria');
      perform leasehold.enqueue_batch(jsonb_build_array(jsonb_build_object('id', leasehold.new_job_id()) || '{
        "queue": "emails", "type": "parent", "tags": ["a", "b,\"c"], "ordering_key": "k", "dedup_key": "d",
        "payload": {"big": 12345678901234567890.10, "text": "\\ \" ( , \n 😀"}}'), 'shop');
      perform leasehold.check_keys(false);
      parent := leasehold.claim('emails', 'w', gen_random_uuid());
      perform leasehold.save_step(parent.job_id, 'w', 1, 'one', 'done', '{"z": 1,  "a": "\u0000"}');
      perform leasehold.append_output(parent.job_id, 'w', 1, '[{"seq": 1, "kind": "stream", "name": "text", "value": "Hi 😀", "after_call": "one"}]');
      perform leasehold.signal(parent.job_id, 'go', '{"z": 1,  "a": 1e3}', p_autocommit => true);
      perform leasehold.spawn(parent.job_id, 'w', 1, 'mails', (
        select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'emails', 'type', 'child', 'payload', null))
        from generate_series(1, 2)));
      j := leasehold.claim('emails', 'w', gen_random_uuid());
      perform leasehold.complete(j.job_id, 'w', 1, 'null');
      j := leasehold.claim('emails', 'w', gen_random_uuid());
      perform leasehold.fail(j.job_id, 'w', 1, '{"code": "broken"}', 'permanent');
      perform leasehold.put_schedule('{"name": "nightly", "cron": "0 2 * * *", "time_zone": "UTC", "queue": "emails",
        "type": "report", "payload": {}}', now() + interval '1 day', 'maria');
      perform leasehold.quarantine('schedule', 'nightly', 'emails', 'XX000', 'broken');
      insert into leasehold.schedule_slots values ('nightly', now(), j.job_id), ('deleted', now() - interval '1 day', j.job_id);
      insert into leasehold.jobs_to_cancel (cancel_id, job_id, actor) values (parent.job_id, j.job_id, 'maria');
      insert into leasehold.keys_to_check (xact_id, queue, kind, key, actor) values ('0', 'emails', 'ordering', 'k', 'shop');
      insert into leasehold.queue_events (queue, xact_id, type, actor, details)
      values ('emails', null, 'lost_report', 'w', jsonb_build_object('job_id', j.job_id, 'fencing_token', 1, 'kind', 'heartbeat'));
    end $$`);
}

/** The rows of all tables that move, as text, without the numbers that only one database knows. Charts are as people see them. */
export async function rowsOf(database: TestDatabase): Promise<Record<string, string[]>> {
  const special: Record<string, string> = {
    job_events: `select to_jsonb(e) - 'xact_id', e.result is null from leasehold.job_events e`,
    queue_events: `select to_jsonb(e) - 'xact_id' - 'id', rank() over (order by id), xact_id is null from leasehold.queue_events e`,
    parents_to_wake: 'select parent_id from leasehold.parents_to_wake',
    jobs_to_cancel: `select to_jsonb(c) - 'id' from leasehold.jobs_to_cancel c`,
    keys_to_check: `select to_jsonb(k) - 'id' from leasehold.keys_to_check k`,
    rate_starts: 'select queue, at from leasehold.rate_starts',
    stats: `select size, type, fingerprint, sum(done), sum(retried), sum(dead), sum(waits), sum(runs)
      from unnest('{60, 1800, 7200}'::int[]) size, leasehold.current_stats(size, 'epoch', now(), null, null) group by 1, 2, 3`,
    worker_stats: `select worker, version, min(first_at), max(last_at), sum(done), sum(failed)
      from (table leasehold.worker_stats union all
        select * from leasehold.count_workers((leasehold.tally_events(pg_snapshot_xmax(leasehold.log_snapshot()), null)).tallies)) w group by 1, 2`,
  };
  const rows: Record<string, string[]> = {};
  for (const table of Object.keys({ ...JOB_TABLES, ...QUEUE_TABLES })) {
    if (table === 'alerts') continue; // It moves only with the queue of the alerts.
    const query = special[table] ?? `table leasehold.${table}`;
    rows[table] = await valueOf(database, `array(select r::text from (${query}) r order by 1)`);
  }
  return rows;
}
