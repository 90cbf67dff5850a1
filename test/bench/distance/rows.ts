/** What `npm run bench -- distance` measures, and the handlers that all systems share. This file also runs on workerd. */

export const SLOTS = 10;
const STEPS = 10;

export const SYSTEMS = {
  leasehold: 'Leasehold',
  graphile: 'graphile-worker',
  'pg-boss': 'pg-boss',
  bullmq: 'BullMQ',
  dbos: 'DBOS',
  openworkflow: 'OpenWorkflow',
  workerd: 'Leasehold on workerd',
  'cron-host': 'Leasehold on a cron host',
};
export type SystemName = keyof typeof SYSTEMS;

export interface Row {
  readonly name:
    | 'empty'
    | 'io-20ms'
    | '30-types'
    | 'ordering-key'
    | 'limit-of-5'
    | 'two-tenants'
    | 'ten-steps'
    | 'call'
    | 'result';
  readonly systems: readonly SystemName[];
  /** So many jobs wait at the start, and the figure is a rate. Without it, jobs come one by one, and the figure is a latency. */
  readonly backlog?: number;
  /** How many handlers may run at once. */
  readonly slots: number;
  readonly types?: number;
  readonly waitMs?: number;
  /** The jobs take turns among this many ordering keys. */
  readonly keys?: number;
}

const QUEUES = ['leasehold', 'graphile', 'pg-boss', 'bullmq'] as const;
const WORKFLOWS = ['leasehold', 'dbos', 'openworkflow'] as const;

/** On workerd, the benchmark `functions` measures the loads `io-20ms` and `ordering-key`. */
export const ROWS: readonly Row[] = [
  { name: 'empty', systems: QUEUES, backlog: 10_000, slots: SLOTS },
  {
    name: 'io-20ms',
    systems: [...QUEUES, 'dbos', 'openworkflow'],
    backlog: 1000,
    slots: SLOTS,
    waitMs: 20,
  },
  { name: '30-types', systems: QUEUES, backlog: 1000, slots: SLOTS, waitMs: 20, types: 30 },
  {
    name: 'ordering-key',
    systems: [...QUEUES, 'dbos', 'cron-host'],
    backlog: 100,
    slots: 1,
    keys: 1,
  },
  {
    name: 'limit-of-5',
    systems: ['leasehold', 'bullmq', 'dbos', 'workerd', 'cron-host'],
    backlog: 500,
    slots: 5,
    waitMs: 20,
  },
  {
    name: 'two-tenants',
    systems: ['leasehold', 'graphile', 'pg-boss', 'workerd', 'cron-host'],
    backlog: 200,
    slots: 2,
    waitMs: 20,
    keys: 2,
  },
  { name: 'ten-steps', systems: [...WORKFLOWS, 'workerd'], slots: SLOTS },
  { name: 'call', systems: [...WORKFLOWS, 'workerd', 'cron-host'], slots: SLOTS },
  { name: 'result', systems: [...WORKFLOWS, 'bullmq'], slots: SLOTS, waitMs: 200 },
];

export interface Payload {
  readonly index: number;
}

/** One system, set up for one row. */
export interface System {
  /** Adds a backlog in the fastest way. */
  fill(payloads: Payload[]): Promise<unknown>;
  start(): Promise<unknown>;
  /** Adds one job, and returns the function that waits for its result. */
  add?(payload: Payload): Promise<() => Promise<unknown>>;
}

/** The part of a workflow's context that the rows need. */
interface Workflow {
  step(name: string, run: () => Promise<number>): Promise<unknown>;
  call(): Promise<unknown>;
}

export type Handler = (payload: Payload, workflow?: Workflow) => Promise<void>;

export interface Observed {
  /** When each handler started, in ms since 1970. */
  readonly starts: number[];
  /** The most handlers of a backlog that ran at once. */
  peak: number;
  /** In ms, one for each job of a latency row. */
  readonly latencies: number[];
}

/** Opens a system with the handler of a row, and returns the commands that the benchmark sends to it. */
export function createCommands(row: Row, open: (handler: Handler) => System | Promise<System>) {
  const observed: Observed = { starts: [], peak: 0, latencies: [] };
  const begun = new Map<number, number>();
  // A replay passes the same line again, so the first time counts.
  const begin = (index: number) => begun.set(index, begun.get(index) ?? performance.now());
  const end = (index: number) =>
    observed.latencies.push(performance.now() - Number(begun.get(index)));
  let running = 0;

  const system = open(async ({ index }, workflow) => {
    observed.starts.push(Date.now());
    if (row.name === 'ten-steps') {
      for (let n = 0; n < STEPS; n += 1)
        await workflow?.step(`step-${n}`, () => Promise.resolve(n));
      end(index);
    } else if (row.name === 'call') {
      begin(index);
      await workflow?.call();
      end(index);
    } else if (row.name === 'result') {
      // A fixed time would keep step with the caller's polls.
      await sleep(Number(row.waitMs) * (0.5 + Math.random()));
      begin(index);
    } else {
      observed.peak = Math.max(observed.peak, (running += 1));
      await (row.waitMs === undefined ? Promise.resolve() : sleep(row.waitMs));
      running -= 1;
    }
  });
  return {
    fill: async (length: number) => {
      await (await system).fill(Array.from({ length }, (_, index) => ({ index })));
    },
    start: async () => {
      await (await system).start();
    },
    add: async (index: number) => {
      if (row.name === 'ten-steps') begin(index);
      const result = await (await system).add?.({ index });
      if (row.name !== 'result') return;
      await result?.();
      end(index);
    },
    observed: () => Promise.resolve(observed),
  };
}

export function typeNames({ types = 1 }: Row): string[] {
  return Array.from({ length: types }, (_, index) => `type-${index}`);
}

export function getKey({ keys }: Row, { index }: Payload): string | undefined {
  return keys === undefined ? undefined : `key-${index % keys}`;
}

/** Whether the database must hold the jobs to the row's slots, as it would across processes. */
export function hasGlobalLimit({ name }: Row): boolean {
  return name === 'ordering-key' || name === 'limit-of-5';
}

/** The types take turns. */
export function pick<Type>(types: readonly Type[], { index }: Payload): Type {
  return types[index % types.length] as Type;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
