/** Builds the figures of docs/run/costs.md from list prices, and the benchmarks `bill` and `wide`. */
import { markdownTable } from '../../site/markdown.ts';
import { describeSetup, readBenchTable } from './table.ts';

const NOTED = 'December 2026';
const SECOND_HAND = 'second hand';
const LAMBDA =
  '[AWS](https://docs.aws.amazon.com/whitepapers/latest/how-aws-pricing-works/lambda.html)';
const OBJECTS = '[Cloudflare](https://developers.cloudflare.com/durable-objects/platform/pricing/)';

/** Each entry has the billed item, its price in US dollars, and our source for that price. */
const PRICES = {
  neon: ['Neon, Launch plan: one CU-hour', 0.106, '[Neon](https://neon.com/pricing)'],
  objectRequest: ['Durable Objects: requests', 0.15, OBJECTS],
  storageWrite: ['Durable Objects: rows written', 1, OBJECTS],
  // $12.50 per million GB-seconds, and each object counts as 128 MB.
  objectSecond: ['Durable Objects: seconds', 1.6, OBJECTS],
  vercelInvocation: [
    'Vercel: invocations',
    0.6,
    '[Vercel](https://vercel.com/docs/fluid-compute/pricing), second hand',
  ],
  // $0.0106 per GB-hour. CPU time is billed separately, and an idle function doesn't use any.
  vercelSecond: ['Vercel: idle seconds with 2 GB', 5.89, SECOND_HAND],
  queueOperation: ['Vercel Queues: operations', 0.6, SECOND_HAND],
  lambdaInvocation: ['Lambda: invocations', 0.2, LAMBDA],
  lambdaSecond: ['Lambda: seconds with 512 MB', 8.33, LAMBDA],
  schedule: [
    'EventBridge Scheduler: calls',
    1,
    '[CloudBurn](https://cloudburn.io/blog/amazon-eventbridge-pricing), March 2026',
  ],
  cloudflareQueues: ['Cloudflare Queues: jobs', 1.2, SECOND_HAND],
  cloudflareWorkflows: ['Cloudflare Workflows: single-step jobs', 8.3, SECOND_HAND],
  qstash: ['QStash: jobs', 10, SECOND_HAND],
  trigger: ['Trigger.dev: 100 ms jobs, including compute', 28, SECOND_HAND],
  inngest: ['Inngest: executions', 50, SECOND_HAND],
} as const;
/** In US dollars: for a million, except for Neon's CU-hour. */
export const price = (name: keyof typeof PRICES): number => PRICES[name][1];

const FREE = { objectsPerDay: 100_000, queueOperationsPerMonth: 1_000_000, neonCuHours: 100 };
/**
 * Each message is billed for a send, a notify and a delete. The send counts twice because it has an idempotency key:
 * https://vercel.com/docs/queues/pricing
 */
const OPERATIONS_PER_MESSAGE = 4;
const MONTH_HOURS = 730;
const MONTH_DAYS = MONTH_HOURS / 24;
const ROUND_TRIP_MS = 5;
const LOADS = {
  alone: 'alone',
  '1-per-second': '1 a second',
  'ordering-keys': '1 a second, with ordering keys',
  'behind-a-rate': 'behind a rate of 1 a second',
  burst: 'in a burst',
  delayed: 'delayed by 8 s, alone',
  'five-steps': 'five steps, alone',
};

export const COST_TABLES = {
  'neon-hours': neonTable,
  'drain-costs': drainTable,
  'job-costs': jobTable,
  'wait-costs': waitTable,
  capacity: describeCapacity,
  prices: () =>
    markdownTable(
      [`list price, noted in ${NOTED}`, 'US dollars', 'source'],
      Object.values(PRICES).map(([what, dollars, source]) => [what, String(dollars), source]),
    ),
};

/**
 * Estimates how long Neon stays awake. Neon sleeps 5 minutes after the last job or hourly sweep. Each job adds 32 s to those 5
 * minutes, because a later wake-up checks whether its worker crashed. Job arrivals are modeled as a Poisson process.
 */
function neonTable(): string {
  return markdownTable(
    ['jobs an hour', ...NEON_COLUMNS],
    [0, 1, 8, 60].map((jobs) => {
      const hours = MONTH_HOURS * (1 - (55 / 60) * Math.exp((-jobs * 332) / 3600));
      return [String(jobs), ...neonCells(hours)];
    }),
  );
}

/** The same estimate for a standalone service without jobs, by how often it drains its queues. */
function drainTable(): string {
  return markdownTable(
    ['an idle service drains', ...NEON_COLUMNS],
    [
      ['every minute, as shipped', ...neonCells(MONTH_HOURS)],
      ['every hour', ...neonCells((MONTH_HOURS * 5) / 60)],
    ],
  );
}

const NEON_COLUMNS = ['hours awake', 'a month', `the free ${FREE.neonCuHours} CU-hours`];

