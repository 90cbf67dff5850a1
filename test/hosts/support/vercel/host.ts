/** The shop as a Next.js app on Vercel, in two forms from one build: with Queues and no cron, and with only a cron. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { App } from '../../package/support/app.ts';
import { delayDatabase } from '../database-proxy.ts';
import { installShop, NO_USAGE, shopVariables } from '../host.ts';
import type { Host, MeteredDeployment, OtherApp, Settings } from '../host.ts';
import { startVercel, type Vercel } from './vercel.ts';

export interface VercelDeployment extends MeteredDeployment {
  readonly vercel: Vercel;
}

const MAX_DURATION_SECONDS = 300;
export const PACKAGES = [
  'next@16.5.3',
  'react@19.3.1',
  'react-dom@19.3.1',
  '@vercel/queue@0.11.0',
  'typescript@5.9.3',
  '@types/node@24.19.4',
  '@types/react@19.3.4',
];

export const FILES = {
  'jobs.js': `import { leasehold } from 'leasehold/next';
import { vercelQueues } from 'leasehold/vercel-queues';
import { createShop } from './shop.ts';
export const shop = createShop(process.env);
export const jobs = leasehold({ ...shop.options, use: [...(shop.options.use ?? []), ...(process.env.WITH_QUEUES ? [vercelQueues] : [])] });
shop.openOutlet?.((options) => leasehold({ ...options, use: process.env.WITH_QUEUES ? [vercelQueues] : [] }));`,
  'app/leasehold/queue/route.js': `import { jobs } from '../../../jobs.js';
export const { POST } = jobs.queueRoute;`,
  'app/[[...path]]/route.js': `import { jobs, shop } from '../../jobs.js';
export const GET = (request) => shop.handle(request, jobs);
export const POST = GET;
export const DELETE = GET;`,
  'app/leasehold/[[...path]]/route.js': `import { jobs } from '../../../jobs.js';
export const { GET, POST, PUT, PATCH, DELETE } = jobs.route;`,
  // For the tests of the emulator itself.
  'app/probe/route.js': `import { after } from 'next/server';
export async function POST(request) {
  const { log, ms, inAfter, host } = await request.json();
  if (host) {
    const next = await fetch('https://' + host + '/probe', { method: 'POST', body: JSON.stringify({ host }) });
    return new Response(next.ok ? '200 ' + (await next.text()) : String(next.status));
  }
  const task = new Promise((resolve) => setTimeout(resolve, ms)).then(() => console.log(log));
  if (inAfter) after(task);
  return new Response('started');
}`,
  'next.config.mjs': `export default {
  typescript: { ignoreBuildErrors: true },
  experimental: { cpus: 1, turbopackMinify: false, turbopackSourceMaps: false },
};`,
  'vercel.json': JSON.stringify({
    crons: [{ path: '/leasehold/cron', schedule: '* * * * *' }],
    functions: {
      'app/leasehold/queue/route.js': {
        experimentalTriggers: [{ type: 'queue/v2beta', topic: 'leasehold' }],
      },
    },
  }),
};

let built: Promise<App> | undefined;
let users = 0;

/** A deployment's `options.maxDuration` is also the one that the emulator enforces, unless the variable `MAX_DURATION` differs. */
export function vercelHost(
  form: 'queues' | 'cron',
  other?: OtherApp,
  build = (app: App): Promise<unknown> => app.run('npx', ['next', 'build']),
): Host<VercelDeployment> {
  const hasQueues = form === 'queues';
  return {
    name: hasQueues ? 'Vercel with Queues' : 'Vercel with a cron',
    promises: {
      timer: hasQueues ? 'exact' : 'coarse',
      letsDatabaseSleep: hasQueues,
      defaultTimeoutMs: MAX_DURATION_SECONDS * 1000,
      longTimeout: { given: '240 s', capped: '400 s' },
      hasProcesses: true,
    },
    install: async () => {
      users += 1;
      const app = await (built ??= installShop(FILES, PACKAGES, other).then(async (installed) => {
        await build(installed);
        return installed;
      }));
      return {
        start: (settings) => start(app, hasQueues, settings),
        remove: () => {
          if ((users -= 1) > 0) return;
          built = undefined;
          app.remove();
        },
      };
    },
  };
}

async function start(app: App, hasQueues: boolean, settings: Settings): Promise<VercelDeployment> {
  const seconds = settings.variables?.['MAX_DURATION'] ?? settings.options?.['maxDuration'];
  const { roundTripMs } = settings;
  const database = await delayDatabase(settings.databaseUrl, roundTripMs);
  const vercel = await startVercel({
    roundTripMs,
    folder: app.folder,
    maxDurationMs: Number(seconds ?? MAX_DURATION_SECONDS) * 1000,
    env: {
      ...(hasQueues && { WITH_QUEUES: '1' }),
      CRON_SECRET: 'only-for-the-acceptance-suite',
      // The sweep comes at the full hour, so it would disturb a test now and then.
      LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off',
      ...shopVariables({ ...settings, databaseUrl: database.url }),
    },
  });
  const { url, queues, counts } = vercel;
  if (settings.withoutTimer === true) queues.close();
  let hasTicked = false;
  const fireCron = async (): Promise<void> => {
    // With Queues, the app has no cron. Its first request starts the timer.
    await (hasQueues ? (await fetch(`${url}/leasehold`)).text() : vercel.cron());
    // The app responds before it ticks, and tests need the schedules of the first tick.
    const isFirst = !hasTicked;
    hasTicked = true;
    if (isFirst) while (!vercel.isIdle()) await sleep(10);
  };
  await (await fetch(url)).text();
  return {
    vercel,
    url,
    fireCron,
    fireTimer: async () => {
      const [first] = queues.delayed().toSorted((one, other) => one.runAt - other.runAt);
      await (hasQueues ? first && queues.deliver(first) : vercel.cron());
    },
    // A wake-up counts until the dispatcher that it has started is done.
    wakeUps: async () => [
      ...queues.delayed().map(({ runAt }) => runAt),
      ...(hasQueues && !vercel.isIdle() ? [Date.now()] : []),
    ],
    loseWakeUps: async () => queues.lose(),
    kill: vercel.crash,
    redeploy: async () => {
      await vercel.deleteDeployments();
      vercel.deploy();
      await fireCron();
    },
    violations: async () =>
      counts.timeouts > 0 ? ['A function was killed at its maxDuration.'] : [],
    output: vercel.output,
    usage: async () => ({ ...NO_USAGE, invocations: counts.invocations, messages: queues.sends() }),
    stop: () => vercel.close().finally(() => database.close()),
  };
}
