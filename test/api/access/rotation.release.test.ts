/** The shares of two queues, measured over many claims. */
import { describe, expect, test } from 'vitest';

import { seededRandom } from '../../support/seeded-random.ts';
import { useApp } from '../../support/app.ts';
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
