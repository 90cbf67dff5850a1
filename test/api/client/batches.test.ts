import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { work } from '../../../shared/client/work.ts';
import { addJob, claimJob, readJob } from '../support/pull.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());
const { app } = network;

const calls = (pathEnd: string): number =>
  network.sent.filter(({ path }) => path.endsWith(pathEnd)).length;

/**
 * Adds twelve jobs, and stops the worker during the tenth that it runs. The clock stands still, so all jobs count as short.
 * Returns the payloads in the order in which they ran. That order can vary, because two overlapping claims can return in either
 * order.
 */
async function runTen(queue: string, batchSize = 50): Promise<unknown[]> {
  const ids = [];
  for (let at = 0; at < 12; at += 1) ids.push(await addJob(app, queue, { payload: at }));
  network.sent.length = 0;
  const now = Date.now();
  const client = network.clientWith({ ports: { clock: { now: () => now } } });
  const stop = new AbortController();
  const ended: string[] = [];
  const ran: unknown[] = [];
  await work(
    client,
    queue,
    ({ payload }) => {
      if (ran.push(payload) === 10) stop.abort();
      return payload;
    },
    {
      signal: stop.signal,
      batchSize,
      wait: '0 s',
      onEnd: (_job, { outcome }) => ended.push(outcome),
    },
  );
  expect([ran.length, new Set(ran).size]).toEqual([10, 10]);
  expect(ended.filter((outcome) => outcome !== 'released')).toEqual(
    Array.from({ length: 10 }, () => 'succeeded'),
  );
  expect(await Promise.all(ids.map((id) => readJob(app, id)))).toMatchObject(
    ids.map((_, result) =>
      ran.includes(result) ? { attempt: 1, result } : { state: 'queued', attempt: 0 },
    ),
  );
  return ran;
}

test('work takes short jobs in batches, and gives back the rest when it stops', async () => {
  await runTen('short');
  expect(calls('/leases/complete')).toBeLessThanOrEqual(3);
  // A claim that was on its way may take a released job once more.
  expect(calls('/release')).toBeGreaterThanOrEqual(2);
});

test(
  'a claim that is on its way when work stops leaves no job running',
  { tags: 'slow' },
  async () => {
    const id = await addJob(app, 'slow way');
    const stop = new AbortController();
    let slow: Promise<Response> | undefined;
    const client = network.clientWith({
      fetch: (request) => {
        if (slow !== undefined) return network.fetch(request);
        // An abort does not call back a request that has been sent.
        slow = sleep(400).then(() => network.fetch(new Request(request, { signal: null })));
        stop.abort();
        return slow;
      },
    });
    await work(client, 'slow way', () => 'ran', { signal: stop.signal });
    await slow;
    expect(await readJob(app, id)).toMatchObject({ state: 'queued', attempt: 0 });
  },
);

test('work repeats the report of a batch after a lost answer', { tags: 'slow' }, async () => {
  network.befall('/leases/complete', 'lost');
  await runTen('lost');
  expect(calls('/leases/complete')).toBeGreaterThan(1);
});

test('with batchSize 1, work prefetches no job', { tags: 'slow' }, async () => {
  expect(await runTen('single', 1)).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  expect(['/claims', '/release'].map(calls)).toEqual([10, 0]);
});

test('the report of a batch checks queue, owner and fencing token per job', async () => {
  const held = async (queue: string, actor = 'me') => {
    await addJob(app, queue);
    const { id, fencing_token } = await claimJob(app, queue, {}, { actor });
    return { id, fencing_token, result: 'done' };
  };
  const reports = [
    await held('closed'),
    await held('open'),
    await held('open', 'other'),
    { ...(await held('open')), fencing_token: '9' },
  ];
  const { body } = await app.call('POST', '/v1/leases/complete', {
    body: { reports },
    actor: 'me',
    queues: ['open'],
  });
  expect(body['jobs']).toEqual(
    reports.map(({ id }, at) => ({ id, outcome: at === 1 ? 'succeeded' : 'lease_lost' })),
  );
  const jobs = await Promise.all(reports.map(({ id }) => readJob(app, id)));
  expect(jobs.map((job) => job['result'])).toEqual([null, 'done', null, null]);
});
