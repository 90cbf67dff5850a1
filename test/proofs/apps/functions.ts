/**
 * A function host for random apps: requests go to two processes in turn, which are frozen between invocations, and reach the
 * database through a proxy that can lose responses. Apps use it one after another, because new processes cost more than an app.
 */
import { mkdtempSync, writeFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { join } from 'node:path';
import { PassThrough, Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import pg from 'pg';

import { startDatabaseProxy } from '../../hosts/support/database-proxy.ts';
import { startInstance } from '../../hosts/support/instance.ts';
import type { Instance } from '../../hosts/support/instance.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { hasLateCode } from './evidence.ts';
import type { Fact, Note } from './evidence.ts';
import { CRON_SECRET } from './plan.ts';
import type { Plan } from './plan.ts';

export interface FunctionHost extends AsyncDisposable {
  /** @param notes gets those of all processes */
  deploy(plan: Plan, notes: Note[]): Deployment;
}

export interface Deployment {
  readonly url: string;
  /** What the processes share: the plan, and how often each place was reached. */
  readonly folder: string;
  /** For the producers, behind the proxy. They run in this process, so they are never killed. */
  readonly pool: pg.Pool;
  waitUntil(this: void, task: Promise<unknown>): void;
  /** Whether no invocation is open. Then only the cron can start a job. */
  isAsleep(): boolean;
  cron(): Promise<void>;
  /** From now on, responses are lost if the plan says so. */
  beginLosses(): void;
  /** Kills the process in which a handler or a step has begun last. */
  kill(): Promise<void>;
  stop(): Promise<void>;
}

const PROCESSES = 2;
/** Each routine loses the response to one of its first calls, if it has that many. So rare routines are hit too. */
const FIRST_CALLS = 8;
/** Invocations that outlast their app by this much are killed, so that they don't meet the next app. */
const DRAIN_MS = 3000;

/** @param root has the installed package, `runtime.js` and `function-process.js` */
export async function openFunctionHost(root: string, databaseUrl: string): Promise<FunctionHost> {
  const proxy = await startDatabaseProxy(databaseUrl);
  const pool = new pg.Pool({ connectionString: proxy.url, max: 3, idleTimeoutMillis: 0 });
  pool.on('error', () => undefined);
  const edge = await startLoopbackServer();
  const url = edge.url('');
  const env = {
    ENTRY: join(root, 'function-process.js'),
    NODE_COMPILE_CACHE: join(root, 'compiled'),
    DATABASE_URL: proxy.url,
    URL: url,
  };
  // Linux shares the processor between process sessions first, and each backend of Postgres has one. So each function gets one too.
  // The processes are too short-lived to gain from V8's optimizing compilers.
  const options = {
    env,
    detached: true,
    execArgv: ['--max-opt=1', '--no-wasm-tier-up', '--no-wasm-dynamic-tiering'],
  };
  const instances: Instance[] = [];
  const killed = new WeakSet<Instance>();
  let current: { plan: Plan; folder: string } | undefined;
  let notes: Note[] = [];
  let [requests, open, lastBusy] = [0, 0, 0];

  const note = (fact: Fact): void => void notes.push({ ...fact, at: Date.now() });
  const waitUntil = (task: Promise<unknown>): void => {
    open += 1;
    void task.finally(() => (open -= 1));
  };
  const getInstance = (index: number): Instance => {
    if (instances[index]?.isAlive() === true) return instances[index];
    let rest = '';
    return (instances[index] = startInstance(join(root, 'runtime.js'), options, (text) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines) {
        if (line.startsWith('{"kind"')) notes.push(JSON.parse(line) as Note);
        else note({ kind: 'logged', line });
        if (notes.at(-1)?.kind === 'began') lastBusy = index;
      }
    }));
  };
  const kill = async (instance: Instance | undefined): Promise<void> => {
    if (instance !== undefined) killed.add(instance);
    await instance?.kill();
  };
  const killAll = (): void => instances.forEach((one) => void kill(one));
  // A frozen process cannot notice that its parent has gone.
  process.setMaxListeners(process.getMaxListeners() + 1).on('exit', killAll);

  const invoke = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const body = await request.toArray().catch(() => undefined);
    if (body === undefined || current === undefined) return void response.writeHead(202).end();
    const instance = getInstance((requests += 1) % PROCESSES);
    // The instance gets copies. If the caller were killed while its request is passed on, that invocation would stay open.
    const headers = { ...request.headers, 'x-folder': current.folder };
    const copy = Object.assign(Readable.from(body), {
      method: request.method,
      url: request.url,
      headers,
    });
    const sink = new PassThrough().resume();
    const writeHead = (status: number): PassThrough => {
      if (!response.headersSent) response.writeHead(status).end();
      return sink;
    };
    const lifeMs = (current.plan.maxDuration ?? 0) * 1000;
    const outcome = await instance.invoke(
      copy as never,
      Object.assign(sink, { writeHead }) as never,
      lifeMs,
    );
    if (outcome !== 'ended' && !killed.has(instance))
      note({ kind: 'threw', by: 'a function', error: outcome, code: undefined });
  };
  edge.serve((request, response) => waitUntil(invoke(request, response)));

  return {
    [Symbol.asyncDispose]: async () => {
      await Promise.all([...instances.map(kill), edge.close(), pool.end()]);
      proxy.close();
      process.off('exit', killAll);
    },
    deploy: (plan, ofApp) => {
      const folder = mkdtempSync(join(root, 'app-'));
      writeFileSync(join(folder, 'plan.json'), JSON.stringify(plan));
      [current, notes] = [{ plan, folder }, ofApp];
      return {
        url,
        folder,
        pool,
        waitUntil,
        isAsleep: () => open === 0,
        cron: async () => {
          const headers = { authorization: `Bearer ${CRON_SECRET}` };
          await (await fetch(`${url}/leasehold/cron`, { headers })).text();
        },
        beginLosses: () => {
          if (plan.losesResponses !== true) return;
          const calls = new Map<string, number>();
          proxy.loseResponses((routine) => {
            const count = calls.get(routine) ?? 0;
            calls.set(routine, count + 1);
            const isLost = count === crc32(`${plan.seed} ${routine}`) % FIRST_CALLS;
            if (isLost) note({ kind: 'lost', routine });
            return isLost;
          });
        },
        kill: () => kill(instances[lastBusy]),
        stop: async () => {
          current = undefined;
          proxy.loseResponses(() => false);
          const timer = setTimeout(killAll, DRAIN_MS);
          do await sleep(20);
          while (open > 0);
          clearTimeout(timer);
          // Frozen code would wake up with the next app, and add its letter there.
          if (hasLateCode(notes)) await Promise.all(instances.map(kill));
          notes = [];
        },
      };
    },
  };
}
