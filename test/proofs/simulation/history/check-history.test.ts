import { uuidv7 } from 'uuidv7';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { enqueue } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import { tryClaim, tryClaimAsPerson } from '../../../support/sql/lease-core.ts';
import type { ClaimedJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { createTestDatabase } from '../../../support/database.ts';
import type { OwnDatabase } from '../../../support/database.ts';
import { BROKEN } from './broken-histories.ts';
import { checkHistory } from './check-history.ts';
import type { HistoryOptions } from './check-history.ts';
import { HISTORY_RULES } from './report.ts';

/** broken-histories.ts uses the same name. */
const OWNER = 'worker';
const QUEUE = 'history';
/** A queue whose failed jobs go to people. */
const ASKING = 'asking';

let db: OwnDatabase;
/** Ids of the jobs, by what happened to them. */
const ids: Record<string, string> = {};
const options: HistoryOptions = {
  jobEffects: 'select job_id, fencing_token from app.job_effects',
  eventEffects:
    'select consumer, sender, event_id, aggregate, version, at as applied_order from app.event_effects',
};

beforeAll(async () => {
  db = await createTestDatabase({ clock: 'real' });
  await db.pool.query(`
    create schema app;
    create table app.job_effects (job_id uuid, fencing_token bigint);
    create table app.event_effects (at bigint generated always as identity,
      consumer text, sender text, event_id uuid, aggregate text, version bigint)`);
  await makeHistory();
  // Each test breaks the history, and `afterEach` restores it from this copy.
  await db.pool.query('create schema kept');
  for (const table of TABLES) {
    await db.pool.query(`create table kept.${table} as table leasehold.${table}`);
  }
  await db.pool.query('create table kept.job_effects as table app.job_effects');
});
afterEach(async () => {
  for (const table of TABLES) {
    await withoutTriggers(
      `delete from leasehold.${table}; insert into leasehold.${table} overriding system value select * from kept.${table}`,
    );
  }
  await db.pool.query(
    'delete from app.job_effects; insert into app.job_effects table kept.job_effects; delete from app.event_effects',
  );
});
afterAll(() => db.drop());

describe('the history checker', () => {
  test('finds no fault in a correct history, and counts its jobs', async () => {
    const accepted = Object.values(ids);
    const report = await checkHistory(db.pool, { ...options, accepted });
    expect(report.faults).toEqual([]);
    expect(report).toMatchObject({
      jobs: 10,
      live: 4,
      dead: 0,
      escalated: 2,
      succeeded: 3,
      cancelled: 1,
      claims: 11,
      holds: 2,
      attempts: 11,
      appended: 3,
      published: 3,
    });
  });

  test('reads a history that is longer than one page', async () => {
    await db.pool.query(
      `insert into leasehold.jobs select (kept.j).* from (
         select jsonb_populate_record(j, jsonb_build_object('id', leasehold.new_job_id())) as j
         from leasehold.jobs j, generate_series(1, 5000) where j.id = $1) kept`,
      [ids['waiting']],
    );
    const { jobs, faultCount, faults } = await checkHistory(db.pool, { mostFaults: 3 });
    expect([jobs, faultCount, faults.length]).toEqual([5010, 5000, 3]);
  });

  test.each(BROKEN)('%s: finds %s', async (rule, _, broken) => {
    await withoutTriggers(
      broken.replaceAll(/\$([a-z]+)/g, (_match, name: string) => ids[name] ?? name),
    );
    const { faults } = await checkHistory(db.pool, {
      ...options,
      accepted: Object.values(ids),
      drained: rule === 'nothing_left_behind',
    });
    expect(faults.map((fault) => fault.rule)).toContain(rule);
  });

  test('allows a late mark only under the lease of that slow send', async () => {
    await withoutTriggers(BROKEN.find(([rule]) => rule === 'shard_leases')?.[2] ?? '');
    const findsFault = async (lease: string): Promise<boolean> => {
      const slowSends = `select ${lease} from leasehold.outbox_published`;
      const { faults } = await checkHistory(db.pool, { ...options, slowSends });
      return faults.some(({ rule }) => rule === 'shard_leases');
    };
    expect(await findsFault(`event_id, fencing_token, at + interval '1 s'`)).toBe(false);
    expect(await findsFault(`event_id, fencing_token, at`)).toBe(true);
    expect(await findsFault(`event_id, fencing_token + 1, at + interval '1 s'`)).toBe(true);
    expect(await findsFault(`gen_random_uuid(), fencing_token, at + interval '1 s'`)).toBe(true);
  });

  test('allows attempts from before a queue escalated', async () => {
    await withoutTriggers(
      `update leasehold.jobs set escalate_after = 1 where id = '${ids['decided']}'`,
    );
    const faultsWith = async (escalatesSince: Date): Promise<unknown> =>
      (await checkHistory(db.pool, { ...options, escalatesSince })).faults;
    expect(await faultsWith(new Date(0))).toMatchObject([{ rule: 'attempt_budget' }]);
    expect(await faultsWith(new Date(Date.now() + 60_000))).toEqual([]);
  });

  test('has a broken history for every rule', () => {
    expect(new Set(BROKEN.map(([rule]) => rule))).toEqual(new Set(Object.keys(HISTORY_RULES)));
  });
});

const TABLES = [
  'jobs',
  'job_state',
  'job_events',
  'outbox_events',
  'outbox_published',
  'steps',
] as const;

/** Triggers refuse changes to the log, so run the statements without triggers. */
async function withoutTriggers(statements: string): Promise<void> {
  await db.pool.query(`begin; set local session_replication_role = replica; ${statements}; commit`);
}

async function makeHistory(): Promise<void> {
  const { sql } = db;
  const settings = { backoff_initial_ms: 0, lease_seconds: 60 };
  await callValue(sql, 'configure_queue', { queue: QUEUE, settings, actor: 'op' });
  const add = async (name: string, job: Partial<NewJob> = {}): Promise<void> => {
    ids[name] = uuidv7();
    const full = { id: ids[name], queue: QUEUE, type: 't', payload: name, ...job };
    await enqueue(sql, { job: full, actor: 'producer' });
  };
  const take = async (queue = QUEUE): Promise<ClaimedJob & { owner: string }> => {
    const taken = await tryClaim(sql, { queue, owner: OWNER, claim_id: uuidv7() });
    if (taken === undefined) throw new Error('nothing to claim');
    return { ...taken, owner: OWNER };
  };

  await add('done', { max_attempts: 3 });
  const error = { code: 'x', message: 'M.', fencing_token: '1' };
  await callRow(sql, 'fail', { ...(await take()), error, class: 'permanent' });
  await callSql(sql, 'retry', { job_ids: [ids['done'] ?? ''], reason: 'again', actor: 'op' });
  const lease = await take();
  await callRow(sql, 'heartbeat', { ...lease, step: 1, progress: 'token 2: half' });
  await callStep(sql, lease, 'save_step', 'mail', 'begun');
  await callStep(sql, lease, 'save_step', 'mail', 'done');
  await callRow(sql, 'complete', { ...lease, result: { fencing_token: lease.fencing_token } });
  await db.pool.query('insert into app.job_effects values ($1, $2)', [
    lease.job_id,
    lease.fencing_token,
  ]);

  await add('cancelled');
  const calledOff = await take();
  await callValue(sql, 'cancel', { job_id: calledOff.job_id, actor: 'op', reason: 'r' });
  await callRow(sql, 'complete', calledOff);
  await add('snoozed');
  await callRow(sql, 'fail', {
    ...(await take()),
    error: { code: 'x', message: 'M.' },
    class: 'transient',
  });
  await callRow(sql, 'snooze', { ...(await take()), delay_ms: 1 });
  await db.pool.query('select pg_sleep(0.002)');
  await callRow(sql, 'complete', await take());
  await add('running');
  await take();
  await add('first', { ordering_key: 'k', dedup_key: 'one' });
  await add('second', { ordering_key: 'k' });
  await add('waiting');

  await callValue(sql, 'configure_queue', {
    queue: ASKING,
    settings: { ...settings, on_exhausted: 'escalate', escalate_after: 2 },
    actor: 'op',
  });
  for (const name of ['asked', 'held', 'decided']) await add(name, { queue: ASKING });
  const question = 'token 1 asks';
  await callRow(sql, 'escalate', { ...(await take(ASKING)), question });
  await callRow(sql, 'escalate', { ...(await take(ASKING)), question });
  const failed = { error: { code: 'x', message: 'M.' }, class: 'transient' } as const;
  await callRow(sql, 'fail', { ...(await take(ASKING)), ...failed });
  await callRow(sql, 'fail', { ...(await take(ASKING)), ...failed });
  const byHand = async (name: string): Promise<{ job_id: string; fencing_token: string }> => {
    const person = { owner: OWNER, claim_id: uuidv7(), job_id: ids[name] ?? '' };
    const hold = await tryClaimAsPerson(sql, person);
    if (hold === undefined) throw new Error('nothing escalated');
    return { ...hold };
  };
  await byHand('held');
  const decided = { ...(await byHand('decided')), owner: OWNER };
  const result = { fencing_token: decided.fencing_token };
  await callRow(sql, 'complete_as_person', { ...decided, result });

  for (let version = 1; version <= 3; version += 1) {
    const event = { id: uuidv7(), aggregate_type: 'order', aggregate_id: '1', type: 'e' };
    await callRow(sql, 'append_event', { ...event, actor: 'producer' });
    const relay = { owner: 'relay', claim_id: uuidv7(), lease_seconds: 30, limit: 10 };
    const batch = await claimEvents(sql, relay);
    if (batch === undefined) throw new Error('no event');
    const results = batch.events.map(({ id }) => ({ id, outcome: 'published' as const }));
    await callRow(sql, 'acknowledge_events', {
      ...batch.lease,
      results,
      more: false,
      lease_seconds: 30,
      max_attempts: 3,
    });
  }
}
