/** How a pull worker goes from one job to the next. */
import { describe, expect, test } from 'vitest';

import { heartbeat } from '../../../shared/client/leases.ts';
import { work } from '../../../shared/client/work.ts';
import type { PullHandler, WorkOptions } from '../../../shared/client/work.ts';
import { useApp } from '../../support/app.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());

const JOB = { type: 'try', payload: { a: 1 } };

async function addJobs(queue: string, count: number): Promise<void> {
  await network.client.enqueue(Array.from({ length: count }, () => ({ queue, ...JOB })));
  network.sent.length = 0;
}

/** Works until this number of jobs has ended, and returns their outcomes. */
async function workOff(
  queue: string,
  jobs: number,
  handler: PullHandler,
  options: Partial<WorkOptions> = {},
  client = network.client,
): Promise<string[]> {
  const stop = new AbortController();
  const outcomes: string[] = [];
  await work(client, queue, handler, {
    signal: stop.signal,
    // A worker that stops waits for its last claim.
    wait: '0 s',
    ...options,
    onEnd: (_job, { outcome }) => {
      outcomes.push(outcome);
      if (outcomes.length === jobs) stop.abort();
    },
  });
  return outcomes;
}

function verbs(): (string | undefined)[] {
  return network.sent.map(({ path }) => path.split('/').at(-1));
}

const succeeded = (count: number): string[] => Array.from({ length: count }, () => 'succeeded');

describe('a pull worker', () => {
  test('takes each job with the configured lease time', async () => {
    await addJobs('times', 2);
    const seconds: number[] = [];
    const readLease = async ({ id }: { readonly id: string }): Promise<void> => {
      const { lease } = (await network.client.api.getJob({ id })) ?? {};
      const startedAt = Date.parse(lease?.run_deadline_at ?? '') - 15 * 60_000;
      seconds.push(Math.round((Date.parse(lease?.expires_at ?? '') - startedAt) / 1000));
    };
    await workOff('times', 2, readLease, { lease: '17 s' });
    expect(seconds).toEqual([17, 17]);
  });

  test(
    'never runs more jobs than its concurrency, and runs each once',
    { tags: 'slow' },
    async () => {
      await addJobs('bounded', 12);
      const running = new Set<string>();
      const seen: string[] = [];
      let most = 0;
      const allSlotsBusy = Promise.withResolvers<void>();
      const outcomes = await workOff(
        'bounded',
        12,
        async (job, { fencingToken }) => {
          running.add(job.id);
          seen.push(job.id);
          most = Math.max(most, running.size);
          if (running.size === 3) allSlotsBusy.resolve();
          await allSlotsBusy.promise;
          await heartbeat(network.client, { id: job.id, fencing_token: fencingToken }, { step: 1 });
          running.delete(job.id);
        },
        { concurrency: 3 },
      );
      expect(outcomes).toEqual(succeeded(12));
      expect(most).toBe(3);
      expect(new Set(seen).size).toBe(12);
    },
  );

  test('reports a failure in its own call, and then takes the next job', async () => {
    await addJobs('faulty', 3);
    let runs = 0;
    const outcomes = await workOff('faulty', 3, () => {
      runs += 1;
      if (runs === 2) throw new Error('boom');
    });
    expect(outcomes.toSorted()).toEqual(['retrying', 'succeeded', 'succeeded']);
  });

  test('runs each job once when the response to a report is lost', { tags: 'slow' }, async () => {
    await addJobs('shaky', 3);
    network.befall('/complete', 'lost');
    const attempts: number[] = [];
    const outcomes = await workOff('shaky', 3, (job) => attempts.push(job.attempt));
    expect(outcomes).toEqual(succeeded(3));
    expect(attempts).toEqual([1, 1, 1]);
  });

  test('checks a lease with a heartbeat when the answer was slow', async () => {
    await addJobs('slow', 1);
    const clock = new ManualClock(Date.now());
    const slow = network.clientWith({
      ports: { clock },
      fetch: async (request) => {
        const response = await network.fetch(request);
        if (request.url.endsWith('/claims') && verbs().length === 1) clock.jump(10_000);
        return response;
      },
    });
    const outcomes = await workOff('slow', 1, () => 'done', { lease: '30 s' }, slow);
    expect(outcomes).toEqual(succeeded(1));
    expect(verbs().slice(0, 2)).toEqual(['claims', 'heartbeat']);
  });

  test('takes no further job after it was stopped', async () => {
    await addJobs('stopped', 2);
    const stop = new AbortController();
    await work(network.client, 'stopped', () => stop.abort(), { signal: stop.signal });
    const { jobs } = await network.client.api.listJobs({ queue: 'stopped', state: 'queued' });
    expect(jobs).toMatchObject([{ attempt: 0 }]);
  });

  test('releases a job that arrives while it is stopping', async () => {
    await addJobs('stopping', 1);
    const stop = new AbortController();
    const stopping = network.clientWith({
      fetch: (request) => network.fetch(request).finally(() => stop.abort()),
    });
    const runs: string[] = [];
    await work(stopping, 'stopping', (job) => runs.push(job.id), { signal: stop.signal });
    expect(runs).toEqual([]);
    expect(verbs().at(-1)).toBe('release');
    const { jobs } = await network.client.api.listJobs({ queue: 'stopping', state: 'queued' });
    expect(jobs).toMatchObject([{ attempt: 0, lease: null }]);
  });
});
