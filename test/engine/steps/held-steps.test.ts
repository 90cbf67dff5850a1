/** A process keeps the results of a long workflow, and loads only what is new. */
// @module-tag slow
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { LoadedRow } from '../../../shared/leases/store.ts';
import { HELD_MS, HeldSteps } from '../../../shared/steps/held-steps.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

const STEPS = 25;

/** Starts a job that runs its steps, and then waits for three signals. */
async function startJob() {
  const pool = new pg.Pool({ connectionString: db.pgUrl });
  onTestFinished(() => pool.end());
  /** How many rows each load has returned. */
  const loads: number[] = [];
  pool.on('connect', (client) => {
    const query = client.query.bind(client) as (config: object) => Promise<pg.QueryResult>;
    client.query = (async (config: { text?: string }) => {
      const result = await query(config);
      if (config.text?.includes('load_steps')) loads.push(result.rows.length);
      return result;
    }) as never;
  });
  let runs = 0;
  const job = defineJob({
    type: 'long',
    run: async (_, ctx) => {
      let sum = 0;
      for (let n = 0; n < STEPS; n += 1) sum += await ctx.step(`step-${n}`, () => (runs += 1) && 1);
      for (const name of ['a', 'b', 'c']) await ctx.waitFor(name, { timeout: '1 h' });
      return sum;
    },
  });
  const jobs = leasehold({ jobs: [job], database: pool, ...NO_GRACE, logger: new RecordingLog() });
  const added = await jobs.enqueue(job);
  await jobs.runDue();
  const resume = async (name: string) => {
    await jobs.sendSignal(added.id, name);
    await jobs.runDue();
  };
  return { loads, resume, finish: async () => ({ sum: await jobs.result(added), runs }) };
}

test('a replay in the same process loads only the new rows', async () => {
  const { loads, resume, finish } = await startJob();
  for (const name of ['a', 'b', 'c']) await resume(name);
  expect(await finish()).toEqual({ sum: STEPS, runs: STEPS });
  expect(loads.slice(1).map((rows) => rows <= 2)).toEqual([true, true]);
});

test.for([
  { change: `update leasehold.steps set result = '101'`, sum: STEPS + 100, runs: STEPS },
  { change: `delete from leasehold.steps`, sum: STEPS, runs: STEPS + 1 },
])(
  'a replay sees a result as it is after "$change"',
  async ({ change, sum, runs }) => {
    const { resume, finish } = await startJob();
    await resume('a');
    await db.pool.query(`${change} where name = 'step-${STEPS - 1}'`);
    for (const name of ['b', 'c']) await resume(name);
    expect(await finish()).toEqual({ sum, runs });
  },
  20_000,
);

test('the results are forgotten within minutes', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const rows = Array.from({ length: STEPS }, (_, n) => ({ name: `${n}`, position: n, stamp: 1 }));
  const load = vi.fn<(held?: object) => Promise<LoadedRow[]>>().mockResolvedValue(rows as never);
  const held = new HeldSteps();
  for (const ms of [HELD_MS - 1, HELD_MS, 0]) {
    await held.load('job', load);
    vi.advanceTimersByTime(ms);
  }
  expect(load.mock.calls).toEqual([[undefined], [{ held: 24, held_stamp: STEPS }], [undefined]]);
});
