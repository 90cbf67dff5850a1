/** The loads of `npm run bench -- functions`, and the systems that run them. */

export const SYSTEMS = {
  leasehold: 'Leasehold',
  several: 'with jobsPerInvocation: 20',
  minimal: 'minimal queue',
};
export type SystemName = keyof typeof SYSTEMS;

/** The distance to Postgres, unless a load says otherwise. */
export const ROUND_TRIP_MS = 5;

export interface Load {
  readonly name: string;
  readonly jobs: number;
  readonly jobMs: number;
  /** How many jobs can run at once. */
  readonly slots: number;
  /** Whether all jobs have the same ordering key. */
  readonly hasKey?: boolean;
}

export interface WorkerdLoad extends Load {
  /** The app's option. Without it, the default of 100 applies. */
  readonly maxConcurrency?: number;
  /** Cloudflare's plan. On the free one, which is the default, its budget of subrequests pauses jobs. */
  readonly plan?: 'paid';
  readonly roundTripMs?: number;
  /** Jobs are added one by one, with this pause. Without it, they are added as one list. */
  readonly gapMs?: number;
  /** What each job does besides its wait. See `race.ts`. */
  readonly kind?: 'fails-once' | 'five-steps' | 'finish';
  /** The size of the SQL endpoint's pool. Default: 20. */
  readonly connections?: number;
  /** The least share of the minimal queue's rate. */
  readonly bound?: number;
}

const TEN = { jobMs: 20, slots: 10, maxConcurrency: 10 };
const KEY = { jobMs: 0, slots: 1, hasKey: true, maxConcurrency: 10 };

/** Returns a load at the usual distance, and again at 20 ms. */
function atBothDistances(load: WorkerdLoad, near: number, far: number): WorkerdLoad[] {
  return [
    { ...load, bound: near },
    { ...load, name: `${load.name}-20ms`, roundTripMs: 20, bound: far },
  ];
}

export const WORKERD_LOADS: readonly WorkerdLoad[] = [
  ...atBothDistances({ name: 'ten-slots', jobs: 300, ...TEN }, 0.8, 1),
  { name: 'ten-slots-far', jobs: 200, ...TEN, roundTripMs: 50, bound: 1.25 },
  ...atBothDistances({ name: 'one-key', jobs: 60, ...KEY }, 1.1, 1.5),
  ...atBothDistances({ name: 'fails-once', kind: 'fails-once', jobs: 150, ...TEN }, 0.7, 0.9),
  ...atBothDistances({ name: 'five-steps', kind: 'five-steps', jobs: 100, ...TEN }, 0.5, 0.75),
  { name: 'five-steps-paid', kind: 'five-steps', jobs: 100, ...TEN, plan: 'paid' },
  ...atBothDistances({ name: 'finish', kind: 'finish', jobs: 200, ...TEN }, 0.7, 0.85),
  { name: 'two-connections', jobs: 300, ...TEN, connections: 2 },
  { name: '100-slots', jobs: 600, jobMs: 20, slots: 100 },
  { name: 'lone-job', jobs: 20, jobMs: 0, slots: 1, gapMs: 200 },
];

export const VIRTUAL_HOSTS = {
  cloudflare: 'Cloudflare',
  lambda: 'Lambda',
  'several-free': "Cloudflare's free plan, with jobsPerInvocation: 20",
  'several-paid': "Cloudflare's paid plan, with jobsPerInvocation: 20",
};
export type VirtualHost = keyof typeof VIRTUAL_HOSTS;

/** The options of the hosts that run several jobs in an invocation. */
export const SEVERAL: Partial<Record<VirtualHost, object>> = {
  'several-free': { plan: 'free', jobsPerInvocation: 20 },
  'several-paid': { plan: 'paid', jobsPerInvocation: 20 },
};

/** Each name is also a job type of `virtual-app.ts`. */
export const VIRTUAL_LOADS: readonly Load[] = [
  { name: 'ten-slots', jobs: 200, jobMs: 20, slots: 10 },
  { name: 'one-key', jobs: 60, jobMs: 0, slots: 1, hasKey: true },
  { name: 'tenants', jobs: 200, jobMs: 20, slots: 10 },
  { name: 'fails-once', jobs: 100, jobMs: 20, slots: 10 },
];

/** What Cloudflare bills for Durable Objects, apart from their time. It doesn't bill a Worker for calling itself. */
export interface Billed {
  objectRequests: number;
  storageWrites: number;
}
