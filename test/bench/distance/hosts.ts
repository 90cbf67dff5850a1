/** Starts a system a round trip away from its database: in a Node process, on workerd, or on a host with only a cron. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

import { createApp } from '../../hosts/package/support/app.ts';
import { deployWorker } from '../../hosts/support/cloudflare/host.ts';
import { delayDatabase } from '../../hosts/support/database-proxy.ts';
import { startFunctions } from '../../hosts/support/functions/host.ts';
import { AUTH_SECRET } from '../../hosts/support/host.ts';
import { buildWorker, type WorkerBuild } from '../../support/build-worker.ts';
import { linkPeers } from '../package/measure.ts';
import { SLOTS, type Row, type SystemName } from './rows.ts';

const TIMEOUT_MS = 180_000;

/** Both emulators run all invocations in one instance, so the handlers can keep their times in memory. */
const functionCode = (entry: string, options: object): string => `
  import * as core from 'leasehold';
  import { leasehold } from 'leasehold/${entry}';
  import { openLeasehold } from './leasehold.js';
  import { createCommands } from './rows.js';
  const row = JSON.parse(env.ROW);
  let jobs;
  const create = (given) => (jobs = leasehold({ ...given, ...${JSON.stringify(options)} }));
  const commands = createCommands(row, (handler) => openLeasehold(core, create, row, handler));
  const handle = async (request) => {
    const [name, argument] = await request.json();
    return Response.json({ result: await commands[name](argument) });
  };`;

const FILES = {
  'wrangler.json': JSON.stringify({
    name: 'bench',
    main: 'worker.js',
    compatibility_date: '2026-11-17',
    migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
  }),
  'worker.js': `import { env } from 'cloudflare:workers';
    ${functionCode('cloudflare', { maxConcurrency: SLOTS })}
    export { LeaseholdTimer } from 'leasehold/cloudflare';
    export default jobs.worker({ fetch: handle });`,
  'function.js': `import { env } from 'node:process';
    ${functionCode('serverless', { maxConcurrency: SLOTS, maxDuration: 60 })}
    export default (request) => (request.url.includes('/leasehold') ? jobs.fetch(request) : handle(request));`,
};

interface Setup {
  readonly system: SystemName;
  /** The crowd has none. */
  readonly row?: Row;
  readonly url: string;
  readonly roundTripMs: number;
}

export interface Running {
  call(
    command: 'fill' | 'start' | 'add' | 'observed' | 'crowd',
    argument?: unknown,
  ): Promise<unknown>;
  /** The count so far, with the requests of `call` and those to durable objects. `NaN` in a process. */
  invocations(): Promise<number>;
  stop(): Promise<void>;
}

export type Hosts = Awaited<ReturnType<typeof installHosts>>;

/** Installs one app with the packed package and the peers. */
export async function installHosts() {
  const app = await createApp(FILES, ['pg', '@neondatabase/serverless']);
  const { folder } = app;
  linkPeers(app);
  await build({
    entryPoints: [
      new URL('process.ts', import.meta.url),
      new URL('leasehold.ts', import.meta.url),
      new URL('rows.ts', import.meta.url),
    ].map((url) => fileURLToPath(url)),
    outdir: folder,
    bundle: true,
    platform: 'node',
    format: 'esm',
  });
  let worker: WorkerBuild | undefined;
  return {
    start: async (setup: Setup): Promise<Running> => {
      if (setup.system === 'cron-host') return startCronHost(folder, setup);
      if (setup.system !== 'workerd') return startProcess(folder, setup);
      worker ??= await buildWorker(join(folder, 'dist'), undefined, join(folder, 'wrangler.json'));
      return startWorkerd(folder, worker, setup);
    },
    remove: () => app.remove(),
  };
}

async function startProcess(
  folder: string,
  { system, row, url, roundTripMs }: Setup,
): Promise<Running> {
  const proxy = await delayDatabase(url, roundTripMs);
  const child = fork('process.js', [JSON.stringify({ system, row })], {
    cwd: folder,
    execArgv: system === 'dbos' ? ['--no-deprecation'] : [], // DBOS uses an old form of `pg`
    env: { ...process.env, NODE_ENV: 'production', DATABASE_URL: proxy.url },
    stdio: ['ignore', process.stderr, process.stderr, 'ipc'],
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
  });
  const exit = once(child, 'exit');
  return {
    call: async (...command) => {
      child.send(command);
      const message = await Promise.race([once(child, 'message'), exit.then(() => undefined)]);
      if (message === undefined)
        throw new Error(`The process of ${system} ended during ${command[0]}.`);
      return (message[0] as { result: unknown }).result;
    },
    invocations: () => Promise.resolve(Number.NaN),
    stop: async () => {
      child.kill('SIGKILL');
      await exit;
      proxy.close();
    },
  };
}

async function startWorkerd(
  folder: string,
  built: WorkerBuild,
  { row, url, roundTripMs }: Setup,
): Promise<Running> {
  const worker = await deployWorker(
    built,
    { databaseUrl: url, observerUrl: '', variables: { PLAN: 'paid', ROW: JSON.stringify(row) } },
    mkdtempSync(join(folder, 'storage-')),
  );
  // Not the emulator's `roundTripMs`, which would put durable objects as far away as the database.
  if (roundTripMs > 0)
    worker.endpoint.faults.next({ kind: 'delay', ms: roundTripMs }, { times: Infinity });
  return {
    call: (...command) => (command[0] === 'start' ? worker.fireCron() : post(worker.url, command)),
    invocations: async () => {
      const { invocations, objectRequests } = await worker.usage();
      return invocations + objectRequests;
    },
    stop: async () => {
      const violations = await worker.violations();
      await worker.stop();
      if (violations.length > 0) throw new Error(`Limits hit on workerd: ${violations.join(', ')}`);
    },
  };
}

async function startCronHost(folder: string, { row, url, roundTripMs }: Setup): Promise<Running> {
  const proxy = await delayDatabase(url, roundTripMs);
  const host = await startFunctions('netlify', folder, 'function.js', {
    DATABASE_URL: proxy.url,
    LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
    ROW: JSON.stringify(row),
  });
  const tick = async (): Promise<void> => {
    await host.cron();
    while (host.counts.open > 0) await sleep(10);
  };
  return {
    call: (...command) => (command[0] === 'start' ? tick() : post(host.url, command)),
    invocations: () => Promise.resolve(host.counts.invocations),
    stop: () => host.stop().finally(() => proxy.close()),
  };
}

async function post(url: string, command: unknown): Promise<unknown> {
  const response = await fetch(url, { method: 'POST', body: JSON.stringify(command) });
  if (!response.ok)
    throw new Error(`The app responded with ${response.status}: ${await response.text()}`);
  return ((await response.json()) as { result: unknown }).result;
}
