import { setTimeout as sleep } from 'node:timers/promises';
import { migrate } from '../../infra/migrate.ts';
import { cloudflare } from '../hosts/support/cloudflare/host.ts';
import { addJobs } from '../hosts/support/host.ts';
import type { Deployment, Host, Installation } from '../hosts/support/host.ts';
import { COLD_START_MS, lambdaHost } from '../hosts/support/lambda/host.ts';
import { nodeHost } from '../hosts/support/node.ts';
import { startObserver, type Observer, type Run } from '../hosts/support/observer.ts';
import { vercelHost } from '../hosts/support/vercel/host.ts';
import { poolerBinary, startPooler, type Pooler } from '../support/pooler.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchContext, BenchResult, Target } from './support/bench.ts';

interface Subject {
  readonly name: string;
  readonly label: string;
  readonly createHost: (maxConcurrency: number) => Host;
  readonly variables?: (maxConcurrency: number) => Record<string, string>;
  /** The least share of the ideal rate. */
  readonly bound?: number;
  /** Puts PgBouncer in front of Postgres, with this many connections to it. */
  readonly poolSize?: number;
}

const LAMBDA: Subject = {
  name: 'lambda',
  label: 'Lambda',
  // One machine can't start a hundred processes at once, as AWS does.
  createHost: (maxConcurrency) =>
    lambdaHost({ prestarted: maxConcurrency + 5, recursiveLoop: 'Allow' }),
  bound: 0.7,
};

const SUBJECTS: readonly Subject[] = [
  {
    name: 'cloudflare',
    label: 'Cloudflare, paid plan',
    createHost: () => cloudflare,
    variables: () => ({ PLAN: 'paid' }),
    bound: 0.8,
  },
  {
    name: 'cloudflare-free',
    label: 'Cloudflare, free plan',
    createHost: () => cloudflare,
    bound: 0.8,
  },
  LAMBDA,
  ...[10, 90].map((poolSize) => ({
    ...LAMBDA,
    name: `lambda-${poolSize}`,
    label: `Lambda, PgBouncer with ${poolSize} connections`,
    poolSize,
  })),
  {
    name: 'vercel',
    label: 'Vercel with Queues',
    createHost: () => vercelHost('queues'),
    bound: 0.7,
  },
  {
    name: 'vercel-cron',
    label: 'Vercel with a cron',
    createHost: () => vercelHost('cron'),
    bound: 0.7,
  },
  {
    name: 'node',
    label: 'Node',
    createHost: () => nodeHost,
    variables: (concurrency) => ({ START_OPTIONS: JSON.stringify({ concurrency }) }),
  },
];

const TYPE = 'image.resize';
/** The most jobs that one commit can add. */
const MAX_ENQUEUE_ALL = 1000;
const POLL_MS = 50;
/** Within this time, 90 % of `maxConcurrency` must run. */
const FAN_OUT_SECONDS = 5;

type Sizes = {
  jobs: number;
  jobMs: number;
  maxConcurrency: number;
  /** After this time, the rate comes from the jobs that are done. */
  timeoutSeconds: number;
};

interface Measured {
  readonly subject: Subject;
  readonly completed: number;
  readonly jobsPerSecond: number;
  /** Until 90 % of `maxConcurrency` ran at once. `NaN`: they never did. */
  readonly fanOutSeconds: number;
  readonly peak: number;
  readonly ranTwice: number;
  readonly violations: readonly string[];
}

const hosts = SUBJECTS.map(({ name }) => name);

export const burst: Bench<Sizes & { hosts: readonly string[] }> = {
  name: 'burst',
  summary:
    'how a burst of slow jobs fans out on the emulator of each host, with its limits enforced',
  full: { hosts, jobs: 1000, jobMs: 2000, maxConcurrency: 100, timeoutSeconds: 120 },
  short: { hosts, jobs: 20, jobMs: 500, maxConcurrency: 10, timeoutSeconds: 20 },
  run: async (context, parameters) => {
    const installations = new Map<string, Installation>();
    const results: Measured[] = [];
    try {
      for (const subject of SUBJECTS.filter(({ name }) => parameters.hosts.includes(name))) {
        if (subject.poolSize !== undefined && poolerBinary() === undefined) {
          context.progress.print(`${subject.label}: left out, because PgBouncer is not installed.`);
          continue;
        }
        context.progress.show(`${subject.label}: installing and starting the app`);
        const host = subject.createHost(parameters.maxConcurrency);
        const installation = installations.get(host.name) ?? (await host.install());
        installations.set(host.name, installation);
        results.push(await measure(context, subject, installation, parameters));
      }
      return report(results, parameters);
    } finally {
      for (const installation of installations.values()) installation.remove();
    }
  },
};

