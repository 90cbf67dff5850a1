/** The `mapError` hook of middleware, and the error that `onDead` gets. */
import { setTimeout } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { defineJob, PermanentError, RetryAfter } from '../../../functions/package/index.ts';
import type { Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import type { Script } from '../../support/flow-app.ts';

const db = await useDatabase();

const down = () => Promise.reject(new TypeError('Down.', { cause: new Error('Reset.') }));
const declined = () => new PermanentError('Declined.', { code: 'declined' });
let count = 0;

async function run(script: Script, use: Middleware[], maxAttempts = 5) {
  const deaths: Error[] = [];
  const job = defineJob({
    type: `mapped.${(count += 1)}`,
    maxAttempts,
    run: (_job, ctx) => script(ctx),
    onDead: (_job, error) => void deaths.push(error),
  });
  const logger = new RecordingLog();
  const jobs = leasehold({ database: db.pool, logger, jobs: [job], use, suspendGrace: '0 s' });
  const { id } = await jobs.enqueue(job);
  await jobs.runDue();
  return { id, job, stored: await jobs.get(id), deaths, log: JSON.stringify(logger.lines) };
}

test.for<[string, Script, string?]>([
  ['a handler', down],
  ['a handler beside a wait', (ctx) => Promise.all([ctx.sleep('a', '1 day'), down()])],
  ['a step', (ctx) => ctx.step('charge', down), 'charge'],
  ['the body of a loop', (ctx) => ctx.loop('pages', 0, down)],
])('mapError sets the time of the retry for %s', async ([, script, step]) => {
  const seen: unknown[] = [];
  const slow: Middleware = {
    mapError: (error, where) => {
      seen.push([String(error), where.job.id, where.step]);
      return setTimeout(20, new RetryAfter('300 s'));
    },
  };
  const { id, stored } = await run(script, [{ mapError: declined }, slow]);
  expect(seen).toEqual([['TypeError: Down.', id, step]]);
  expect(stored?.state).toBe('retrying');
  const due = `select from leasehold.job_state where job_id = $1 and run_at - clock_timestamp() between '280 s' and '400 s'`;
  expect((await db.pool.query(due, [id])).rowCount).toBe(1);
});

test.for([declined, () => Promise.reject(declined())])(
  "a hook's PermanentError reaches the catch of a step, returned or thrown",
  async (mapError) => {
    const use = [{ mapError }];
    const { job, stored } = await run((ctx) => ctx.step('a', down).catch(String), use);
    expect(stored?.result).toBe('PermanentError: Declined.');
    expect((await runOnce(job, undefined, { use })).result).toBe(stored?.result);
  },
);

test(
  'mapError sees an error once, its own bug hides nothing, and onDead gets an Error',
  { tags: 'slow' },
  async () => {
    let calls = 0;
    const mapError = () => Promise.reject(new Error(`Bug ${(calls += 1)}.`));
    const { deaths, log } = await run((ctx) => ctx.step('a', down), [{ mapError }], 1);
    expect(calls).toBe(1);
    expect(log).toContain('middleware_failed');
    expect(deaths[0]).toBeInstanceOf(Error);
    expect([deaths[0], deaths[0]?.cause].map(String)).toEqual([
      'TypeError: Down.',
      'Error: Reset.',
    ]);
    expect(deaths[0]?.stack).toContain('map-error.test.ts');
  },
);

test('a run hook cannot replace the stored error of a step, and is pointed to mapError', async () => {
  const late: Middleware = {
    run: (_job, _ctx, next) => next().catch(() => Promise.reject(declined())),
  };
  const { stored, log } = await run((ctx) => ctx.step('a', down), [late]);
  expect(stored?.state).toBe('retrying');
  expect(log).toContain('use mapError');
});
