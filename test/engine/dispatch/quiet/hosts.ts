/**
 * The `leasehold()` of each function host, on a model of that host's own services: alarms, Invoke and Scheduler, a message queue.
 * Each model is as late, and gives up as early, as the host's documentation allows. None of them sweeps.
 */
import { LambdaClient } from '@aws-sdk/client-lambda';
import type { InvokeCommand } from '@aws-sdk/client-lambda';
import { decodeJwt } from 'jose';
import { vi } from 'vitest';

import type { MessageQueue } from '../../../../functions/app/extension.ts';
import type { Jobs } from '../../../../functions/app/jobs-types.ts';
import type { LeaseholdOptions } from '../../../../functions/app/options.ts';
import { leasehold as onLambda } from '../../../../functions/platforms/aws/leasehold.ts';
import type { LambdaJobs } from '../../../../functions/platforms/aws/leasehold.ts';
import type { LambdaExtension } from '../../../../functions/platforms/aws/settings.ts';
import { leasehold as onServerless } from '../../../../functions/platforms/serverless/leasehold.ts';
import type { AlarmStorage } from '../../../../shared/dispatch/alarm-timer.ts';
import type { Task } from '../../../../shared/dispatch/platform.ts';
import { webTimer } from '../../../../shared/lib/web-ports.ts';
import * as workers from '../../../support/cloudflare-workers.ts';
import type { World } from './world.ts';

interface Host {
  /** Starts the app with one tick, as after a deploy. */
  deploy(world: World, options: LeaseholdOptions): Promise<Jobs>;
  /** How late its timer may fire. */
  readonly lateMs: number;
  /** Work must go on within this time after a fault. */
  readonly recoveryMs: number;
}

export const HOSTS = {
  Cloudflare: { deploy: deployWorker, lateMs: 0, recoveryMs: 60_000 },
  Lambda: { deploy: deployLambda, lateMs: 70_000, recoveryMs: 120_000 },
  'Vercel Queues': {
    deploy: (world, options) => deployFunction(world, options, 'queue'),
    lateMs: 0,
    recoveryMs: 60_000,
  },
  'a cron': {
    deploy: (world, options) => deployFunction(world, options, 'cron'),
    lateMs: 60_000,
    recoveryMs: 120_000,
  },
  Netlify: {
    deploy: (world, options) => deployFunction(world, options, 'cron', actAsNetlify),
    lateMs: 60_000,
    recoveryMs: 120_000,
  },
} satisfies Record<string, Host>;

type Methods = Record<string, (...args: unknown[]) => Promise<unknown>>;

async function deployWorker(world: World, options: LeaseholdOptions): Promise<Jobs> {
  // The types of Workers contradict those of Node, so the compiler must not follow this import.
  const path: string = '../../../../functions/package/cloudflare.ts';
  const { leasehold, LeaseholdTimer } = (await import(path)) as {
    leasehold: (options: object) => Jobs & { worker(): Methods };
    LeaseholdTimer: new (context: object) => Methods;
  };
  const jobs = leasehold({ ...options, database: () => world.sql });
  const worker = jobs.worker();
  const objects = new Map<string, Methods>();
  const getObject = (name: string): Methods => {
    const object: Methods =
      objects.get(name) ??
      new LeaseholdTimer({
        id: { name },
        storage: createStorage(world, async () => {
          const startedAt = Date.now();
          world.bill.objectRequests += 1;
          await object['alarm']?.({ isRetry: false });
          if (name === 'timer') world.bill.dispatcherMs += Date.now() - startedAt;
        }),
      });
    objects.set(name, object);
    return object;
  };
  const call =
    (name: string, method: string) =>
    async (...args: unknown[]) => {
      world.bill.objectRequests += 1;
      await world.callHost(name === 'timer' ? 'timer fails' : 'launch fails');
      return await getObject(name)[method]?.(...args);
    };
  Object.assign(workers.exports, {
    default: (context: object) => ({
      fetch: async (url: string) => {
        world.bill.invocations += 1;
        await webTimer.sleep(world.getStartMs());
        const { task } = (context as { props: { leasehold: { task: Task } } }).props.leasehold;
        if (world.isLost(task))
          return new Response(null, { headers: { 'leasehold-task': 'done' } });
        return await worker['fetch']?.(new Request(url), workers.env, context);
      },
    }),
    LeaseholdTimer: {
      getByName: (name: string) => new Proxy({}, { get: (_, key) => call(name, String(key)) }),
    },
  });
  void jobs.wake();
  return jobs;
}

function createStorage(world: World, fire: () => Promise<unknown>): AlarmStorage {
  const values = new Map<string, unknown>();
  let alarm: { at: number; cancel: () => void } | undefined;
  let firing: Promise<unknown> = Promise.resolve();
  const setAlarm = async (at?: number): Promise<void> => {
    world.bill.writes += 1;
    alarm?.cancel();
    const run = (): void => {
      alarm = undefined;
      firing = firing.then(fire);
    };
    alarm = at ? { at, cancel: world.after(at - Date.now(), run, 'timer') } : undefined;
  };
  return {
    get: async (key) => values.get(key) as never,
    put: async (key, value) => {
      world.bill.writes += 1;
      values.set(key, value);
    },
    getAlarm: async () => alarm?.at ?? null,
    setAlarm,
    deleteAlarm: () => setAlarm(),
  };
}

