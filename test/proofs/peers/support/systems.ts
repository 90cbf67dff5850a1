/** BullMQ, pg-boss and Leasehold behind one small interface, so that a scenario runs on each. Options pass through unchanged. */
import { randomUUID } from 'node:crypto';
import { expect } from 'vitest';

import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { importPeer } from '../../../bench/support/peer-module.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

/** The peers are not installed with the project, so the compiler does not know them. */
export type Untyped = any; // oxlint-disable-line typescript/no-explicit-any -- the peers' types are not installed

/** One side of a row of a "Coming from" table. */
export interface Side {
  /** Options of the queue or the definition, of `leasehold({ queues })`, of the worker, and of each job. */
  readonly define?: object;
  readonly settings?: object;
  readonly work?: object | ((name: string) => object);
  readonly add?: object | ((n: number) => object);
  /** The call that the row is about, outside of the handler and inside of it. */
  readonly act?: (queue: Queue, id: string) => unknown;
  readonly handle?: (job: Untyped, context: Untyped, queue: Queue) => unknown;
}

export interface Queue {
  readonly name: string;
  /** BullMQ's `Queue`, the `PgBoss`, or our `jobs`; and our definition. */
  readonly api: Untyped;
  readonly job?: Untyped;
  /** Adds a job with the payload `{ n }`. */
  add(n: number, options?: object): Promise<string>;
  work(): Promise<unknown>;
  /** Resolves when no job waits or runs. */
  idle(): Promise<void>;
  close(): Promise<unknown>;
}

type Run = (n: number, job: Untyped, context: Untyped) => unknown;
export type Open = (side: Side, run: Run) => Promise<Queue>;

const resolve = <Input>(
  options: object | ((input: Input) => object) | undefined,
  input: Input,
): object => (typeof options === 'function' ? options(input) : { ...options });
const untilNone = (count: () => Promise<unknown>) =>
  expect.poll(count, { timeout: 50_000 }).toBe(0);

export function openBullmq(connection: object): Open {
  return async (side, run) => {
    const { Queue, Worker } = await importPeer<Untyped>('bullmq');
    const name = randomUUID();
    const api = new Queue(name, { connection });
    let worker: Untyped;
    return {
      name,
      api,
      add: async (n, options) =>
        (await api.add('job', { n }, { ...resolve(side.add, n), ...options })).id,
      work: async () =>
        (worker = new Worker(
          name,
          async (job: Untyped, token: string) => await run(job.data.n, job, token),
          { connection, ...resolve(side.work, name) },
        )),
      idle: () =>
        untilNone(() =>
          api.getJobCountByTypes('waiting', 'active', 'delayed', 'prioritized', 'waiting-children'),
        ),
      close: () => Promise.all([worker?.close(true), api.close()]),
    };
  };
}

export function openPgBoss(api: Untyped, { pool }: TestDatabase): Open {
  return async (side, run) => {
    const name = randomUUID();
    await api.createQueue(name, side.define);
    const options = { pollingIntervalSeconds: 0.5, ...resolve(side.work, name) };
    return {
      name,
      api,
      add: (n, more) => api.send(name, { n }, { ...resolve(side.add, n), ...more }),
      work: () =>
        api.work(
          name,
          options,
          // pg-boss takes the oldest jobs, but returns them in any order.
          async (jobs: Untyped[], tx: unknown) =>
            await run(
              Math.min(...jobs.map(({ data }) => data.n)),
              'batchSize' in options ? jobs : jobs[0],
              tx,
            ),
        ),
      idle: () =>
        untilNone(
          async () =>
            (
              await pool.query(`select from pgboss.job where name = $1 and state < 'completed'`, [
                name,
              ])
            ).rowCount,
        ),
      close: () => api.offWork(name, { wait: false }),
    };
  };
}

export function openLeasehold({ pool }: TestDatabase): Open {
  return async (side, run) => {
    const name = randomUUID();
    const options = { type: name, schema: unchecked<{ n: number }>(), ...side.define };
    const job: Untyped = Object.hasOwn(options, 'batchSize')
      ? defineJob({
          ...options,
          runBatch: async (jobs) => {
            await run(Number(jobs[0]?.payload.n), jobs, undefined);
          },
        })
      : defineJob({ ...options, run: (one, ctx) => run(one.payload.n, one, ctx) });
    const api: Untyped = leasehold({
      name,
      jobs: [job],
      queues: { [name]: { ...side.settings } },
      database: pool,
      logger: new RecordingLog(),
    });
    let running: Untyped;
    return {
      name,
      api,
      job,
      add: async (n, more) =>
        (await api.enqueue(job, { n }, { ...resolve(side.add, n), ...more })).id,
      work: async () => (running = await api.start(resolve(side.work, name))),
      idle: () =>
        untilNone(
          async () =>
            (
              await pool.query(
                'select from leasehold.job_state where queue = $1 and stop_reason is null',
                [name],
              )
            ).rowCount,
        ),
      close: async () => await running?.stop({ timeout: '100 ms' }),
    };
  };
}
