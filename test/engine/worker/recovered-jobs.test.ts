/** The rules of one claim are in test/engine/leases/sql/recovered-jobs.test.ts. Here, workers keep them across claims. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { work } from '../../../shared/client/work.ts';
import { createWorker } from '../../../shared/dispatch/work.ts';
import type { RecoveredJobs } from '../../../shared/worker/policy.ts';
import type { Worker } from '../../../shared/worker/worker.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';
import { advanceClock } from '../../support/clock.ts';

/** The names of the handlers that have begun, and what ends each of them. */
let begun: string[] = [];
const ends = new Map<string, () => void>();
const hold = ({ payload }: { readonly payload: unknown }) =>
  new Promise<void>((resolve) => {
    begun.push(String(payload));
    ends.set(String(payload), resolve);
  });

const jobs = ['a', 'b'].map((type) => defineJob({ type, run: hold }));
const { app, client } = await withClient(await useApp({ jobs }));
const { pool } = app.database;

async function add(queue: string, attempts: number, names: readonly string[]): Promise<void> {
  const job = { queue, type: queue, max_attempts: attempts };
  const batch = names.map((payload) => ({ ...job, id: uuidv7(), payload }));
  await pool.query(`select leasehold.enqueue_batch($1, 'test')`, [JSON.stringify(batch)]);
}

/** Adds jobs whose worker has died. Its leases are short, so they end before those of other workers. */
async function addRecovered(queue: string, attempts: number, names: string[]): Promise<void> {
  await add(queue, attempts, names);
  await pool.query(
    `select leasehold.claim_as_app($1, 'dies', gen_random_uuid(), p_limit => 10, p_lease_seconds => 5, p_recovered => 'none')`,
    [queue],
  );
  await advanceClock(pool, '5 s');
}

/** Waits until this many handlers have begun. Returns their names, and forgets them. */
async function next(count: number): Promise<string[]> {
  await expect.poll(() => begun.length, { timeout: 20_000 }).toBeGreaterThanOrEqual(count);
  const names = begun.toSorted();
  begun = [];
  return names;
}

const end = (...names: string[]): void => names.forEach((name) => ends.get(name)?.());

function startWorker(recovered: RecoveredJobs, ...queues: string[]): Worker {
  const worker = createWorker(app.deps({ platform: { recovered } }), { concurrency: 10 });
  for (const queue of queues) worker.wake(queue);
  return worker;
}

describe('a recovered job on its last attempt', () => {
  test('runs beside no recovered job of another queue, and those begin when it has ended', async () => {
    await addRecovered('a', 2, ['last']);
    await addRecovered('b', 3, ['second 1', 'second 2']);
    await add('b', 1, ['fresh']);
    const worker = startWorker({ last: 0, others: 0 }, 'a', 'b');
    expect(await next(2)).toEqual(['fresh', 'last']);
    end('last');
    expect(await next(2)).toEqual(['second 1', 'second 2']);
    end('fresh', 'second 1', 'second 2');
    await worker.idle();
  });

  test(
    'waits while another worker of the process has a recovered job',
    { tags: 'slow' },
    async () => {
      const ofProcess = { last: 0, others: 0 };
      await addRecovered('a', 3, ['second']);
      const first = startWorker(ofProcess, 'a');
      expect(await next(1)).toEqual(['second']);
      await addRecovered('b', 2, ['last']);
      await addRecovered('b', 3, ['also second']);
      const other = startWorker(ofProcess, 'b');
      expect(await next(1)).toEqual(['also second']);
      end('second', 'also second');
      await first.idle();
      other.wake('b');
      expect(await next(1)).toEqual(['last']);
      end('last');
      await other.idle();
      expect(ofProcess).toEqual({ last: 0, others: 0 });
    },
  );

  test('gets its turn, also if the claim of another queue always comes first', async () => {
    await addRecovered('b', 2, ['last']);
    // As while the claim of the other queue is in flight.
    const ofProcess = { last: 1, others: 0 };
    const worker = startWorker(ofProcess, 'b');
    await worker.idle();
    expect(begun).toEqual([]);
    ofProcess.last = 0;
    for (const queue of ['a', 'b']) worker.wake(queue);
    expect(await next(1)).toEqual(['last']);
    end('last');
    await worker.idle();
  });

  test("runs beside no other in the client's work", { tags: 'slow' }, async () => {
    await addRecovered('pulled', 2, ['last 1', 'last 2']);
    const stop = new AbortController();
    const working = work(client, 'pulled', hold, { concurrency: 10, signal: stop.signal });
    const [first = ''] = await next(1);
    await add('pulled', 1, ['fresh']);
    expect(await next(1)).toEqual(['fresh']);
    end(first, 'fresh');
    end(...(await next(1)));
    stop.abort();
    await working;
  });
});
