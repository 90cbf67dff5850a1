/**
 * Hosts of plain `fetch` handlers on this machine, for `leasehold/serverless`. Each freezes a process that has no open invocation.
 *
 * - Vercel, Netlify and Neon run Node, and kill it when an invocation runs out of time.
 * - Netlify answers 508 after nine hops of a chain of requests, or after `MAX_HOPS`.
 * - Supabase runs Deno 2.1.4. Its limits apply to the whole process, as `supervisor.ts` describes. It cuts `/functions/v1` from each
 *   path.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { installShop, shopVariables, type Deployment, type Host, type OtherApp } from '../host.ts';
import { startInstance, type Instance } from '../instance.ts';
import { supervise, type Supervisor } from './supervisor.ts';

export const DENO = 'deno@2.9.6';
export const SUPABASE_DENO = 'deno@=2.1.4';
export const CRON_SECRET = 'only-for-the-acceptance-suite';
const SECONDS = { vercel: 300, netlify: 60, neon: 900, supabase: 150 };
export type FunctionHostName = keyof typeof SECONDS;

/** @param env `MAX_DURATION` changes the host's seconds. `DATABASE_URL` gets the name that it has on that host */
export async function startFunctions(
  host: FunctionHostName,
  folder: string,
  entry: string,
  { DATABASE_URL = '', ...env }: Readonly<Record<string, string>>,
) {
  const edge = await startLoopbackServer();
  const origin = edge.url('');
  const isDeno = host === 'supabase';
  const prefix = isDeno ? '/functions/v1' : '';
  const lifeMs = Number(env['MAX_DURATION'] ?? SECONDS[host]) * 1000;
  const system = {
    vercel: {
      DATABASE_URL,
      VERCEL_REGION: 'iad1',
      VERCEL_ENV: 'production',
      VERCEL_PROJECT_PRODUCTION_URL: 'app.vercel.app',
    },
    netlify: { DATABASE_URL },
    neon: { DATABASE_URL },
    supabase: {
      SUPABASE_DB_URL: DATABASE_URL,
      SUPABASE_URL: origin,
      DENO_DIR: join(folder, '.deno'),
      DENO_NO_UPDATE_CHECK: '1',
    },
  }[host];
  const options = {
    cwd: folder,
    env: { ...system, HOST: host, ENTRY: join(folder, entry), URL: origin, CRON_SECRET, ...env },
    ...(isDeno && { execPath: join(folder, 'node_modules/deno/deno'), execArgv: ['run', '-A'] }),
  };
  const instances: Instance[] = [];
  const counts = { invocations: 0, open: 0, timeouts: 0, outOfCpu: 0 };
  let supervisor: Supervisor | undefined;
  let startedAt = 0;
  let output = '';
  let isClosed = false;

  edge.serve((request, response) => {
    if (isClosed) return void response.writeHead(404).end();
    request.url = request.url?.slice(prefix.length) || '/';
    if (host === 'netlify') {
      const hops = [...(request.headers['cdn-loop']?.toString().split(', ') ?? []), 'netlify'];
      if (hops.length > Number(env['MAX_HOPS'] ?? 9)) return void response.writeHead(508).end();
      request.headers['cdn-loop'] = hops.join(', ');
    }
    let instance = instances.at(-1);
    if (instance?.isAlive() !== true || supervisor?.isRetired()) {
      startedAt = Date.now();
      instance = startInstance(
        join(import.meta.dirname, 'runtime.ts'),
        options,
        (text) => (output += text),
      );
      instances.push(instance);
      if (isDeno) supervisor = supervise(instance, lifeMs, () => (counts.outOfCpu += 1));
    }
    counts.invocations += 1;
    counts.open += 1;
    // The life of a process begins when it has started, which takes longer here than there.
    const leftMs = isDeno ? startedAt + lifeMs + START_MS - Date.now() : lifeMs;
    const invocation = instance.invoke(request, response, leftMs);
    supervisor?.track(invocation);
    void invocation.then((outcome) => {
      counts.open -= 1;
      if (outcome === 'timeout') counts.timeouts += 1;
    });
  });
  const kill = async (): Promise<void> => {
    await Promise.all(instances.splice(0).map((one) => one.kill()));
  };
  const url = `${origin}${prefix}`;
  return {
    url,
    counts,
    kill,
    output: () => output,
    cron: async (): Promise<void> => {
      await (
        await fetch(`${url}/leasehold/cron`, {
          headers: { authorization: `Bearer ${CRON_SECRET}` },
        })
      ).text();
    },
    stop: async (): Promise<void> => {
      isClosed = true;
      await kill();
      await edge.close();
    },
  };
}
const START_MS = 3000;

const SHOP = `import process from 'node:process';
import { leasehold } from 'leasehold/serverless';
import { createShop } from './shop.ts';
const shop = createShop(process.env);
const jobs = leasehold({ ...shop.options, maxDuration: Number(process.env.MAX_DURATION) });
shop.openOutlet((options) => leasehold({ ...options, maxDuration: Number(process.env.MAX_DURATION) }));
export default (request) =>
  new URL(request.url).pathname.startsWith('/leasehold') ? jobs.fetch(request) : shop.handle(request, jobs);`;

/** The shop on Netlify in Node, or on the paid plan of Supabase in Deno. A cron is the timer. */
export function functionHost(name: 'netlify' | 'supabase', other?: OtherApp): Host {
  const seconds = name === 'netlify' ? 60 : 400;
  return {
    name: name === 'netlify' ? 'Netlify, in Node' : 'Supabase, in Deno',
    promises: {
      timer: 'coarse',
      letsDatabaseSleep: false,
      defaultTimeoutMs: seconds * 1000,
      longTimeout:
        name === 'netlify'
          ? { given: '50 s', capped: '60 s' }
          : { given: '190 s', capped: '200 s' },
      hasProcesses: true,
    },
    install: async () => {
      const manifest = JSON.stringify({ type: 'module', allowScripts: { deno: true } });
      const app = await installShop(
        { 'package.json': manifest, 'main.js': SHOP },
        name === 'supabase' ? ['zod', SUPABASE_DENO] : [],
        other,
      );
      return {
        remove: () => app.remove(),
        start: async (settings): Promise<Deployment> => {
          const env = { MAX_DURATION: String(seconds), ...shopVariables(settings) };
          const { cron, counts, ...host } = await startFunctions(name, app.folder, 'main.js', env);
          await (await fetch(host.url)).text();
          let hasTicked = false;
          return {
            ...host,
            fireCron: async () => {
              await cron();
              // The app responds before it ticks, and tests need the schedules of the first tick.
              if (!hasTicked) while (counts.open > 0) await sleep(10);
              hasTicked = true;
            },
            fireTimer: cron,
            wakeUps: async () => [],
            loseWakeUps: async () => undefined,
            violations: async () => [
              ...(counts.timeouts > 0 ? ['A function was killed at the end of its time.'] : []),
              ...(counts.outOfCpu > 0 ? ['A worker was killed at the end of its CPU time.'] : []),
            ],
          };
        },
      };
    },
  };
}
