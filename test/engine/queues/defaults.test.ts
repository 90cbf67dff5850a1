/** Which queues get the `defaults` of an app, and what wins over them. */
import { expect, test } from 'vitest';

import { defineJob, TransientError } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { rehearse } from '../../../functions/package/testing.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const { pool } = await useDatabase();
const run = () => undefined;
const plain = defineJob({ type: 'plain', run });
const deploy = (jobs: Job[], options: Partial<NodeOptions> = {}) =>
  leasehold({
    name: 'shop',
    database: pool,
    logger: new RecordingLog(),
    jobs,
    ...NO_GRACE,
    ...options,
  });

/** Returns one setting of each queue. */
async function read(setting: string): Promise<unknown> {
  const { rows } = await pool.query<{ queues: unknown }>(
    'select jsonb_object_agg(q.name, to_jsonb(q) -> $1::text) as queues from leasehold.queues q',
    [setting],
  );
  return rows[0]?.queues;
}

test('defaults reach only the own queues, and give way to a definition and to `queues`', async () => {
  const jobs = [
    plain,
    defineJob({ type: 'defined', concurrency: 2, run }),
    defineJob({ type: 'unlimited', run }),
    defineJob({ type: 'pulled' }),
    defineJob({ type: 'foreign', backoff: '1 s' }),
  ];
  const queues = { unlimited: { concurrency: null }, pulled: { delivery: 'pull' } } as const;
  await deploy(jobs, { queues, defaults: { concurrency: 5 }, onAlert: run }).runDue();
  expect(await read('concurrency')).toEqual({
    plain: 5,
    defined: 2,
    unlimited: null,
    pulled: 5,
    foreign: null,
  });
});

test('a definition keeps its fair share and its longer timeout', async () => {
  const fair = defineJob({ type: 'fair', fairShare: () => 'a', timeout: '2 min', run });
  const defaults = { keyMode: 'ordered', keyConcurrency: 3, timeout: '1 min' } as const;
  await deploy([plain, fair], { defaults }).runDue();
  expect(await read('key_mode')).toEqual({ plain: 'ordered', fair: 'fair' });
  expect(await read('key_concurrency')).toEqual({ plain: 3, fair: 3 });
  expect(await read('timeout_seconds')).toEqual({ plain: 60, fair: 120 });
});

test('a deploy removes a default, but a process that only adds jobs does not', async () => {
  const mail = defineJob({ type: 'mail', concurrency: 2 });
  const defaults = { maxCrashes: 1 };
  await deploy([mail.implement(run)], { defaults }).runDue();
  await deploy([mail], { defaults }).runDue();
  expect(await read('max_crashes')).toEqual({ mail: 1 });
  await deploy([mail.implement(run)]).runDue();
  expect(await read('max_crashes')).toEqual({ mail: null });
});

test('a job gets them before any worker has started', async () => {
  await deploy([plain], { defaults: { maxErrors: 3, maxCrashes: 2 } }).enqueue(plain);
  const { rows } = await pool.query('select max_errors, max_crashes from leasehold.job_state');
  expect(rows).toEqual([{ max_errors: 3, max_crashes: 2 }]);
});

test.each([{ maxCrashes: 0 }, { attempts: 3 }, null])('%o is rejected', (defaults) => {
  expect(() => deploy([], { defaults: defaults as never })).toThrow('defaults');
});

test.each([
  [{}, 3],
  [{ maxErrors: 1 }, 2],
])('the engine and the test kit count errors alike, with %o', async (own, attempts) => {
  const defaults = { maxErrors: 2, backoff: '0 s' } as const;
  const job = defineJob({
    type: 'flaky',
    ...own,
    run: (_job, ctx) =>
      ctx.step('call', ({ attempt }) => {
        throw new (attempt === 1 ? TransientError : Error)(`Attempt ${attempt}.`);
      }),
  });
  const app = deploy([job], { defaults });
  const { id } = await app.enqueue(job);
  for (let turn = 0; turn < attempts; turn += 1) await app.runDue();
  const message = `Attempt ${attempts}.`;
  expect(await app.get(id)).toMatchObject({ state: 'dead', error: { message } });
  await expect(rehearse(job, undefined, { defaults })).rejects.toThrow(message);
});
