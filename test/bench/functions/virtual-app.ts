/**
 * The process that runs loads in virtual time. The package's code for the host, Neon's driver and Postgres are real. The host's
 * services are models that take a fixed time and never fail.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { LambdaClient, type InvokeCommand } from '@aws-sdk/client-lambda';
import { defineJob, unchecked } from 'leasehold';
import { leasehold as onLambda, type LambdaExtension, type LambdaJobs } from 'leasehold/lambda';
import { neonOverHttp } from 'leasehold/neon';
import pg from 'pg';

import type { Jobs } from '../../../functions/app/jobs-types.ts';
import type { AlarmStorage } from '../../../shared/dispatch/alarm-timer.ts';
import * as workers from '../../support/cloudflare-workers.ts';
import { serveCommands } from '../support/app-process.ts';
import { SILENT_LOGGER } from '../support/silent-logger.ts';
import { ROUND_TRIP_MS, SEVERAL } from './loads.ts';
import type { Billed, Load, VirtualHost } from './loads.ts';
import { runStatement, type Statement } from './statement.ts';
import { after, cancel, getNow, runUntil, sleep, useVirtualTime } from './virtual-time.ts';

export interface AppOptions {
  readonly host: VirtualHost;
  readonly loads: readonly Load[];
}

/** The counts are per job, and include the wake-ups that follow the last job. */
export interface Simulated extends Billed {
  /** Job + claim + report, divided by the time from one start in a slot to the next. */
  readonly share: number;
  readonly statements: number;
  readonly invocations: number;
}

export type Commands = typeof commands;

type Methods = Record<string, (...args: unknown[]) => Promise<unknown>>;
type List = Parameters<Jobs['enqueue']>[0];
type Add = (list: List) => Promise<unknown>;

/** A call of a Durable Object or of an AWS service, and the least time until an alarm fires. */
const HOP_MS = 1;
/** A Worker's call of itself stays on its machine. */
const SELF_CALL_MS = 0.5;
/** Long enough for the last watchdog to fire. */
const REST_MS = 100_000;
const TIMEOUT_MS = 600_000;
const NEON_URL = 'postgres://app:unused@ep-app.invalid.neon.tech/app';

const { host, loads } = JSON.parse(process.argv[2] ?? '') as AppOptions;
const createCounts = () => ({ statements: 0, invocations: 0, objectRequests: 0, storageWrites: 0 });
let counts = createCounts();
let starts: number[] = [];
/** Another invocation doesn't inherit its caller's async context. */
const outside = AsyncLocalStorage.snapshot();

const countRuns = (type: string): number => (type === 'fails-once' ? 2 : 1);
const define = (type: string, options: object) =>
  defineJob({
    type,
    schema: unchecked<{ index: number; ms: number }>(),
    ...options,
    run: async ({ payload, attempt }) => {
      starts.push(getNow());
      if (payload.ms > 0) await sleep(payload.ms);
      if (attempt < countRuns(type)) throw new Error('Busy.');
    },
  });
const types = [
  define('ten-slots', { concurrency: 10 }),
  define('fails-once', { concurrency: 10, backoff: '1 ms' }),
  define('one-key', { orderingKey: () => 'key' }),
  define('tenants', { fairShare: ({ index }: { index: number }) => `tenant-${index % 2}` }),
];
const print = (...line: unknown[]): void => void process.stderr.write(`${JSON.stringify(line)}\n`);
const warn = (event: string, ...more: unknown[]): void => {
  if (event !== 'job_failed') print(event, ...more);
};
const logger = { ...SILENT_LOGGER, warn, error: print };
const options = { jobs: types, queues: { tenants: { keyConcurrency: 5 } }, logger };

const database = new pg.Client(process.env['DATABASE_URL']);
await database.connect();
// Workers start early only if their user has a session to spare, as it has behind a real pool.
await new pg.Client(process.env['DATABASE_URL']).connect();
new Response(''); // Node loads its fetch classes on first use, and they must get the real timers.
useVirtualTime();
globalThis.fetch = (_, init) => sendStatement(JSON.parse(init?.body as string) as Statement);
const add = await (host === 'lambda' ? deployLambda() : deployWorker());

const commands = { runAll: () => runUntil(runAll()) };
serveCommands(commands);

async function runAll(): Promise<Simulated[]> {
  const results = [];
  // The first job stores the app's declarations, and on Lambda, a few more leave warm containers.
  await runLoad({ name: 'ten-slots', jobs: 20, jobMs: 20, slots: 10 });
  for (const load of loads) results.push(await runLoad(load));
  return results;
}

async function runLoad({ name, jobs, jobMs, slots }: Load): Promise<Simulated> {
  const type = types.find((one) => one.type === name);
  if (type === undefined) throw new Error(`The load ${name} has no job type.`);
  [counts, starts] = [createCounts(), []];
  const deadline = getNow() + TIMEOUT_MS;
  // Lengths vary by a quarter around the mean, because equal jobs would end together and share their wake-ups.
  const getMs = (index: number): number => jobMs * (0.75 + ((7 * index) % 11) / 20);
  await add(Array.from({ length: jobs }, (_, index) => type.job({ index, ms: getMs(index) })));
  const runs = jobs * countRuns(name);
  while (starts.length < runs && getNow() < deadline) await sleep(100);
  await sleep(REST_MS);
  if (starts.length !== runs)
    throw new Error(`${host} ran ${starts.length} handlers for the ${jobs} jobs of ${name}.`);
  // The first job of each slot is left out, because its start is the ramp-up.
  const steady = starts.slice(slots);
  const cycleMs = ((Math.max(...steady) - Math.min(...steady)) * slots) / (steady.length - 1);
  return {
    share: (jobMs + 2 * ROUND_TRIP_MS) / cycleMs,
    statements: counts.statements / jobs,
    invocations: counts.invocations / jobs,
    objectRequests: counts.objectRequests / jobs,
    storageWrites: counts.storageWrites / jobs,
  };
}

