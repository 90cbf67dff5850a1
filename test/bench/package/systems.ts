/** Each system through its public API, as an app would use it. The database is the one in `DATABASE_URL`. */
import type * as Leasehold from '../../../functions/package/index.ts';
import type * as LeaseholdNode from '../../../functions/package/node.ts';
import { importPeer } from '../support/peer-module.ts';
import { STEPS, type Load, type SystemName } from './loads.ts';

export interface Payload {
  readonly index: number;
  /** When the call that adds the job began, in ms of the machine's monotonic clock. */
  readonly addedAt?: number;
}

export interface System {
  /** Creates the system's tables, and adds these jobs in the fastest way. */
  fill(payloads: readonly Payload[]): Promise<void>;
  /** Starts to run jobs in this process. */
  start(): Promise<void>;
  /** Adds one job. */
  add(payload: Payload): Promise<unknown>;
}

export interface SystemOptions {
  readonly load: Load;
  readonly run: (payload: Payload) => Promise<void>;
  /** Where the worker process listens, if it can be woken over HTTP. */
  readonly port: number;
}

/** Each function only loads the system's code. It opens no connection. */
export const OPEN: Readonly<Record<SystemName, (options: SystemOptions) => Promise<System>>> = {
  leasehold: (options) => openLeasehold(options, false),
  'leasehold-wake-url': (options) => openLeasehold(options, true),
  graphile: (options) => openGraphile(options, {}),
  // The settings of graphile-worker's own benchmark.
  'graphile-batched': (options) =>
    openGraphile(options, {
      localQueue: { size: 500 },
      completeJobBatchDelay: 0,
      failJobBatchDelay: 0,
    }),
  'pg-boss': openPgBoss,
  dbos: openDbos,
};

const connectionString = process.env['DATABASE_URL'];
const MAX_ENQUEUE_ALL = 1000;

async function openLeasehold(
  { load, run, port }: SystemOptions,
  hasWakeUrl: boolean,
): Promise<System> {
  const { defineJob, unchecked } = await importPeer<typeof Leasehold>('leasehold');
  const { leasehold } = await importPeer<typeof LeaseholdNode>('leasehold/node');
  const definitions = typeNames(load).map((type) =>
    defineJob({
      type,
      schema: unchecked<Payload>(),
      run:
        load.kind === 'steps'
          ? async ({ payload }, { step }) => {
              for (let n = 0; n < STEPS; n += 1) await step(`step-${n}`, () => n);
              await run(payload);
            }
          : ({ payload }) => run(payload),
    }),
  );
  const wake = hasWakeUrl ? { wakeUrl: `http://127.0.0.1:${port}/leasehold` } : {};
  const jobs = leasehold({ jobs: definitions, ...wake });
  return {
    // `leasehold migrate` has created the tables.
    fill: async (payloads) => {
      const all = payloads.map((payload) => pick(definitions, payload).job(payload));
      while (all.length > 0) await jobs.enqueue(all.splice(0, MAX_ENQUEUE_ALL));
    },
    start: async () => {
      if (hasWakeUrl) await serve(port, jobs.fetch);
      await jobs.start({ concurrency: load.concurrency });
    },
    add: (payload) => jobs.enqueue(pick(definitions, payload), payload),
  };
}

async function serve(port: number, fetch: (request: Request) => Promise<Response>): Promise<void> {
  const { createServer } = await import('node:http');
  const { buffer } = await import('node:stream/consumers');
  const server = createServer((incoming, outgoing) => {
    void buffer(incoming).then(async (body) => {
      const response = await fetch(
        new Request(`http://127.0.0.1:${port}${incoming.url}`, {
          method: incoming.method ?? 'GET',
          headers: incoming.headers as Record<string, string>,
          body: body.length > 0 ? body : null,
        }),
      );
      outgoing.writeHead(response.status, Object.fromEntries(response.headers));
      outgoing.end(await response.bytes());
    });
  });
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
}

/** The part of graphile-worker 0.18 that is used here. */
export interface Graphile {
  run(options: object): Promise<unknown>;
  makeWorkerUtils(options: object): Promise<{
    migrate(): Promise<void>;
    addJob(identifier: string, payload: Payload): Promise<unknown>;
    addJobs(jobs: readonly { identifier: string; payload: Payload }[]): Promise<unknown>;
  }>;
  readonly Logger: new (factory: () => () => void) => unknown;
}

