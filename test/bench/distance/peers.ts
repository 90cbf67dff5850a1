/** The peers through their public APIs, each with the fastest settings that we found within the slots of a row. */
import type { Dbos, Graphile, PgBoss } from '../package/systems.ts';
import { importPeer } from '../support/peer-module.ts';
import {
  getKey,
  hasGlobalLimit,
  pick,
  SLOTS,
  typeNames,
  type Handler,
  type Payload,
  type Row,
  type System,
} from './rows.ts';

export const OPEN_PEER = {
  graphile: openGraphile,
  'pg-boss': openPgBoss,
  bullmq: openBullmq,
  dbos: openDbos,
  openworkflow: openOpenWorkflow,
};

const connectionString = process.env['DATABASE_URL'];
const POOL_SIZE = SLOTS + 2;
/** As in graphile-worker's own benchmark. */
const PREFETCH = 500;
const QUEUE = 'bench';

/** A named queue runs its jobs in order. It gets no batches, because the next fetch would come before the completion. */
async function openGraphile(row: Row, handler: Handler): Promise<System> {
  const { Logger, makeWorkerUtils, run } = await importPeer<Graphile>('graphile-worker');
  const types = typeNames(row);
  const isOrdered = row.keys !== undefined;
  const shared = { connectionString, logger: new Logger(() => () => undefined) };
  const batches = {
    localQueue: { size: PREFETCH },
    completeJobBatchDelay: 0,
    failJobBatchDelay: 0,
  };
  return {
    fill: async (payloads) => {
      const { migrate, addJobs } = await makeWorkerUtils(shared);
      await migrate();
      await addJobs(
        payloads.map((payload) => ({
          identifier: pick(types, payload),
          payload,
          ...(isOrdered && { queueName: getKey(row, payload) }),
        })),
      );
    },
    start: () =>
      run({
        ...shared,
        concurrency: SLOTS,
        maxPoolSize: POOL_SIZE,
        parsedCronItems: [],
        taskList: Object.fromEntries(
          types.map((type) => [type, (payload: Payload) => handler(payload)]),
        ),
        ...(isOrdered ? { pollInterval: 10 } : { preset: { worker: batches } }),
      }),
  };
}

/** Each slot fetches a batch, and runs it job by job. All types share a queue, since pg-boss has no limit across queues. */
async function openPgBoss(row: Row, handler: Handler): Promise<System> {
  const { PgBoss } = await importPeer<PgBoss>('pg-boss');
  const isOrdered = row.keys !== undefined;
  const boss = new PgBoss({ connectionString, max: POOL_SIZE, supervise: false, schedule: false });
  await boss.start();
  return {
    fill: async (payloads) => {
      await boss.createQueue(QUEUE, isOrdered ? { policy: 'key_strict_fifo' } : {});
      await boss.insert(
        QUEUE,
        payloads.map((data) => ({ data, ...(isOrdered && { singletonKey: getKey(row, data) }) })),
      );
    },
    start: async () => {
      const options = {
        localConcurrency: row.slots,
        batchSize: isOrdered ? 1 : PREFETCH / SLOTS,
        burstWhenBatchFull: true,
        pollingIntervalSeconds: 0.5, // the least that it allows
      };
      const worker: unknown = await boss.work(QUEUE, options, async (jobs) => {
        for (const { data } of jobs) await handler(data);
        // Otherwise a batch of one is followed by a whole polling interval.
        if (isOrdered) boss.notifyWorker(worker);
      });
    },
  };
}

interface Connected {
  waitUntilReady(): Promise<unknown>;
}

/** The part of BullMQ 6 that is used here. */
export interface Bullmq {
  readonly createPostgresBackend: unknown;
  setDefaultBackendFactory(factory: unknown): void;
  readonly Queue: new (
    name: string,
    options: object,
  ) => Connected & {
    setGlobalConcurrency(limit: number): Promise<unknown>;
    addBulk(jobs: readonly object[]): Promise<unknown>;
    add(
      name: string,
      data: Payload,
    ): Promise<{ waitUntilFinished(events: unknown): Promise<unknown> }>;
  };
  readonly QueueEvents: new (name: string, options: object) => Connected;
  readonly Worker: new (name: string, run: unknown, options: object) => Connected;
}

