/** The systems that a feature is compared with. Each does the least that serves the same purpose. */
import type pg from 'pg';
import { importPeer } from '../support/peer-module.ts';
import type { Peer, PeerRound, Round, Shape } from './feature.ts';
import { countRows } from './jobs.ts';
import { openPool } from './stage.ts';

/** The part of the pg-boss 12 interface that is used here. */
export interface Boss {
  on(event: 'error' | 'warning', listener: () => void): void;
  start(): Promise<unknown>;
  stop(options: { graceful: boolean }): Promise<void>;
  createQueue(name: string, options?: object): Promise<void>;
  send(name: string, data: object): Promise<unknown>;
  insert(name: string, jobs: readonly object[]): Promise<unknown>;
  work(name: string, options: object, run: (jobs: BossJob[]) => Promise<void>): Promise<unknown>;
  offWork(name: string): Promise<void>;
  fetch(name: string): Promise<BossJob[]>;
  complete(name: string, id: string): Promise<unknown>;
}

export interface BossJob {
  readonly id: string;
  readonly retryCount: number;
}

type WithSql = Shape & Pick<Round, 'sql'>;

/** @param begin prepares a round, in which the queue `plain` exists and is empty */
export function pgBoss(
  state: 'created' | 'completed',
  begin: (boss: Boss, round: WithSql) => Promise<PeerRound['work']> | PeerRound['work'],
  jobsPerItem = 1,
): Peer {
  return {
    name: 'pg-boss',
    open: async (database) => {
      const { PgBoss } = await importPeer<{ PgBoss: new (options: object) => Boss }>('pg-boss');
      const boss = new PgBoss({
        connectionString: database.url,
        idleTimeoutMillis: 0,
        supervise: false,
        schedule: false,
      });
      boss.on('error', () => undefined); // a failed query also rejects its promise
      boss.on('warning', () => undefined);
      await boss.start();
      await boss.createQueue('plain');
      const sql = toSql(database.pool);
      return {
        begin: async (shape) => {
          await sql('truncate pgboss.job');
          const work = await begin(boss, { ...shape, sql });
          await sql('analyze pgboss.job');
          const count = countRows(`pgboss.job where state = '${state}'`);
          return { work, count: async () => (await count({ sql })) / jobsPerItem };
        },
        close: () => boss.stop({ graceful: false }),
      };
    },
  };
}

/** Runs pg-boss's workers, with batches of ten, until `n` jobs have succeeded. */
export async function workOff(
  boss: Boss,
  queues: readonly string[],
  n: number,
  options: object = {},
  run?: (job: BossJob) => void,
): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const settings = { batchSize: 10, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
  let left = n;
  const handle = async (jobs: BossJob[]): Promise<void> => {
    for (const job of jobs) run?.(job);
    if ((left -= jobs.length) === 0) resolve();
  };
  await Promise.all(queues.map((queue) => boss.work(queue, { ...settings, ...options }, handle)));
  await promise;
  await Promise.all(queues.map((queue) => boss.offWork(queue)));
}

/** The part of the DBOS 5 interface that is used here. */
interface Dbos {
  registerWorkflow<Input, Output>(
    run: (input: Input) => Promise<Output>,
    options: { name: string },
  ): (input: Input) => Promise<Output>;
  runStep<Output>(run: () => Promise<Output>, options: { name: string }): Promise<Output>;
  sleep(ms: number): Promise<void>;
  setConfig(config: object): void;
  launch(): Promise<void>;
  shutdown(options: { deregister: boolean }): Promise<void>;
}

/** @param run the workflow, which returns how many items it has done */
export function dbos(
  run: (n: number, engine: Dbos, child: (input: number) => Promise<number>) => Promise<number>,
): Peer {
  return {
    name: 'DBOS',
    open: async ({ url }) => {
      const { DBOS } = await importPeer<{ DBOS: Dbos }>('@dbos-inc/dbos-sdk');
      const child = DBOS.registerWorkflow(async (input: number) => input, { name: 'child' });
      const workflow = DBOS.registerWorkflow((n: number) => run(n, DBOS, child), { name: 'flow' });
      DBOS.setConfig({ name: 'bench', systemDatabaseUrl: url, logLevel: 'error' });
      await DBOS.launch();
      return {
        begin: async ({ n }) => ({ work: () => workflow(n) }),
        close: () => DBOS.shutdown({ deregister: true }),
      };
    },
  };
}

/** A job and its history, with the indexes that any queue needs. */
const TABLES = `
  create table jobs (
    id uuid primary key default gen_random_uuid(), number bigserial unique, queue text not null default 'plain',
    state text not null default 'queued', key text, payload jsonb, run_at timestamptz not null default now()
  );
  create index on jobs (queue, state, run_at);
  create unique index on jobs (key) where key is not null;
  create table history (job_id uuid, number bigserial, state text, at timestamptz default now(), primary key (job_id, number))`;

/** The end of a statement whose part `changed` returns jobs. It records their new state. */
export const RECORD = 'insert into history (job_id, state) select id, state from changed';

/**
 * Hand-written statements on two tables.
 *
 * @param work returns how many items it has done
 * @param isFilled whether a round begins with `n` queued jobs
 */
export function plainSql(work: (round: WithSql) => Promise<number>, isFilled = false): Peer {
  return {
    name: 'plain SQL',
    open: async (database) => {
      const pool = openPool(database);
      const sql = toSql(pool);
      await sql(TABLES);
      return {
        begin: async (shape) => {
          await sql('truncate jobs, history restart identity');
          if (isFilled) {
            await sql(
              `with changed as (
                 insert into jobs (payload) select jsonb_build_object('index', i, 'text', $2::text)
                 from generate_series(0, $1 - 1) i returning id, state
               ) ${RECORD}`,
              [shape.n, shape.text],
            );
            await sql('analyze jobs, history');
          }
          return { work: () => work({ ...shape, sql }) };
        },
        close: () => pool.end(),
      };
    },
  };
}

function toSql(pool: pg.Pool): Round['sql'] {
  return async (text, values) => (await pool.query(text, values)).rows as never[];
}
