/** The share, and each limit of fair scheduling in docs/reference/keys.md. Tenants are letters, and have two places. */
import { afterAll, beforeEach, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { createSimulatedDatabase, openTenants } from './tenants.ts';
import type { Held, Tenants } from './tenants.ts';

const MINUTE = 60_000;

const db = await createSimulatedDatabase();
afterAll(() => db.drop());

let seed = 0;
let tenants: Tenants;
beforeEach(async () => {
  seed += 1;
  tenants = await openTenants(db, seed, { key_concurrency: 2 });
});

/** Runs up to `count` jobs with one worker, and returns their tenants. `-` is a job without a key. */
async function run(count: number): Promise<string> {
  const [job] = count > 0 ? await tenants.claim(1) : [];
  if (job === undefined) return '';
  await callRow(tenants.sql, 'complete', job);
  return `${job.ordering_key ?? '-'}${await run(count - 1)}`;
}

test('tenants get equal shares, whatever their backlogs', async () => {
  await tenants.add('a', 1000);
  await tenants.add('b', 6);
  await tenants.add('c', 3);
  expect(await run(19)).toBe('aabbccaabbcaabbaaaa');
});

test('a burst of delayed jobs takes turns too', async () => {
  await tenants.add('a', 100, { delay_ms: MINUTE });
  await tenants.pass(2 * MINUTE);
  await tenants.add('b', 1);
  expect(await run(4)).toBe('aaba');
});

test('a tenant alone gets no more workers than it has places', async () => {
  await tenants.add('a', 100);
  expect(await tenants.claim(10)).toHaveLength(2);
  expect(await tenants.claim(10, 'idle')).toEqual([]);
});

test('a higher priority skips the turns, and leaves one in five to a job that has aged', async () => {
  await tenants.add('a', 100, { priority: 'high' });
  await tenants.add('b', 1);
  await tenants.pass(5 * MINUTE - 1000);
  expect(await run(6)).toBe('aaaaaa');
  await tenants.pass(1000);
  expect(await run(30)).toMatch(/^a+ba+$/);
});

test('a higher priority passes the backlog of its own tenant, but not the jobs that have a place', async () => {
  await tenants.add('a', 100);
  await tenants.add('a', 1, { priority: 'urgent' });
  const [first, second] = await tenants.claim(3);
  expect([first, second]).toMatchObject([{ priority: 'normal' }, { priority: 'normal' }]);
  await callRow(tenants.sql, 'complete', first as Held);
  expect(await tenants.claim(3)).toMatchObject([{ priority: 'urgent' }]);
});

test('all older jobs without a key go first', async () => {
  await tenants.add(null, 6);
  await tenants.add('a', 1);
  await tenants.add(null, 1);
  expect(await run(8)).toBe('------a-');
});

test.each([
  ['sleeping', `wait($1, $2, $3, '[{"name": "nap", "kind": "sleep", "timeout_ms": ${MINUTE}}]')`],
  ['retrying', `fail($1, $2, $3, '{"code": "busy", "message": "Busy."}', 'transient', ${MINUTE})`],
])('delayed and %s jobs hold up nobody', async (_, call) => {
  await tenants.add('a', 1, { delay_ms: MINUTE });
  await tenants.add('a', 2);
  const [job] = await tenants.claim(1);
  await db.pool.query(`select leasehold.${call}`, [job?.job_id, job?.owner, job?.fencing_token]);
  await tenants.add('b', 3);
  expect(await run(6)).toBe('abbb');
  await tenants.pass(2 * MINUTE);
  expect(await run(6)).toBe('aa');
});