/** The time runs from the request that adds the jobs until the database has all completions. */
async function measure(
  { server, progress }: BenchContext,
  subject: Subject,
  installation: Installation,
  { jobs, jobMs, maxConcurrency, timeoutSeconds }: Sizes,
): Promise<Measured> {
  const database = await server.database('burst');
  const observer = await startObserver();
  let pooler: Pooler | undefined;
  let deployment: Deployment | undefined;
  try {
    await migrate({ connectionString: database.url });
    const url = new URL(database.url);
    if (subject.poolSize !== undefined) {
      pooler = await startPool(url, subject.poolSize);
      url.port = String(pooler.port);
    }
    deployment = await installation.start({
      databaseUrl: url.href,
      observerUrl: observer.url,
      variables: subject.variables?.(maxConcurrency) ?? {},
      maxConcurrency,
    });
    await deployment.fireCron();
    const orders = Array.from(
      { length: jobs },
      (_, index) => ({ type: TYPE, name: `burst/${index}`, ms: jobMs }) as const,
    );

    const begun = Date.now();
    while (orders.length > 0) await addJobs(deployment, orders.splice(0, MAX_ENQUEUE_ALL));
    let completed = 0;
    while (completed < jobs && Date.now() - begun < timeoutSeconds * 1000) {
      await sleep(POLL_MS);
      completed = jobs - (await countOpenJobs(database));
      progress.show(
        `${subject.label}: ${completed} of ${jobs} done, ${observer.running().length} running`,
      );
    }
    const seconds = (Date.now() - begun) / 1000;
    return {
      subject,
      completed,
      jobsPerSecond: completed / seconds,
      fanOutSeconds: (whenRunning(observer.runs(), 0.9 * maxConcurrency) - begun) / 1000,
      peak: observer.peak(),
      ranTwice: countRepeated(observer),
      violations: await deployment.violations(),
    };
  } finally {
    await deployment?.stop();
    await pooler?.stop();
    await observer.close();
    await database.drop();
  }
}

function startPool(database: URL, serverConnections: number): Promise<Pooler> {
  const { hostname: host, port, username: user, password } = database;
  // Each container keeps up to two connections to the pooler.
  const settings = ['max_client_conn = 1000'];
  const upstream = { host, port: Number(port), user, password };
  return startPooler(poolerBinary() ?? '', upstream, { serverConnections, settings });
}

/** Dead jobs stay in this table, so they never count as completed. */
async function countOpenJobs({ pool }: BenchDatabase): Promise<number> {
  const { rows } = await pool.query<{ count: number }>(
    'select count(*)::int from leasehold.job_state where queue = $1',
    [TYPE],
  );
  return rows[0]?.count ?? 0;
}

/** The first time at which so many jobs ran at once, or `NaN`. */
function whenRunning(runs: readonly Run[], count: number): number {
  const runningAt = (time: number): number =>
    runs.filter(({ startedAt, endedAt = Infinity }) => startedAt <= time && time < endedAt).length;
  return runs.find(({ startedAt }) => runningAt(startedAt) >= count)?.startedAt ?? Number.NaN;
}

function countRepeated(observer: Observer): number {
  const byJob = Map.groupBy(observer.runs(), ({ name }) => name);
  return [...byJob.values()].filter((runs) => runs.length > 1).length;
}

function report(results: readonly Measured[], { jobs, jobMs, maxConcurrency }: Sizes): BenchResult {
  const ideal = maxConcurrency / (jobMs / 1000);
  const targets = ({
    subject: { label, bound },
    jobsPerSecond,
    fanOutSeconds,
  }: Measured): Target[] => [
    ...(bound === undefined
      ? []
      : [
          {
            name: `${label}: rate ÷ the ideal`,
            measured: jobsPerSecond / ideal,
            bound,
            kind: 'least',
          } as const,
        ]),
    {
      name: `${label}: until 90 % run`,
      measured: fanOutSeconds,
      bound: FAN_OUT_SECONDS,
      kind: 'most',
      unit: ' s',
    },
  ];
  const title = `${jobs.toLocaleString('en-GB')} jobs of ${jobMs / 1000} s with maxConcurrency ${maxConcurrency}`;
  return {
    tables: [
      {
        title: `${title}. The ideal is ${ideal} per second`,
        columns: [
          'host',
          'completed',
          'per second',
          '÷ ideal',
          's until 90 % run',
          'most at once',
          'ran twice',
          'limits hit',
        ],
        rows: results.map((result) => [
          result.subject.label,
          result.completed,
          result.jobsPerSecond,
          result.jobsPerSecond / ideal,
          result.fanOutSeconds,
          result.peak,
          result.ranTwice,
          result.violations.length,
        ]),
      },
    ],
    targets: results.flatMap(targets),
    charts: [
      {
        kind: 'bar',
        title,
        description: `Jobs per second: ${results.map(({ subject, jobsPerSecond }) => `${subject.label} ${Math.round(jobsPerSecond)}`).join('; ')}.`,
        x: { label: 'host' },
        y: { label: `jobs per second; the ideal is ${ideal}` },
        series: [
          {
            name: 'Leasehold',
            points: results.map(({ subject, jobsPerSecond }) => ({
              x: subject.name,
              y: jobsPerSecond,
            })),
          },
        ],
      },
    ],
    notes: [
      `These are emulators on one machine, not the real clouds. On Lambda, the first job of each container waits ${COLD_START_MS} ms for an assumed cold start.`,
      ...results
        .filter(({ violations }) => violations.length > 0)
        .map(
          ({ subject, violations }) =>
            `Limits hit on ${subject.label}: ${[...new Set(violations)].join('; ')}`,
        ),
    ],
  };
}
