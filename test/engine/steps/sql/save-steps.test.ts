import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Args } from '../../../../shared/database/call-sql.ts';
import { LeaseholdError } from '../../../../shared/lib/errors.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock, readClock } from '../../../support/clock.ts';
import { addJob, expireLease } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

type Step = Args<'save_step'>;

const toStep = (
  { job_id, owner, fencing_token }: Lease,
  name: string,
  rest?: Partial<Step>,
): Step => ({ job_id, owner, fencing_token, name, state: 'done', result: '1', ...rest });
const saveAll = (steps: Step[], sql = db.sql) =>
  callSql(sql, 'save_steps', { owner: steps[0]?.owner ?? null, steps });
const fill = ({ job_id }: Lease, count: number, bytes: number) =>
  db.pool.query(
    `insert into leasehold.steps (job_id, name, kind, state, result, fencing_token, started_at, position)
     select $1, i, 'step', 'done', repeat('1', $3), 1, now(), i from generate_series(1, $2) i`,
    [job_id, count, bytes],
  );
const fillAndSave = async (job: Lease, count: number, name: string) => {
  await fill(job, count, 1);
  await scene.save(job, name);
};
const change =
  (columns: string) =>
  ({ job_id }: Lease) =>
    db.pool.query(`update leasehold.job_state set ${columns} where job_id = $1`, [job_id]);

const CASES: Record<string, { before?: (job: Lease) => Promise<unknown>; step?: Partial<Step> }> = {
  'plain steps': {
    step: { result: '{"b": 1.0, "a": "\\u0000"}', result_types: '{}', took_ms: 700, failures: 2 },
  },
  'earlier steps': { before: (job) => fill(job, 3, 1) },
  'a repeat': { before: (job) => scene.save(job, 'b', 'done', '2') },
  'a name that comes twice': { step: { name: 'a' } },
  'a step that has begun': { before: (job) => scene.save(job, 'b', 'begun') },
  'a failure': { step: { state: 'failed' } },
  'a backoff': { step: { state: 'retrying', failures: 1, backoff_ms: 100 } },
  'an iteration that is over': { step: { name: 'copy/7/b' } },
  'the limit of 10,000 steps': { before: (job) => fill(job, 9998, 1) },
  'a job that keeps bounds of its steps': { before: (job) => fillAndSave(job, 200, 'z') },
  'a repeat in such a job': { before: (job) => fillAndSave(job, 200, 'b') },
  'the limit in such a job': { before: (job) => fillAndSave(job, 9997, 'z') },
  'the limit of 32 MiB': { before: (job) => fill(job, 2, 16 * 1024 * 1024 - 1) },
  'a later attempt': { before: change('attempt = 2') },
  'unknown failures': { before: change('unknown_failures = 1') },
  'earlier crashes': { before: change('lease_expiries = 1') },
  'another owner': { before: change(`owner = 'other'`) },
  'a newer lease': { before: change('fencing_token = 2') },
  'a wrong token': { step: { fencing_token: 2 } },
  'a lease to renew': { before: () => advanceClock(db.pool, '20 s') },
  'an expired lease': { before: ({ job_id }) => expireLease(db.pool, job_id) },
  'a job that has ended': { before: (job) => callRow(db.sql, 'complete', job) },
  'a cancel': { before: ({ job_id }) => callValue(db.sql, 'cancel', { job_id, actor: 'tom' }) },
  'a replacement': {
    before: () => addJob(db.sql, { queue: scene.queue, dedup_key: 'd', on_duplicate: 'replace' }),
  },
};

test.each(Object.entries(CASES))(
  'leasehold.save_steps does the same as single calls, with %s',
  async (name, { before, step }) => {
    if (name === 'a newer lease') breaksInvariant('log_rebuilds_state');
    const [job, other] = [await scene.start({ dedup_key: 'd' }), await scene.start()];
    await advanceClock(db.pool, '1 s');
    await before?.(job);
    const steps = [toStep(job, 'c'), toStep(other, 'c'), toStep(job, 'b', step), toStep(job, 'a')];
    const now = Number(await readClock(db.pool));
    const tryOut = (save: (sql: Sql) => Promise<unknown>) =>
      scene.inTransaction(async (sql) => {
        await sql.query('savepoint before', []);
        const rows = await save(sql);
        const tables = await sql.query(
          `select
           array(select to_jsonb(s) from leasehold.job_state s where job_id = any ($1::uuid[]) order by job_id) as jobs,
           array(select to_jsonb(t) - 'id' from leasehold.steps t where job_id = any ($1) and name >= 'a' order by job_id, id) as steps,
           array(select jsonb_build_array(at, type, actor, fencing_token, details) from leasehold.job_events where job_id = any ($1) order by job_id, id) as events`,
          [`{${job.job_id},${other.job_id}}`],
        );
        await sql.query('rollback to before', []);
        return roundTimes({ rows, tables }, now);
      });
    const expected = await tryOut(async (sql) => {
      const rows = [];
      for (const one of steps) rows.push(await callRow(sql, 'save_step', one));
      return rows;
    });
    expect(await tryOut((sql) => saveAll(steps, sql))).toEqual(expected);
  },
);

test('a batch skips a locked job, whose step later gets the next position', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  const steps = [toStep(job, 'b'), toStep(other, 'b')];
  expect(
    await scene.overlap(
      (sql) => callRow(sql, 'save_step', toStep(job, 'a')),
      (sql) => saveAll(steps, sql),
    ),
  ).toMatchObject([{ outcome: 'locked' }, { outcome: 'saved', position: 1 }]);
  expect(await saveAll(steps)).toMatchObject([
    { outcome: 'saved', position: 2 },
    { outcome: 'exists', position: 1 },
  ]);
});

test('the short way stores no invalid step', async () => {
  const job = await scene.start();
  const tooLarge = '1'.repeat(4 * 1024 * 1024 + 1);
  for (const invalid of [
    { name: '' },
    { name: '\n' },
    { name: 'a'.repeat(501) },
    { state: null },
    { result: '{' },
    { result: tooLarge },
  ])
    await expect(saveAll([toStep(job, 'a', invalid)])).rejects.toThrow(LeaseholdError);
  await expect(saveAll([])).rejects.toThrow('1 to 100 steps');
});

/** Each reading moves a paused clock by a microsecond. So this gives times in tenths of a second from now. */
function roundTimes(document: object, now: number): unknown {
  return JSON.parse(JSON.stringify(document), (key, value: unknown) => {
    if (key === 'reached_ms') return Math.round(Number(value) / 100);
    if (typeof value !== 'string') return value;
    if (key === 'lease_remaining_ms') return String(Math.round(Number(value) / 100));
    return /^[\d-]{10}T/.test(value) ? String(Math.round((Date.parse(value) - now) / 100)) : value;
  });
}
