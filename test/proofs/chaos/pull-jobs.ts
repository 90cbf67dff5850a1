import { setTimeout as pause } from 'node:timers/promises';
import { createClient } from '../../../shared/client/client.ts';
import { work } from '../../../shared/client/work.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import { LEASE_SECONDS, PULL_QUEUE } from './plan.ts';
import type { EffectReceiver } from './receiver.ts';

/** Share of the jobs during which the pull worker sleeps until its lease has expired. */
const ASLEEP_SHARE = 0.002;

/** Runs a pull worker over HTTP, through any Worker that is alive. When its loop gives up, a new one starts. */
export async function pullJobs(options: {
  readonly url: () => string;
  readonly token: string;
  readonly receiver: EffectReceiver;
  readonly random: SeededRandom;
  readonly signal: AbortSignal;
}): Promise<void> {
  const { url, token, receiver, random, signal } = options;
  const client = createClient({
    url: 'http://leasehold.invalid',
    token,
    fetch: async (request) => {
      const { pathname, search } = new URL(request.url);
      return await fetch(new Request(`${url()}${pathname}${search}`, request));
    },
  });
  while (!signal.aborted) {
    try {
      await work(
        client,
        PULL_QUEUE,
        async (job) => {
          receiver.record(job.id);
          if (random.chance(ASLEEP_SHARE)) await pause((LEASE_SECONDS + 1) * 1000);
        },
        { signal, concurrency: 4, wait: '2 s', progressEvery: '1 s', stopTimeout: '2 s' },
      );
    } catch {
      await pause(500); // all retries failed
    }
  }
}
