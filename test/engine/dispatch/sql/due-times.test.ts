/**
 * "Every due time has a wake-up", a rule in ARCHITECTURE.md. Any new job hides a missing wake-up, so a feature's own tests rarely
 * notice one. Therefore each column with a time must be listed here, with what wakes the app for it, or why nothing has to.
 */
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import {
  reachedCode,
  readCatalogue,
  readColumns,
  toColumns,
} from '../../../support/sql/catalogue.ts';
import { EARLIEST } from '../quiet/earliest.ts';

/** Due times, by the function from which the dispatcher sets its timer. */
const DUE_TIMES = {
  next_wake: `job_state(run_at expires_at) rate_starts(at) limit_keys(check_at) schedules(next_slot_at) quarantine(retry_at)
    claim_watermarks(at)`,
  outbox_next_due: 'outbox_holds(run_at) outbox_shards(leased_until)',
};

/** The quiet apps have no broken schedule and no old snapshot. */
const NOT_IN_QUIET_APPS = 'quarantine(retry_at) claim_watermarks(at)';

const OTHER_TIMES = {
  'goes into job_state.run_at':
    'jobs(run_at debounce_until) job_state(run_deadline_at) steps(until) tickets(due_at) undos(owed_at)',
  'goes into limit_keys.check_at': 'limit_keys(used_at paused_until) permits(at)',
  'is covered by the polls while a job is due': 'launches(expires_at)',
  'goes into the next check for alerts':
    'alerts(fired_at sent_at gone_at) job_types(refused_since refused_until) outbox_owner(refused_since refused_until)',
  'only matters to a call that comes anyway': `job_state(retry_until) idempotency_keys(claimed_until) maintenance(at restart_at)
    limit_flows(min_due_at) ended_sessions(expires_at) processes(expires_at) claim_watermarks(watermarks lease_watermark launch_watermark)`,
  'records what has happened': `installation(rejected_at) migrations(run_on) queues(created_at paused_at) jobs(created_at)
    job_state(started_at cancel_requested_at stopped_at) job_events(at since run_at) queue_events(at) stats(at first_at last_at)
    backlog_stats(at) worker_stats(first_at last_at) tickets(since joined_at) limit_flows(joined_at served_at stalled_at passed_at) steps(started_at ended_at)
    signals(at) keyed_events(at) published_events(at) overtaken_keys(at) children(ended_at) rollbacks(ended_at) outputs(at progress_at) output_chunks(at)
    idempotency_keys(created_at) schedules(paused_at decided_until created_at updated_at) schedule_slots(slot_at requested_at)
    limits(changed_at) builds(first_seen_at) listeners(declared_at) code_versions(first_seen_at started_at seen_at) claim_watermarks(full_at) quarantine(since)
    outbox_events(occurred_at created_at payload_dropped_at) outbox_pending(due_since) outbox_shards(claimed_at batch_at full_at)
    outbox_holds(first_failed_at last_failed_at quarantined_at) outbox_slot(checked_at moved_at lost_at) outbox_published(at) outbox_log(at) inbox_events(at) inbox_versions(skipped_at) inbox_parked(parked_at)`,
};

const db = await useDatabase();

test('each column with a time is a due time, or has a reason to need no wake-up', async () => {
  const listed = Object.values({ ...DUE_TIMES, ...OTHER_TIMES }).flatMap(toColumns);
  expect((await readColumns(db.pool, ['timestamptz', 'timestamptz[]'])).sort()).toEqual(
    listed.sort(),
  );
});

test.each(Object.entries(DUE_TIMES))('%s reads its due times', async (routine, list) => {
  // has_deferred_work does not count, because it only finds work that is due already.
  const catalogue = await readCatalogue(db.pool);
  catalogue.delete('has_deferred_work');
  expect(unreadBy(reachedCode(catalogue, routine), toColumns(list))).toEqual([]);
});

test('the quiet apps check that each due time is met', () => {
  expect(unreadBy(EARLIEST, Object.values(DUE_TIMES).flatMap(toColumns))).toEqual(
    toColumns(NOT_IN_QUIET_APPS),
  );
});

function unreadBy(code: string, columns: readonly string[]): string[] {
  const statements = code.split(';').map((statement) => new Set(statement.match(/\w+/g)));
  return columns.filter(
    (column) => !statements.some((words) => column.split('.').every((word) => words.has(word))),
  );
}
