import { EventEmitter } from 'node:events';
import type { BenchDatabase, BenchServer } from '../bench-database.ts';
import { importPeer } from '../peer-module.ts';
import type { QueueSystem, WorkOptions } from './queue-system.ts';

export const GRAPHILE = 'graphile-worker, unbatched';
const TASK = 'bench';
const FILL_AT_ONCE = 10_000;
/** Extra connections in the pool: the documentation of graphile-worker asks for two more than workers. */
const SPARE_CONNECTIONS = 2;
const COMPLETIONS_MS = 3000;

/** The part of the graphile-worker 0.18 interface that is used here. */
interface GraphileModule {
  run(options: RunOptions): Promise<Runner>;
  makeWorkerUtils(options: {
    readonly connectionString: string;
    readonly logger: unknown;
  }): Promise<Utils>;
  readonly Logger: new (factory: () => () => void) => unknown;
}

interface RunOptions {
  readonly connectionString: string;
  readonly concurrency: number;
  readonly maxPoolSize: number;
  readonly pollInterval: number;
  readonly noHandleSignals: boolean;
  readonly parsedCronItems: readonly never[];
  readonly logger: unknown;
  readonly events: EventEmitter;
  readonly taskList: Readonly<Record<string, () => void>>;
}

interface Runner {
  stop(): Promise<void>;
}

interface Utils {
  migrate(): Promise<void>;
  addJobs(jobs: readonly JobSpec[]): Promise<unknown>;
  release(): Promise<void>;
}

interface JobSpec {
  readonly identifier: string;
  readonly payload: object;
}

interface WorkerEvent {
  readonly worker: object;
}

/** Runs graphile-worker with `run` and `addJobs`, and measures times from its events. */
export async function openGraphile(server: BenchServer): Promise<QueueSystem> {
  const graphile = await importPeer<GraphileModule>('graphile-worker');
  const database = await server.database('graphile');
  const logger = new graphile.Logger(() => () => undefined);
  const utils = await graphile.makeWorkerUtils({ connectionString: database.url, logger });
  await utils.migrate();
  const addJobs = async (count: number): Promise<void> => {
    const job = { identifier: TASK, payload: {} };
    for (let left = count; left > 0; left -= FILL_AT_ONCE) {
      await utils.addJobs(Array<JobSpec>(Math.min(left, FILL_AT_ONCE)).fill(job));
    }
  };
  return {
    name: GRAPHILE,
    database,
    fill: addJobs,
    pending: async () => {
      const { rows } = await database.pool.query<{ count: number }>(
        `select count(*)::int from graphile_worker.jobs
         where locked_at is null and run_at <= now()`,
      );
      return rows[0]?.count ?? 0;
    },
    work: async ({ clients, signal, onJob }) => {
      const runner = await graphile.run({
        connectionString: database.url,
        concurrency: clients,
        maxPoolSize: clients + SPARE_CONNECTIONS,
        pollInterval: 5,
        noHandleSignals: true,
        parsedCronItems: [],
        logger,
        events: listen(onJob),
        taskList: { [TASK]: () => undefined },
      });
      await untilAborted(signal);
      await runner.stop();
    },
    enqueue: addJobs,
    finish: async (count) => {
      await database.pool.query(
        'delete from graphile_worker._private_jobs where id in (select id from graphile_worker._private_jobs limit $1)',
        [count],
      );
    },
    settle: () => database.settle(),
    close: async () => {
      await untilCompleted(database);
      await utils.release();
      await database.drop();
    },
  };
}

/** Waits for the last completions, because stopping does not. Otherwise they would fail on the dropped database. */
async function untilCompleted(database: BenchDatabase): Promise<void> {
  const deadline = performance.now() + COMPLETIONS_MS;
  for (;;) {
    const { rows } = await database.pool.query(
      'select from graphile_worker.jobs where locked_at is not null limit 1',
    );
    if (rows.length === 0 || performance.now() > deadline) return;
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

function listen(onJob: WorkOptions['onJob']): EventEmitter {
  const events = new EventEmitter();
  const claimStarts = new Map<object, number>();
  const claimTimes = new Map<object, number>();
  const since = (worker: object): number =>
    performance.now() - (claimStarts.get(worker) ?? Number.NaN);
  events.on('worker:getJob:start', ({ worker }: WorkerEvent) =>
    claimStarts.set(worker, performance.now()),
  );
  events.on('job:start', ({ worker }: WorkerEvent) => claimTimes.set(worker, since(worker)));
  events.on('job:complete', ({ worker }: WorkerEvent) =>
    onJob(claimTimes.get(worker) ?? Number.NaN),
  );
  return events;
}

function untilAborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener('abort', () => resolve(), { once: true });
  });
}
