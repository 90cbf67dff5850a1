/** Counts what hosts bill. Each load gets a deployment of its own. They take turns at the processor, and wait together. */
import { setTimeout as sleep } from 'node:timers/promises';
import { price } from '../../infra/generate/reference/costs.ts';
import { migrate } from '../../infra/migrate.ts';
import type { Order } from '../hosts/acceptance/app/shop.ts';
import { cloudflare } from '../hosts/support/cloudflare/host.ts';
import { startDatabaseProxy } from '../hosts/support/database-proxy.ts';
import { addJobs, startMeter } from '../hosts/support/host.ts';
import type { Host, Installation, MeteredDeployment, Usage } from '../hosts/support/host.ts';
import { lambdaHost } from '../hosts/support/lambda/host.ts';
import { vercelHost } from '../hosts/support/vercel/host.ts';
import { packedPackage } from '../hosts/package/support/packed-package.ts';
import { WAITS } from './bill/waiting.ts';
import type { Figure, Resting, Wait } from './bill/waiting.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchContext, BenchResult } from './support/bench.ts';

/** Enough for 20 jobs a second. Dozens of cold starts at once would starve the other deployments. */
const CONTAINERS = 6;
const HOSTS: Readonly<Record<string, Host<MeteredDeployment>>> = {
  cloudflare,
  vercel: vercelHost('queues'),
  lambda: lambdaHost({ containers: CONTAINERS }),
};

interface Load extends Pick<Wait, 'name' | 'settings'> {
  /** Requests per second. Without it, there is one request. */
  readonly rate?: number;
  readonly isBurst?: boolean;
  /** Needs the processor, so it runs while no other such load does. */
  readonly isHeavy?: boolean;
  /** Gives each job an ordering key of its own. */
  readonly hasKeys?: boolean;
  readonly order?: Partial<Order>;
}

/** Those that need the processor come first, so that they disturb the others less. */
const LOADS: readonly Load[] = [
  { name: '20-per-second', rate: 20, isHeavy: true },
  { name: 'burst', isBurst: true, isHeavy: true },
  { name: '1-per-second', rate: 1 },
  { name: 'ordering-keys', rate: 1, hasKeys: true },
  {
    name: 'behind-a-rate',
    isBurst: true,
    settings: { options: { queues: { 'image.resize': { rateLimit: { units: 1, per: '1 s' } } } } },
  },
  { name: 'delayed', order: { options: { delay: '8 s' } } },
  { name: 'alone' },
  { name: 'five-steps', order: { type: 'order.fulfil', parcels: 3, ms: 20 } },
];
const JOB: Order = { type: 'image.resize', name: 'job', ms: 100 };

/** A wake-up so soon after the last job belongs to the load: a lease, rounded up to the timer's period. */
const LAST_WAKE_UP_MS = { exact: 70_000, coarse: 130_000 };
/** Light loads begin so far apart, after all deployments have started. */
const STAGGER_MS = 350;
const QUIET_MS = 3000;
const TIMEOUT_MS = 120_000;

const TARGETS = [
  ['cloudflare', 'objectRequests', 'object requests', 0.5],
  ['cloudflare', 'storageWrites', 'storage writes', 0.3],
  ['vercel', 'messages', 'messages', 1.2],
] as const;
/** The most that a million jobs with ordering keys of their own may cost on Cloudflare. */
const KEY_DOLLARS = 0.3;

interface Trial {
  readonly host: Host<MeteredDeployment>;
  readonly load: Load;
  readonly roundTripMs: number;
  readonly jobs: number;
}
type Measured = Trial & Usage & { readonly statements: number };
type Waited = { readonly host: string; readonly load: string; readonly figure: Figure };
type TakeTurn = <Value>(work: () => Promise<Value>) => Promise<Value>;

/** What all trials of a host share. */
interface Ground extends BenchContext {
  readonly host: Host<MeteredDeployment>;
  readonly installation: Installation<MeteredDeployment>;
  readonly template: BenchDatabase;
  readonly takeTurn: TakeTurn;
}

const all = { hosts: Object.keys(HOSTS), loads: [...LOADS, ...WAITS].map(({ name }) => name) };

