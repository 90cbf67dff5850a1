/** The recipe "Let batches fill up" of docs/guides/batches.md, as the page prints it. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { readSample } from '../../hosts/support/sample-app.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

type Index = (id: string) => Promise<unknown>;

const db = await useDatabase({ clock: 'shared' });

test.for([
  ['indexSoon', [20, 20, 20, 20]],
  ['indexNow', Array(80).fill(1)],
] as const)('with %s, 80 changes in 20 seconds', async ([name, expected]) => {
  const app = await loadSamples();
  for (let change = 0; change < 80; change += 1) {
    await app[name](String(change));
    await app.jobs.runDue();
    await app.goTo((change + 1) * 250);
  }
  await app.jobs.runDue();
  expect(app.sizes).toEqual(expected);
});

test("a full batch doesn't leave early", async () => {
  const { goTo, indexSoon, jobs, sizes } = await loadSamples();
  for (let change = 0; change < 20; change += 1) await indexSoon(String(change));
  await goTo(9000);
  await jobs.runDue();
  expect(sizes).toEqual([]);
  await goTo(10_000);
  await jobs.runDue();
  expect(sizes).toEqual([20]);
});

/** Also moves the clock to just after the start of a window. */
async function loadSamples() {
  const start = Math.ceil(Date.now() / 10_000) * 10_000 + 50;
  // A paused clock still creeps, so relative steps would add up to an error.
  const goTo = (ms: number) => advanceClock(db.pool, start + ms - Date.now());
  await goTo(0);
  const sizes: number[] = [];
  const updateIndex = async (ids: string[]) => (sizes.push(ids.length), { missing: [] });
  const options = { database: db.pool, logger: new RecordingLog() };
  const names = { defineJob, leasehold, options, updateIndex, z };
  const code = ['runBatch:', 'indexSoon']
    .map((part) => stripTypeScriptTypes(readSample('guides/batches.md', part)))
    .join('\n');
  const load = runInThisContext(`({ ${Object.keys(names).join()} }) => {
    ${code.replaceAll(/^export /gm, '')}
    const jobs = leasehold({ ...options, jobs: [indexProduct] });
    return { jobs, indexSoon, indexNow: (id) => jobs.enqueue(indexProduct, { id }) };
  }`) as (given: object) => { jobs: NodeJobs; indexSoon: Index; indexNow: Index };
  return { ...load(names), goTo, sizes };
}