function sendStatement(statement: Statement): Promise<Response> {
  counts.statements += 1;
  return new Promise((resolve) => {
    after(ROUND_TRIP_MS / 2, async () => {
      await database.query(
        `select test_clock.advance(greatest(to_timestamp(${getNow() / 1000}) - clock_timestamp(), '0'))`,
      );
      const { status, body } = await runStatement(database, statement);
      after(ROUND_TRIP_MS / 2, () => resolve(new Response(body, { status })));
    });
  });
}

async function deployWorker(): Promise<Add> {
  // Otherwise the package would take this process for a framework's dev server.
  Object.assign(globalThis, { WebSocketPair: Object });
  // The types of Workers contradict those of Node, so the compiler must not follow this import. The bundler still does.
  const { leasehold, LeaseholdTimer } = (await import('leasehold/cloudflare' as string)) as {
    leasehold: (options: object) => Jobs & { worker(app: object): Methods };
    LeaseholdTimer: new (context: object) => Methods;
  };
  const jobs = leasehold({ ...options, ...SEVERAL[host], database: () => NEON_URL });
  const worker = jobs.worker({
    fetch: (_: Request, list: List) => jobs.enqueue(list).then(() => new Response()),
  });
  const objects = new Map<string, Methods>();
  const getObject = (name: string): Methods => {
    const fire = () => getObject(name)['alarm']?.({ isRetry: false });
    const object =
      objects.get(name) ?? new LeaseholdTimer({ id: { name }, storage: createStorage(fire) });
    objects.set(name, object);
    return object;
  };
  const call =
    (name: string, method: string) =>
    async (...args: unknown[]) => {
      counts.objectRequests += 1;
      await sleep(HOP_MS);
      return await outside(() => getObject(name)[method]?.(...args));
    };
  Object.assign(workers.exports, {
    default: (context: object) => ({
      fetch: async (url: string) => {
        counts.invocations += 1;
        await sleep(SELF_CALL_MS);
        return await outside(() => worker['fetch']?.(new Request(url), workers.env, context));
      },
    }),
    LeaseholdTimer: {
      getByName: (name: string) => new Proxy({}, { get: (_, key) => call(name, String(key)) }),
    },
  });
  // The list takes the place of the bindings, which only the app's own handler reads.
  return async (list) => await worker['fetch']?.(new Request('https://app.test/'), list, {});
}

function createStorage(fire: () => unknown): AlarmStorage {
  const values = new Map<string, unknown>();
  let alarm: ReturnType<typeof after> | undefined;
  let firing: Promise<unknown> = Promise.resolve();
  const run = (): void => {
    counts.objectRequests += 1;
    alarm = undefined;
    firing = firing.then(fire); // An object runs one alarm at a time.
  };
  const setAlarm = async (at?: number): Promise<void> => {
    counts.storageWrites += 1;
    cancel(alarm);
    alarm = at === undefined ? undefined : after(Math.max(at - getNow(), HOP_MS), run);
  };
  return {
    get: async (key) => values.get(key) as never,
    put: async (key, value) => {
      counts.storageWrites += 1;
      values.set(key, value);
    },
    getAlarm: async () => alarm?.at ?? null,
    setAlarm,
    deleteAlarm: () => setAlarm(),
  };
}

async function deployLambda(): Promise<Add> {
  Object.assign(process.env, {
    DATABASE_URL: NEON_URL,
    LEASEHOLD_WORKER_FUNCTION: 'worker',
    LEASEHOLD_RECURSIVE_LOOP: 'Allow',
    // Each container is an instance of the app. Only in tests may one process have several with the same name.
    NODE_ENV: 'test',
  });
  const schedules = new Set<number>();
  const scheduler: LambdaExtension = {
    createScheduler: () => async (at) => {
      await sleep(HOP_MS);
      if (!schedules.has(at)) after(at - getNow(), () => invoke({ leasehold: 'wake' }));
      schedules.add(at);
    },
  };
  const createContainer = (): LambdaJobs =>
    onLambda({ ...options, database: neonOverHttp, use: [scheduler] });
  const warm: LambdaJobs[] = [];
  const run = async (event: object): Promise<void> => {
    const container = warm.pop() ?? createContainer();
    const deadline = getNow() + 900_000;
    await container.work(event, { getRemainingTimeInMillis: () => deadline - getNow() } as never);
    warm.push(container);
  };
  const invoke = (event: object): void => {
    counts.invocations += 1;
    void outside(() => run(event));
  };
  Object.assign(LambdaClient.prototype, {
    send: async ({ input }: InvokeCommand): Promise<void> => {
      await sleep(HOP_MS);
      invoke(JSON.parse(new TextDecoder().decode(input.Payload as Uint8Array)) as object);
    },
  });
  const web = createContainer();
  return (list) => web.enqueue(list);
}