export const bill: Bench<{
  hosts: readonly string[];
  loads: readonly string[];
  roundTripMs: readonly number[];
  /** In a steady load, and in a burst. */
  jobs: number;
  /** How long an app that waits is watched: at most 220. */
  seconds: number;
}> = {
  name: 'bill',
  summary: 'what a job uses of all that a host bills, from a lone job to a burst',
  full: { ...all, roundTripMs: [5, 30], jobs: 60, seconds: 120 },
  short: {
    ...all,
    loads: ['1-per-second', 'five-steps', 'behind-a-limit'],
    roundTripMs: [5],
    jobs: 3,
    seconds: 5,
  },
  run: async (context, parameters) => {
    const installations = new Map<Host<MeteredDeployment>, Installation<MeteredDeployment>>();
    let last: Promise<unknown> = Promise.resolve();
    const takeTurn: TakeTurn = (work) => {
      const result = last.then(work);
      last = result.catch(() => undefined);
      return result;
    };
    const template = await context.server.database('bill');
    try {
      await migrate({ connectionString: template.url });
      context.progress.show('installing the app');
      const hosts = parameters.hosts.flatMap((name) => HOSTS[name] ?? []);
      await packedPackage();
      await Promise.all(hosts.map(async (host) => installations.set(host, await host.install())));
      const grounds = [...installations].map(([host, installation]) => ({
        ...context,
        host,
        installation,
        template,
        takeTurn,
      }));
      const isChosen = ({ name }: Load) => parameters.loads.includes(name);
      const measured: Measured[] = [];
      // Loads with keys run afterwards. On two cores, more deployments at once delay the jobs so much that the counts double.
      for (const hasKeys of [undefined, true]) {
        const loads = LOADS.filter((load) => isChosen(load) && load.hasKeys === hasKeys);
        const trials = loads.flatMap((load) => {
          const jobs = load.rate !== undefined || load.isBurst ? parameters.jobs : 1;
          return grounds.flatMap((ground) =>
            parameters.roundTripMs.map((roundTripMs) =>
              measure(ground, { host: ground.host, load, roundTripMs, jobs }),
            ),
          );
        });
        await Promise.allSettled(trials); // Each stops its deployment, also if another one fails.
        measured.push(...(await Promise.all(trials)));
      }
      const roundTripMs = Math.max(...parameters.roundTripMs);
      const waits = WAITS.filter(isChosen).flatMap((wait) =>
        wait.hosts.map(async (name) => {
          const ground = grounds.find(({ host }) => host === HOSTS[name]);
          if (ground === undefined) return [];
          const figures = await withDeployment(ground, wait, roundTripMs, (resting) =>
            wait.measure(resting, name, parameters.seconds),
          );
          return figures.map((figure) => ({ host: ground.host.name, load: wait.name, figure }));
        }),
      );
      await Promise.allSettled(waits);
      return report(measured, (await Promise.all(waits)).flat());
    } finally {
      for (const installation of installations.values()) installation.remove();
      await template.drop();
    }
  },
};

function measure(ground: Ground, trial: Trial): Promise<Measured> {
  const { host, takeTurn } = ground;
  const { load, roundTripMs } = trial;
  return withDeployment(ground, load, roundTripMs, async (resting, waitForRest) => {
    const { deployment, statements } = resting;
    const readMeter = await startMeter(deployment);
    const run = () => runLoad(resting, trial);
    const { isHeavy } = load;
    if (!isHeavy) await takeTurn(() => sleep(STAGGER_MS));
    const requests = await (isHeavy ? takeTurn(run) : run());
    await waitForRest();
    const [violation] = await deployment.violations();
    if (violation !== undefined)
      throw new Error(`${host.name} ${load.name} has run into a limit: ${violation}`);
    const used = await readMeter();
    return {
      ...trial,
      ...used,
      invocations: used.invocations - requests,
      statements: statements.length,
    };
  });
}

