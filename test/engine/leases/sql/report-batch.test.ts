/** A report does the same in a batch as alone, and holds up no other report. */
import { expect, onTestFinished, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { writeTogether } from '../../../../shared/leases/write-together.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { webIds, webTimer } from '../../../../shared/lib/web-ports.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, eventTypes, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ clock: 'running' });

const owner = 'w';
const error = { code: 'down', message: 'Down.' };
const nap = (name: string, timeout_ms: number) => ({ name, kind: 'sleep', timeout_ms });

async function claim(queue: string) {
  const claim_id = webIds.uuidv7();
  const [job] = await callSql(db.sql, 'claim', { queue, owner, claim_id });
  return { job_id: String(job?.job_id), fencing_token: String(job?.fencing_token), claim_id };
}

async function lease() {
  const queue = `q${webIds.uuidv7()}`;
  await addJob(db.sql, { queue });
  return await claim(queue);
}

const sendBatch = (...requests: object[]) => callSql(db.sql, 'report_batch', { owner, requests });

async function readEvents(jobId: string): Promise<object[]> {
  const text = `select type, next_state, attempt, error, fingerprint, run_ms, details - '{run_at,retry_at,lease_expires_at,until}'::text[] as details,
      round(extract(epoch from run_at - at) / 600) as delay
    from leasehold.job_events where job_id = $1 and type not in ('created', 'claimed') order by id`;
  return (await db.pool.query<object>(text, [jobId])).rows;
}

test.each([
  ['fail', { error, class: 'transient', retry_after_ms: 1_200_000, run_ms: 7, step: 'call' }],
  ['fail', { error, min_delay_ms: 600_000 }],
  ['fail', { error, class: 'permanent' }],
  ['snooze', { delay_ms: 600_000, reason: 'Closed.' }],
  ['snooze', { delay_ms: 600_000, step: 'call', has_work: true }],
  ['release', { reason: 'Not mine.' }],
  ['decline', { error }],
  ['escalate', { question: 'Which one?' }],
  ['pause', {}],
  ['wait', { waits: [nap('a', 600_000)] }],
] as const)(
  '%s with %j is fenced, does the same as alone, and can be repeated',
  async (routine, args) => {
    const [alone, shared] = [await lease(), await lease()];
    const [expected] = await callSql(db.sql, routine, { ...alone, ...args, owner } as never);
    const request = { ...shared, ...args, routine };
    const rows = await sendBatch(
      { ...request, claim_id: webIds.uuidv7() },
      { ...request, seen: { position: 1, name: 'lost' } },
      request,
      request,
    );
    const outcomes = ['lease_lost', 'lease_lost', expected?.outcome, expected?.outcome];
    expect(rows.map(({ outcome }) => outcome)).toEqual(outcomes);
    expect(rows[2]?.run_at instanceof Date).toBe(
      Reflect.get(Object(expected), 'run_at') instanceof Date,
    );
    expect(await readEvents(shared.job_id)).toEqual(await readEvents(alone.job_id));
  },
);

test('each job gets its own rows, and a bad report costs one more statement', async () => {
  let statements = 0;
  const sql: Sql = {
    query: (...args) => db.sql.query(...args).finally(() => (statements += 1)) as never,
  };
  const send = writeTogether('report_batch', { sql, timer: webTimer, owner, isBatched: true });
  const leases = [await lease(), await lease(), await lease(), await lease(), await lease()];
  const ends = await Promise.allSettled([
    send('wait', { ...leases[0], waits: [nap('a', 0), nap('b', 0)] } as never),
    send('snooze', { ...leases[1], delay_ms: -1 } as never),
    send('fail', { ...leases[2], error, class: 'odd' } as never),
    send('fail', { ...leases[3], error } as never),
    send('escalate', { ...leases[4], question: 'Which one?' } as never),
  ]);
  expect(ends).toMatchObject([
    { value: [{ name: 'a' }, { name: 'b' }] },
    { reason: { code: 'invalid_request' } },
    { reason: { code: 'invalid_request' } },
    { value: [{ outcome: 'retrying' }] },
    { value: [{ outcome: 'escalated', run_at: null }] },
  ]);
  expect(statements).toBe(3);
});

test('a death that needs a second lock changes nothing, and the others are stored', async () => {
  const jobs = [newJob({ queue: 'child' })];
  await callSql(db.sql, 'spawn', { ...(await lease()), owner, name: 'all', jobs });
  const child = await claim('child');
  const requests = [await lease(), child, await lease()].map((one) => ({
    ...one,
    routine: 'fail',
    error,
    class: 'permanent',
  }));
  const locker = await db.pool.connect();
  onTestFinished(() => locker.release(true));
  await locker.query('begin; select from leasehold.children for update');
  const send = async () => (await sendBatch(...requests)).map(({ outcome }) => outcome);

  expect(await send()).toEqual(['dead', 'locked', 'dead']);
  expect(await eventTypes(db.pool, child.job_id)).not.toContain('failed');
  await locker.query('commit');
  expect(await send()).toEqual(['dead', 'dead', 'dead']);
});

test('each error of a batch gets its own fingerprint, and each queue its hint of due jobs', async () => {
  const failures = [['Down.'], ['Down.'], ['Down.', 'call'], ['Slow.', 'call'], ['Down.']];
  const [requests, expected] = [[] as { job_id: string }[], [] as object[]];
  for (const [at, [message, step]] of failures.entries()) {
    const failure = { routine: 'fail', error: { message }, step, min_delay_ms: 600_000 };
    const alone = await lease();
    await sendBatch({ ...alone, ...failure });
    expected.push(await readEvents(alone.job_id));
    const queue = at < 3 ? 'first' : 'second';
    for (const _ of [1, 2]) await addJob(db.sql, { queue });
    requests.push({ ...(await claim(queue)), ...failure });
  }
  const rows = await sendBatch(...requests);
  expect(rows.map(({ more_due }) => more_due)).toEqual([true, null, null, true, null]);
  expect(await Promise.all(requests.map(({ job_id }) => readEvents(job_id)))).toEqual(expected);
});

test('rejects an unknown routine, and a batch of 0 or 51', async () => {
  const request = { ...(await lease()), routine: 'release' };
  await expect(sendBatch({ ...request, routine: 'complete' })).rejects.toThrow('routine');
  await expect(sendBatch()).rejects.toThrow('1 to 50');
  await expect(sendBatch(...Array.from({ length: 51 }, () => request))).rejects.toThrow('1 to 50');
});
