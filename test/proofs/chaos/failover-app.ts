/**
 * The app that runs through the failovers. It uses only the public API. Each call of a handler is a `Run`, and signs its rows,
 * steps and result with its number. So the database shows whose writes it has accepted, even if two runs had the same lease.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';

import { defineJob, type JobContext, type JobStopped } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';

export const LEASE_MS = 5000;
/** There is no unique key on `entries`, because it would hide a second write. */
export const TABLES = `
  create table orders (job_id uuid primary key, kind text not null);
  create table entries (job_id uuid not null, name text not null, run int not null)`;

/** The entries that a job of each kind has when it has succeeded. */
export const ENTRIES = {
  transfer: ['debit', 'credit'],
  returns: ['debit'],
  steps: ['debit', 'fee', 'credit'],
  loop: ['debit', 'part-0', 'part-1', 'part-2', 'credit'],
  waits: ['debit', 'fee', 'credit'],
  finishes: ['credit'],
  plain: [],
  long: [],
} as const;
export type Kind = keyof typeof ENTRIES;
export const KINDS = Object.keys(ENTRIES) as Kind[];

/** The result of each job: by name, the run that has written each entry or step on which the result builds. */
export type Authors = Record<string, number>;

/** Times are those of `performance.now()`. */
export interface Run {
  readonly id: number;
  readonly app: string;
  readonly jobId: string;
  readonly token: bigint;
  /** The transactions that the handler saw succeed. */
  readonly commits: { readonly name: string; readonly sentAt: number }[];
  /** When the handler last worked without having been told to stop. */
  workedAt: number;
  stopped?: { readonly at: number; readonly why: string };
  /** When a server that never had this claim took over. */
  lostAt?: number;
}

export interface App {
  /** Adds a job together with its order, and returns its id. */
  order(kind: Kind, delayMs?: number): Promise<string>;
  stop(): Promise<void>;
}

interface AppOptions {
  readonly name: string;
  /** Apps with the same queue compete for its jobs. */
  readonly queue: string;
  readonly leaseMs: number;
  readonly url: string;
  readonly runs: Run[];
  readonly random: SeededRandom;
}

export async function startApp({
  name,
  queue,
  leaseMs,
  url,
  runs,
  random,
}: AppOptions): Promise<App> {
  const ignore = (): void => undefined;
  const database = new pg.Pool({ connectionString: url, connectionTimeoutMillis: 20_000 });
  // Only the app can limit the wait for its own queries. The pool above has no such limit, so that Leasehold must bring its own.
  const db = new pg.Pool({
    connectionString: url,
    connectionTimeoutMillis: LEASE_MS,
    query_timeout: leaseMs,
  });
  db.on('error', ignore);
  const definitions = KINDS.map((kind) =>
    defineJob({
      type: `${queue}.${kind}`,
      queue,
      lease: `${leaseMs / 1000} s`,
      maxAttempts: 100,
      run: async (job, ctx) => {
        const token = BigInt(ctx.fencingToken);
        const run: Run = {
          id: runs.length,
          app: name,
          jobId: job.id,
          token,
          commits: [],
          workedAt: 0,
        };
        runs.push(run);
        ctx.signal.addEventListener('abort', () => {
          run.stopped = { at: performance.now(), why: (ctx.signal.reason as JobStopped).why };
        });
        return await createHandlers(ctx, db, run, random)[kind]();
      },
    }),
  );
  const logger = { info: ignore, warn: ignore, error: ignore };
  const jobs = leasehold({
    queues: { [queue]: { backoff: { initial: '1 s', max: '1 s' } } },
    jobs: definitions,
    database,
    logger,
  });
  // With slots to spare, each claim starts its handler at once, so that the runs show all claims.
  const running = await jobs.start({ concurrency: 200, pollInterval: '200 ms' });
  return {
    order: (kind, delayMs = 0) =>
      jobs.transaction(db, async (tx) => {
        const runAt = new Date(Date.now() + delayMs);
        const { id } = await jobs.enqueue(definitions[KINDS.indexOf(kind)]!, undefined, {
          runAt,
          tx,
        });
        await tx.query('insert into orders values ($1, $2)', [id, kind]);
        return id;
      }),
    stop: async () => {
      await running.stop({ timeout: '2 s' });
      // These resolve only when the silent connections are closed.
      void Promise.allSettled([db.end(), database.end()]);
    },
  };
}

function createHandlers(
  ctx: JobContext,
  db: pg.Pool,
  run: Run,
  random: SeededRandom,
): Record<Kind, () => Promise<Authors>> {
  const work = async (ms = 100 + random.below(1500)): Promise<void> => {
    ctx.signal.throwIfAborted();
    await pause(ms, undefined, { signal: ctx.signal }).finally(
      () => (run.workedAt = performance.now()),
    );
  };
  const insert = async (tx: pg.PoolClient, name: string): Promise<Authors> => {
    await tx.query('insert into entries values ($1, $2, $3)', [run.jobId, name, run.id]);
    return { [name]: run.id };
  };
  const record = async (name: string, commit: () => Promise<Authors>): Promise<Authors> => {
    const sentAt = performance.now();
    const authors = await commit();
    if (authors[name] === run.id) run.commits.push({ name, sentAt });
    return authors;
  };
  const book = (name: string, scope: Pick<JobContext, 'transaction'> = ctx) =>
    record(name, () => scope.transaction(name, db, (tx) => insert(tx, name)));
  const credit = (seen: Authors) =>
    record('credit', () =>
      ctx.finish(db, async (tx) => ({ ...seen, ...(await insert(tx, 'credit')) })),
    );
  const step = (name: string, scope: Pick<JobContext, 'step'> = ctx) =>
    scope.step(name, () => work().then((): Authors => ({ [name]: run.id })));
  // The work before the debit lets the claim reach the standby, and the work after it outlasts the failover.
  const debit = async (): Promise<Authors> => {
    await work();
    const seen = await book('debit');
    await work();
    return seen;
  };
  return {
    transfer: async () => await credit(await debit()),
    returns: async () => ({ ...(await debit()), result: run.id }),
    steps: async () => {
      const seen = { ...(await step('quote')), ...(await book('debit')) };
      const [risk, stock] = await Promise.all([step('risk'), step('stock')]);
      return await credit({ ...seen, ...risk, ...stock, ...(await book('fee')) });
    },
    loop: async () =>
      await credit(
        await ctx.loop(
          'parts',
          { part: 0, seen: await book('debit') },
          async ({ part, seen }, iteration) => {
            const next = {
              ...seen,
              ...(await step(`price-${part}`, iteration)),
              ...(await book(`part-${part}`, iteration)),
            };
            await work(random.below(800));
            return part === 2 ? iteration.end(next) : { part: part + 1, seen: next };
          },
        ),
      ),
    waits: async () => {
      const seen = await debit();
      await ctx.sleep('settle', '1 s');
      const fee = await book('fee');
      await ctx.waitFor('objection', { signals: ['objection'], timeout: '1 s' });
      return await credit({ ...seen, ...fee });
    },
    finishes: () => work().then(() => credit({})),
    plain: () => work().then(() => ({ result: run.id })),
    // It writes nothing for longer than a lease, so only a heartbeat can tell it that its claim is lost.
    long: () => work(LEASE_MS * 1.7).then(() => ({ result: run.id })),
  };
}