async function deployLambda(world: World, options: LeaseholdOptions): Promise<Jobs> {
  return deployLambdaContainers(world, options)();
}

/** Returns a function that starts another container of the app, which has its own memory. */
export function deployLambdaContainers(world: World, options: LeaseholdOptions): () => LambdaJobs {
  const { random, bill } = world;
  vi.stubEnv('LEASEHOLD_WORKER_FUNCTION', 'worker');
  vi.stubEnv('LEASEHOLD_RECURSIVE_LOOP', process.env['LEASEHOLD_RECURSIVE_LOOP'] ?? 'Allow');
  const timeOutMs = random.pick([200_000, 900_000]);
  const schedules = new Set<number>();
  const scheduler: LambdaExtension = {
    createScheduler: () => async (at) => {
      await world.callHost('timer fails');
      if (schedules.has(at)) return;
      schedules.add(at);
      const inMs = at - Date.now() + random.pick([0, 20_000, 59_000]);
      world.after(inMs, () => invoke({ leasehold: 'wake' }), 'timer');
    },
  };
  const createContainer = () =>
    onLambda({ ...options, database: () => world.sql, use: [...(options.use ?? []), scheduler] });
  const warm: LambdaJobs[] = [];
  const run = async (event: { leasehold: string }, tries: number): Promise<void> => {
    const container = (random.chance(0.9) && warm.pop()) || createContainer();
    const startedAt = Date.now();
    const getRemainingTimeInMillis = () => startedAt + timeOutMs - Date.now();
    await container.work(event, { getRemainingTimeInMillis } as never).catch(() => {
      if (tries < 3) world.after(tries * 60_000, () => invoke(event, tries + 1), 'timer');
    });
    if (event.leasehold === 'wake') bill.dispatcherMs += Date.now() - startedAt;
    warm.push(container);
  };
  const invoke = (event: { leasehold: string }, tries = 1): void =>
    void world.after(world.getStartMs(), () => void run(event, tries));
  const send = async ({ input }: InvokeCommand): Promise<void> => {
    bill.invocations += 1;
    await world.callHost('launch fails');
    const event = JSON.parse(new TextDecoder().decode(input.Payload as Uint8Array)) as never;
    if (!world.isLost(event)) invoke(event);
  };
  vi.spyOn(LambdaClient.prototype, 'send').mockImplementation(send as never);
  invoke({ leasehold: 'tick' });
  return createContainer;
}

function actAsVercel(): void {
  vi.stubEnv('VERCEL_REGION', 'fra1');
  vi.stubGlobal(Symbol.for('@vercel/request-context'), {
    get: () => ({ waitUntil: () => undefined }),
  });
}

function actAsNetlify(): void {
  const deploy = { context: 'production', id: 'first' };
  vi.stubGlobal('Netlify', { context: { waitUntil: () => undefined, deploy } });
}

async function deployFunction(
  world: World,
  options: LeaseholdOptions,
  timer: 'queue' | 'cron',
  actAsHost = actAsVercel,
): Promise<Jobs> {
  const url = 'https://shop.test';
  const secret = 'a-secret-of-the-test';
  vi.stubEnv('CRON_SECRET', secret);
  actAsHost();
  const deliver = (payload: unknown): void => {
    world.bill.invocations += 1;
    if (world.isLost(decodeJwt(String(payload))['message'] as object)) return;
    const request = new Request(url, { headers: { payload: String(payload) } });
    world.after(world.getStartMs(), () => void jobs.queueRoute.POST(request));
  };
  const seconds = new Set<number>();
  const messageQueue: MessageQueue = {
    send: async (messages) => {
      await world.callHost('timer fails');
      for (const { payload, at } of messages) {
        const second = Math.floor((at ?? 0) / 1000);
        if (at === undefined) deliver(payload);
        else if (!seconds.has(second)) {
          const delayMs = 1000 * Math.floor(second - Date.now() / 1000);
          world.after(delayMs, () => deliver(payload), 'timer');
        }
        seconds.add(second);
      }
    },
    receive: (request, run) => run(request.headers.get('payload')).then(() => new Response()),
  };
  const use = [...(options.use ?? []), ...(timer === 'queue' ? [{ messageQueue }] : [])];
  const jobs = onServerless({ ...options, url, use, database: () => world.sql });
  vi.stubGlobal('fetch', async (address: string, init: RequestInit) => {
    world.bill.invocations += 1;
    await world.callHost('launch fails');
    if (world.isLost(JSON.parse(init.body as string) as object))
      return new Response(null, { status: 202 });
    return await jobs.fetch(new Request(address, { ...init, signal: null }));
  });
  const runCron = (): void => {
    const headers = { authorization: `Bearer ${secret}` };
    void jobs.fetch(new Request(`${url}/leasehold/cron`, { headers }));
    if (timer === 'cron') world.after(60_000, runCron, 'timer');
  };
  runCron();
  return jobs;
}