/** Ordering keys are in its paid edition, so a queue with a global concurrency of 1 stands in for a key. */
async function openBullmq(row: Row, handler: Handler): Promise<System> {
  const bullmq = await importPeer<Bullmq>('bullmq');
  bullmq.setDefaultBackendFactory(bullmq.createPostgresBackend);
  const types = typeNames(row);
  const connection = { connectionString, max: POOL_SIZE };
  const queue = new bullmq.Queue(QUEUE, { connection: { ...connection, migrate: true } });
  await queue.waitUntilReady();
  let events: Connected | undefined;
  return {
    fill: async (payloads) => {
      if (hasGlobalLimit(row)) await queue.setGlobalConcurrency(row.slots);
      await queue.addBulk(payloads.map((data) => ({ name: pick(types, data), data })));
    },
    start: async () => {
      if (row.name === 'result') events = new bullmq.QueueEvents(QUEUE, { connection });
      await events?.waitUntilReady();
      const run = ({ data }: { data: Payload }) => handler(data);
      await new bullmq.Worker(QUEUE, run, { connection, concurrency: row.slots }).waitUntilReady();
    },
    add: async (payload) => {
      const job = await queue.add(pick(types, payload), payload);
      return () => job.waitUntilFinished(events);
    },
  };
}

/** Only a backlog goes through a queue. Other workflows and their children start directly, which is faster. */
async function openDbos(row: Row, handler: Handler): Promise<System> {
  const { DBOS } = await importPeer<Dbos>('@dbos-inc/dbos-sdk');
  const child = DBOS.registerWorkflow(() => Promise.resolve(1), { name: 'child' });
  const workflow = DBOS.registerWorkflow(
    (payload: Payload) =>
      handler(payload, { step: (name, run) => DBOS.runStep(run, { name }), call: () => child() }),
    { name: 'bench' },
  );
  const config = {
    name: 'bench',
    systemDatabaseUrl: connectionString,
    systemDatabasePoolSize: POOL_SIZE,
    logLevel: 'error',
  };
  return {
    fill: async (payloads) => {
      DBOS.setConfig({ ...config, listenQueues: [] });
      await DBOS.launch();
      if (payloads.length === 0) return;
      const limit = hasGlobalLimit(row) ? 'globalConcurrency' : 'workerConcurrency';
      await DBOS.registerQueue(QUEUE, { [limit]: row.slots, minPollingIntervalMs: 5 });
      for (const payload of payloads)
        await DBOS.startWorkflow(workflow, { queueName: QUEUE })(payload);
    },
    start: () => {
      DBOS.setConfig(config);
      return DBOS.launch();
    },
    add: async (payload) => {
      const handle = await DBOS.startWorkflow(workflow)(payload);
      return () => handle.getResult({ pollingIntervalMs: 5 });
    },
  };
}

/** The part of OpenWorkflow 0.10 that is used here. */
interface OpenWorkflow {
  readonly OpenWorkflow: new (options: object) => {
    newWorker(options: object): { tick(): Promise<number> };
    defineWorkflow(
      spec: object,
      run: (context: { input: Payload; step: OpenWorkflowSteps }) => unknown,
    ): {
      readonly workflow: { readonly spec: object };
      run(input: Payload): Promise<{ result(): Promise<unknown> }>;
    };
  };
}

interface OpenWorkflowSteps {
  run(config: object, run: () => unknown): Promise<unknown>;
  runWorkflow(spec: object): Promise<unknown>;
}

interface OpenWorkflowPostgres {
  readonly BackendPostgres: { connect(url: string | undefined): Promise<unknown> };
}

/** Its own loop backs off for 50 ms to 1 s, and has no setting for that. So this one calls `tick` more often. */
async function openOpenWorkflow(row: Row, handler: Handler): Promise<System> {
  const { OpenWorkflow } = await importPeer<OpenWorkflow>('openworkflow');
  const { BackendPostgres } = await importPeer<OpenWorkflowPostgres>('openworkflow/postgres');
  const client = new OpenWorkflow({ backend: await BackendPostgres.connect(connectionString) });
  const child = client.defineWorkflow({ name: 'child' }, () => 1);
  const workflow = client.defineWorkflow({ name: 'bench' }, ({ input, step }) =>
    handler(input, {
      step: (name, run) => step.run({ name }, run),
      call: () => step.runWorkflow(child.workflow.spec),
    }),
  );
  return {
    fill: (payloads) => Promise.all(payloads.map((payload) => workflow.run(payload))),
    start: () => {
      // Each free slot polls by itself, and would take connections from a lone workflow.
      const worker = client.newWorker({ concurrency: row.backlog === undefined ? 1 : row.slots });
      const tick = (): Promise<unknown> =>
        worker.tick().then(() => setTimeout(() => void tick(), 5));
      return tick();
    },
    add: async (payload) => {
      const handle = await workflow.run(payload);
      return () => handle.result();
    },
  };
}
