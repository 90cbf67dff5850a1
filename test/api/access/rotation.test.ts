import { describe, expect, test } from 'vitest';

import { webIds } from '../../../shared/lib/web-ports.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { useApp } from '../../support/app.ts';
import { addJob } from '../support/pull.ts';
import type { PulledJob } from '../support/pull.ts';

const app = await useApp();

async function addJobs(queue: string, count: number): Promise<void> {
  for (let left = count; left > 0; left -= 1000) {
    const jobs = Array.from({ length: Math.min(1000, left) }, () => ({
      queue,
      type: 'task',
      payload: null,
    }));
    await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
  }
}

async function claim(body: unknown, random?: () => number): Promise<PulledJob[]> {
  const deps = random === undefined ? app.deps() : app.deps({ random: { next: random } });
  const answer = await app.callApp({ deps }, await app.request('POST', '/v1/claims', { body }));
  return answer.body['jobs'] as PulledJob[];
}

describe('S1.15 S3.6 taking jobs from several queues', () => {
  test(
    'a queue with a higher weight comes first more often, but not always',
    { tags: 'slow' },
    async () => {
      await addJobs('light', 40);
      await addJobs('heavy', 40);
      const queues = ['light', { name: 'heavy', weight: 4 }];
      const random = seededRandom(1);
      const taken: PulledJob[] = [];
      while (taken.length < 40) taken.push(...(await claim({ queues }, random)));
      const light = taken.filter(({ queue }) => queue === 'light');
      expect(light.length).toBeGreaterThan(2);
      expect(light.length).toBeLessThan(14);
    },
  );

  test('tries the next queue when one is empty', async () => {
    const id = await addJob(app, 'has one');
    for (let at = 0; at < 5; at += 1) {
      const jobs = await claim({
        queues: ['empty 1', { name: 'empty 2', weight: 100 }, 'has one'],
      });
      expect(jobs.map((job) => job.id)).toEqual(at === 0 ? [id] : []);
    }
  });

  test('a batch comes from one queue', async () => {
    await addJobs('left', 3);
    await addJobs('right', 3);
    const jobs = await claim({ queues: ['left', 'right'], limit: 10 });
    expect(new Set(jobs.map(({ queue }) => queue)).size).toBe(1);
    expect(jobs).toHaveLength(3);
  });

  test('a repeat with the same claim id returns the same lease, not a job of another queue', async () => {
    const first = await addJob(app, 'second queue');
    const ask = { queues: ['first queue', 'second queue'], claim_id: webIds.uuidv7() };
    expect(await claim(ask)).toMatchObject([{ id: first, fencing_token: '1' }]);
    // A later job in the other queue is not returned for this claim.
    await addJob(app, 'first queue');
    for (let at = 0; at < 6; at += 1) {
      expect(await claim(ask)).toMatchObject([{ id: first, fencing_token: '1' }]);
    }
  });
});

describe('S1.15 S3.6 the shares of two queues, over many claims', { tags: 'release' }, () => {
  test.each([
    [1, 1],
    [3, 1],
  ])('a very long queue leaves the other its share, weights %i : %i', async (flooded, other) => {
    const [x, y] = [`flood ${flooded}`, `share ${flooded}`];
    const claims = 600;
    await addJobs(x, 5000);
    await addJobs(y, claims);
    const random = seededRandom(flooded);
    const queues = [
      { name: x, weight: flooded },
      { name: y, weight: other },
    ];
    let ofOther = 0;
    for (let at = 0; at < claims; at += 1) {
      const [job] = await claim({ queues }, random);
      if (job?.queue === y) ofOther += 1;
    }
    const share = other / (flooded + other);
    expect(Math.abs(ofOther / claims / share - 1)).toBeLessThan(0.1);
  });
});