async function openGraphile({ load, run }: SystemOptions, worker: object): Promise<System> {
  const graphile = await importPeer<Graphile>('graphile-worker');
  const types = typeNames(load);
  // By default it prints a line for each job.
  const shared = { connectionString, logger: new graphile.Logger(() => () => undefined) };
  let utils: ReturnType<Graphile['makeWorkerUtils']> | undefined;
  const getUtils = () => (utils ??= graphile.makeWorkerUtils(shared));
  return {
    fill: async (payloads) => {
      const { migrate, addJobs } = await getUtils();
      await migrate();
      await addJobs(payloads.map((payload) => ({ identifier: pick(types, payload), payload })));
    },
    start: async () => {
      await graphile.run({
        ...shared,
        concurrency: load.concurrency,
        maxPoolSize: load.concurrency + 2, // as its documentation asks
        parsedCronItems: [],
        taskList: Object.fromEntries(types.map((type) => [type, run])),
        preset: { worker },
      });
    },
    add: async (payload) => (await getUtils()).addJob(pick(types, payload), payload),
  };
}

/** The part of pg-boss 12 that is used here. */
export interface PgBoss {
  readonly PgBoss: new (options: object) => {
    start(): Promise<unknown>;
    createQueue(name: string, options: object): Promise<void>;
    insert(name: string, jobs: readonly { data: Payload }[]): Promise<unknown>;
    flow(jobs: readonly object[]): Promise<unknown>;
    resolveFlow(): Promise<void>;
    complete(name: string, id: string, output: null, options: object): Promise<unknown>;
    notifyWorker(id: unknown): void;
    send(name: string, data: Payload): Promise<unknown>;
    work(
      name: string,
      options: object,
      handler: (jobs: readonly { id: string; data: Payload }[]) => Promise<unknown>,
    ): Promise<unknown>;
  };
}

async function openPgBoss({ load, run }: SystemOptions): Promise<System> {
  const { PgBoss } = await importPeer<PgBoss>('pg-boss');
  const types = typeNames(load);
  const notify = load.kind === 'latency';
  // Its maintenance and its cron would only slow it down.
  const boss = new PgBoss({
    connectionString,
    supervise: false,
    schedule: false,
    useListenNotify: notify,
  });
  let started: Promise<unknown> | undefined;
  return {
    fill: async (payloads) => {
      await boss.start();
      for (const type of types) {
        await boss.createQueue(type, { notify });
        const own = payloads.filter((payload) => pick(types, payload) === type);
        if (own.length === 0) continue;
        await boss.insert(
          type,
          own.map((data) => ({ data })),
        );
      }
    },
    start: async () => {
      await boss.start();
      const { concurrency, jobsPerSlot } = load;
      const options = {
        localConcurrency: jobsPerSlot ? concurrency : 1,
        batchSize: jobsPerSlot ?? concurrency,
        burstWhenBatchFull: true,
        pollingIntervalSeconds: 0.5, // the least that it allows
      };
      const runAll = async (jobs: readonly { data: Payload }[]): Promise<void> => {
        if (jobsPerSlot) for (const { data } of jobs) await run(data);
        else await Promise.all(jobs.map(({ data }) => run(data)));
      };
      await Promise.all(types.map((type) => boss.work(type, options, runAll)));
    },
    add: async (payload) => {
      await (started ??= boss.start());
      return boss.send(pick(types, payload), payload);
    },
  };
}

/** The part of DBOS 5 that is used here. */
export interface Dbos {
  readonly DBOS: {
    setConfig(config: object): void;
    launch(): Promise<void>;
    registerWorkflow<Run>(run: Run, config: { name: string }): Run;
    registerQueue(name: string, options: object): Promise<unknown>;
    startWorkflow(
      run: unknown,
      options?: object,
    ): (payload: Payload) => Promise<{ getResult(options: object): Promise<unknown> }>;
    runStep<Result>(run: () => Promise<Result>, config: { name: string }): Promise<Result>;
  };
}

/** A call of a workflow saves it and runs it at once. That is the fastest way in DBOS, because its queues poll. */
async function openDbos({ load, run }: SystemOptions): Promise<System> {
  const { DBOS } = await importPeer<Dbos>('@dbos-inc/dbos-sdk');
  const workflow = DBOS.registerWorkflow(
    async (payload: Payload) => {
      for (let n = 0; n < STEPS; n += 1)
        await DBOS.runStep(() => Promise.resolve(n), { name: `step-${n}` });
      await run(payload);
    },
    { name: 'bench' },
  );
  DBOS.setConfig({
    name: 'bench',
    systemDatabaseUrl: connectionString,
    systemDatabasePoolSize: load.concurrency + 2,
    logLevel: 'error',
  });
  return {
    fill: () => DBOS.launch(),
    start: () => DBOS.launch(),
    add: (payload) => workflow(payload),
  };
}

function typeNames({ types = 1 }: Load): string[] {
  return Array.from({ length: types }, (_, index) => `type-${index}`);
}

/** The types take turns. */
function pick<Type>(types: readonly Type[], { index }: Payload): Type {
  return types[index % types.length] as Type;
}
