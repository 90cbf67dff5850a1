/** The loads of `npm run bench -- package`, and the systems that run them. */

export const SYSTEMS = {
  leasehold: 'Leasehold',
  'leasehold-wake-url': 'Leasehold with wakeUrl',
  graphile: 'graphile-worker',
  'graphile-batched': 'graphile-worker, batched',
  'pg-boss': 'pg-boss, batched',
  dbos: 'DBOS',
} as const;
export type SystemName = keyof typeof SYSTEMS;

export interface Load {
  readonly name: string;
  /**
   * `backlog`: the queue is filled before the system starts. `steps`: the system runs, and its own process adds the jobs.
   * `latency`: the system runs, and another process adds one job now and then.
   */
  readonly kind: 'backlog' | 'steps' | 'latency';
  readonly jobs: number;
  readonly concurrency: number;
  /** The number of job types. Default: 1. */
  readonly types?: number;
  /** How long the job with this index waits, in ms. Default: it returns at once. */
  readonly waitMs?: (index: number) => number;
  /** Each slot of pg-boss fetches this many jobs. Otherwise one fetch fills all of its slots. */
  readonly jobsPerSlot?: number;
  /** The least ratio of Leasehold's rate to that of another system. */
  readonly targets?: Partial<Record<SystemName, number>>;
}

export const STEPS = 5;
/** The mean time between two jobs of a `latency` load. */
export const GAP_MS = 100;

export const LOADS: readonly Load[] = [
  {
    name: 'empty',
    kind: 'backlog',
    jobs: 10_000,
    concurrency: 10,
    jobsPerSlot: 50,
    targets: { 'pg-boss': 0.97 },
  },
  {
    name: 'io-20ms',
    kind: 'backlog',
    jobs: 5000,
    concurrency: 100,
    waitMs: () => 20,
    jobsPerSlot: 50,
    targets: { 'graphile-batched': 0.85, 'pg-boss': 0.97 },
  },
  {
    name: 'io-1s',
    kind: 'backlog',
    jobs: 300,
    concurrency: 100,
    waitMs: () => 1000,
    targets: { 'graphile-batched': 0.97, 'pg-boss': 0.97 },
  },
  {
    name: 'mixed',
    kind: 'backlog',
    jobs: 2000,
    concurrency: 20,
    waitMs: (index) => (index % 20 === 0 ? 300 : 0),
    jobsPerSlot: 50,
    targets: { 'graphile-batched': 0.95, 'pg-boss': 0.97 },
  },
  {
    name: '100-types',
    kind: 'backlog',
    jobs: 5000,
    concurrency: 10,
    types: 100,
    targets: { 'pg-boss': 0.97 },
  },
  { name: 'five-steps', kind: 'steps', jobs: 600, concurrency: 20, targets: { dbos: 3 } },
  { name: 'other-process', kind: 'latency', jobs: 25, concurrency: 10 },
];

/** The systems that run each kind of load. */
export const SYSTEMS_BY_KIND: Readonly<Record<Load['kind'], readonly SystemName[]>> = {
  backlog: ['leasehold', 'graphile', 'graphile-batched', 'pg-boss'],
  steps: ['leasehold', 'dbos'],
  latency: ['leasehold', 'leasehold-wake-url', 'graphile', 'graphile-batched', 'pg-boss'],
};