/** Returns the cells of `NEON_COLUMNS` for Neon's smallest size, if it is awake for this many hours a month. */
function neonCells(hours: number): string[] {
  const cuHours = hours * 0.25;
  const days = (FREE.neonCuHours / cuHours) * MONTH_DAYS;
  return [
    hours.toFixed(0),
    `$${(cuHours * price('neon')).toFixed(2)}`,
    days >= MONTH_DAYS ? 'suffice' : `run out on day ${Math.ceil(days)}`,
  ];
}

// Invocations aren't listed for Cloudflare, because it doesn't bill a Worker for calling itself.
const BILLED = {
  Cloudflare: {
    'object requests': price('objectRequest'),
    'storage writes': price('storageWrite'),
  },
  'Vercel with Queues': {
    invocations: price('vercelInvocation'),
    messages: OPERATIONS_PER_MESSAGE * price('queueOperation'),
  },
  'AWS Lambda': { invocations: price('lambdaInvocation'), 'Scheduler calls': price('schedule') },
};

/** Returns one job's resource usage under the given benchmark load, and the cost of a million such jobs. */
export function readBill(host: string, load: string) {
  const { columns, rows } = readBenchTable('bill');
  const row = rows.find((one) => one[0] === host && one[1] === load && one[2] === ROUND_TRIP_MS);
  if (row === undefined) throw new Error(`bill.json has no row for ${load} on ${host}.`);
  const count = (column: string): number => Number(row[columns.indexOf(column)]);
  const dollars = Object.entries(BILLED[host as keyof typeof BILLED]).reduce(
    (sum, [column, each]) => sum + count(column) * each,
    0,
  );
  return { count, perMillion: `$${dollars.toFixed(2)}` };
}

function jobTable(): string {
  const table = markdownTable(
    ['jobs', 'statements', 'billed calls', 'a million jobs', 'free jobs a day'],
    Object.entries(BILLED).flatMap(([host, billed]) => [
      [`**${host}**`, '', Object.keys(billed).join(' + '), '', ''],
      ...Object.entries(LOADS).map(([load, label]) => {
        const { count, perMillion } = readBill(host, load);
        const freeJobs = Math.min(
          FREE.objectsPerDay / Math.max(count('object requests'), count('storage writes')),
          FREE.queueOperationsPerMonth / MONTH_DAYS / OPERATIONS_PER_MESSAGE / count('messages'),
        );
        return [
          label,
          round(count('statements')),
          Object.keys(billed).map(count).map(round).join(' + '),
          perMillion,
          freeJobs < Infinity ? round(freeJobs) : '',
        ];
      }),
    ]),
  );
  return `${table}\n\nMeasured with ${describeSetup('bill')}.\n`;
}

/**
 * Builds the table of what each wait costs. When a workflow starts to wait, its function stays up for `suspendGrace`, and the
 * host bills that idle time. Cloudflare bills it only if the job runs in a Durable Object, and not if it runs in a user's
 * request.
 */
function waitTable(): string {
  const hosts = [
    ['Cloudflare', 3, 'objectSecond'],
    ['Vercel', 1, 'vercelSecond'],
    ['AWS Lambda', 1, 'lambdaSecond'],
  ] as const;
  return markdownTable(
    ['host', 'default', 'a million waits, at most'],
    hosts.map(([host, seconds, each]) => [
      host,
      `${seconds} s`,
      `$${(seconds * price(each)).toFixed(2)}`,
    ]),
  );
}

/** Adds maintenance to the rows of the table "Load per job", and says what one core can handle. */
function describeCapacity(): string {
  const { columns, rows } = readBenchTable('wide', 'WAL, kB');
  const total = (job: string, column: string): number => {
    if (!rows.some(([name]) => name === job)) throw new Error(`wide.json has no row ${job}.`);
    return rows
      .filter(([name]) => name === job || String(name).startsWith('maintenance:'))
      .reduce((sum, row) => sum + Number(row[columns.indexOf(column)]), 0);
  };
  const cpuMs = total('plain', 'CPU, ms');
  const diskKb = total('plain', 'disk, kB');
  // Half a core is 500 ms a second. Rounding down leaves a margin.
  const perSecond = Math.floor(500 / cpuMs / 50) * 50;
  const millionsPerDay = (perSecond * 86_400) / 1e6;
  const batchGain = Math.floor(cpuMs / total('batches of 50', 'CPU, ms'));
  return `A plain job costs Postgres about **${round(cpuMs)} ms of CPU time, ${round(total('plain', 'WAL, kB'))} kB of write-ahead log (WAL) and ${round(diskKb)} kB of disk**, from adding it to deleting it, without vacuum. So plan for a core that is half busy to handle ${perSecond} jobs per second, or ${round(millionsPerDay)} million per day. [In batches](../guides/batches.md), it handles about ${batchGain} times as many.

Check the disk first: that many jobs, kept for the default of 7 days, take about ${round(millionsPerDay * 7 * diskKb)} GB.
`;
}

function round(value: number): string {
  return value.toLocaleString('en-GB', { maximumSignificantDigits: 2 });
}
