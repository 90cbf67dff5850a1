/** Named `enqueue` and `publish` in real processes that are killed. `add.test.ts` does the same with lost leases. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { afterAll, expect, test } from 'vitest';

import { breaksInvariant } from '../../support/audit.ts';
import { useDatabase } from '../../support/fixture.ts';
import { useRealDate } from '../../support/clock.ts';

useRealDate();
const db = await useDatabase();
// Without it, each process spends most of its time on stripping types.
const cache = mkdtempSync(`${tmpdir()}/leasehold-kills-`);
afterAll(() => rmSync(cache, { recursive: true }));
const env = { ...process.env, NODE_COMPILE_CACHE: cache };

const WORKER = `${import.meta.dirname}/support/three-mails.ts`;
const TAKE_MAILS = `delete from leasehold.job_state s using leasehold.jobs j
  where j.id = s.job_id and j.type = 'mail' returning j.payload`;

function work(key: number, point: number) {
  const args = [WORKER, db.pgUrl, String(key), String(point)];
  return spawnSync(process.execPath, args, { env, encoding: 'utf8', timeout: 60_000 });
}

test('three mails are three, with SIGKILL before and after each statement of the worker', async () => {
  const kills: unknown[] = [];
  for (let [point, isKilled] = [0, true]; isKilled; point += 1) {
    const first = work(point, point);
    isKilled = first.signal === 'SIGKILL';
    if (isKilled) kills.push(first.stdout.split('\n').at(-1));
    const { status, stderr } = isKilled ? work(point, Infinity) : first;
    breaksInvariant('accepted_is_kept');
    const { rows } = await db.pool.query<{ payload: string }>(TAKE_MAILS);
    const mails = rows.map(({ payload }) => payload).toSorted();
    expect({ point, failure: status !== 0 && stderr, mails }).toEqual({
      point,
      failure: false,
      mails: ['1', '2', '3'],
    });
  }
  for (const when of ['before', 'after'])
    expect(kills.filter((kill) => kill === `${when} add_as_step`)).toHaveLength(3);
}, 600_000);