async function withDeployment<Value>(
  { server, progress, host, installation, template, takeTurn }: Ground,
  load: Pick<Wait, 'name' | 'settings'>,
  roundTripMs: number,
  use: (resting: Resting, waitForRest: () => Promise<void>) => Promise<Value>,
): Promise<Value> {
  const label = `${host.name} ${load.name} ${roundTripMs} ms`;
  const database = await takeTurn(() => server.database(label.toLowerCase(), template));
  const proxy = await startDatabaseProxy(database.url);
  let started: MeteredDeployment | undefined;
  try {
    const deployment = await takeTurn(async () => {
      progress.show(`${label}: starting`);
      const variables = { LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off', ...load.settings?.variables };
      started = await installation.start({
        ...load.settings,
        databaseUrl: proxy.url,
        observerUrl: '',
        roundTripMs,
        variables,
      });
      await started.fireCron();
      return started;
    });
    // The app remembers the wake-ups that it has set. So a timer may fire early only when no job follows.
    const waitForRest = async (mayFireEarly: boolean): Promise<void> => {
      const { timer } = host.promises;
      const horizon = Date.now() + LAST_WAKE_UP_MS[timer];
      for (;;) {
        const next = Math.min(...(await deployment.wakeUps()));
        if (timer === 'coarse' && next <= (mayFireEarly ? horizon : Date.now()))
          await deployment.fireTimer();
        const seen = proxy.statements.length;
        await sleep(QUIET_MS);
        if (next > horizon && seen === proxy.statements.length) return;
        if (Date.now() > horizon + TIMEOUT_MS) throw new Error(`${label}: the app never rests.`);
      }
    };
    await waitForRest(false);
    const { statements } = proxy;
    statements.length = 0;
    progress.show(`${label}: running`);
    return await use({ deployment, pool: database.pool, statements }, () => waitForRest(true));
  } finally {
    await started?.stop();
    proxy.close();
    await database.drop();
  }
}

/** Resolves with the number of requests when all jobs have succeeded. */
async function runLoad(
  { deployment, pool }: Resting,
  { host, load, jobs }: Trial,
): Promise<number> {
  const orders = Array.from({ length: jobs }, (_, at) => ({
    ...JOB,
    ...load.order,
    ...(load.hasKeys && { options: { orderingKey: `key-${at}` } }),
  }));
  const requests = load.isBurst ? [orders] : orders.map((order) => [order]);
  const gapMs = 1000 / (load.rate ?? 1);
  await Promise.all(
    requests.map((list, at) => sleep(at * gapMs).then(() => addJobs(deployment, list))),
  );
  const deadline = Date.now() + TIMEOUT_MS;
  while ((await pool.query('select from leasehold.job_state limit 1')).rows.length > 0) {
    if (Date.now() > deadline) throw new Error(`${host.name} did not finish ${load.name}.`);
    await sleep(200);
  }
  return requests.length;
}

function report(results: readonly Measured[], waits: readonly Waited[]): BenchResult {
  return {
    tables: [
      {
        title: 'Per job, with default settings',
        columns: [
          'host',
          'load',
          'ms per round trip',
          'statements',
          'invocations',
          'object requests',
          'storage writes',
          'messages',
          'Scheduler calls',
        ],
        rows: results
          .toSorted((one, other) => one.host.name.localeCompare(other.host.name))
          .map((one) => [
            one.host.name,
            one.load.name,
            one.roundTripMs,
            ...[
              one.statements,
              one.invocations,
              one.objectRequests,
              one.storageWrites,
              one.messages,
              one.schedulerCalls,
            ].map((count) => count / one.jobs),
          ]),
      },
      {
        title: 'While no job can start, with the longest round trip',
        columns: ['host', 'load', 'counted', 'value'],
        rows: waits.map(({ host, load, figure: [name, value] }) => [host, load, name, value]),
      },
    ],
    targets: [
      ...TARGETS.flatMap(([name, counter, words, bound]) =>
        results
          .filter(({ host, load }) => host === HOSTS[name] && load.name === '1-per-second')
          .map((one) => ({
            name: `${one.host.name}, 1 job a second, ${one.roundTripMs} ms: ${words} per job`,
            measured: one[counter] / one.jobs,
            bound,
            kind: 'most' as const,
          })),
      ),
      ...results
        .filter(({ host, load }) => host === cloudflare && load.hasKeys)
        .map((one) => ({
          name: `${one.host.name}, ordering keys, ${one.roundTripMs} ms: $ per million jobs`,
          measured:
            (one.objectRequests * price('objectRequest') +
              one.storageWrites * price('storageWrite')) /
            one.jobs,
          bound: KEY_DOLLARS,
          kind: 'most' as const,
        })),
      ...waits.flatMap(({ host, load, figure: [name, measured, bound] }) =>
        bound === undefined
          ? []
          : [{ name: `${host}, ${load}: ${name}`, measured, bound, kind: 'most' as const }],
      ),
    ],
    notes: [
      'These are emulators on one machine, not the real clouds. Each load meets a new deployment after its first tick.',
      `On Lambda, each function has at most ${CONTAINERS} containers, and further invocations wait.`,
      'The counts include the wake-ups that follow the last job, but not the request that adds a job.',
    ],
  };
}
