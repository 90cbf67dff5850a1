/** The jobs of the `options` benchmark, and what a system needs to run them. */
import type { Payload } from '../package/systems.ts';

export const SYSTEMS = {
  leasehold: 'Leasehold',
  graphile: 'graphile-worker',
  'pg-boss': 'pg-boss',
  bullmq: 'BullMQ',
};
export type SystemName = keyof typeof SYSTEMS;

/**
 * The peers that can be the best in each row. BullMQ needs a statement per job, and ran children at a tenth of pg-boss's rate,
 * so it runs only what no other peer can. graphile-worker always waits 2.7 s before a first retry, which made it half as fast
 * as pg-boss in `fails-once`.
 */
export const ROWS = {
  plain: ['graphile', 'pg-boss'],
  priorities: ['graphile', 'pg-boss'],
  'dedup-keys': ['graphile', 'pg-boss'],
  'unique-keys': ['pg-boss'],
  tenants: ['pg-boss'],
  'ordering-keys': ['graphile', 'pg-boss'],
  log: ['bullmq'],
  children: ['pg-boss'],
  limit: ['bullmq'],
  enqueue: ['graphile', 'pg-boss'],
  'fails-once': ['pg-boss'],
  finish: ['pg-boss'],
  combined: [],
} satisfies Record<string, SystemName[]>;
export type Row = keyof typeof ROWS;

export const SLOTS = 100;
export const JOB_MS = 20;
export const ORDERING_KEYS = 300;
const TENANTS = 30;
/** Jobs per second. No system gets near it, so the `limit` row measures only the bookkeeping. */
export const RATE_LIMIT = 100_000;

export const ownKey = ({ index }: Payload): string => `own-${index}`;
export const orderingKey = ({ index }: Payload): string => `key-${index % ORDERING_KEYS}`;
export const tenant = ({ index }: Payload): string => `tenant-${index % TENANTS}`;

/** The payload of the job that waits for all others in the `children` row. */
export const PARENT: Payload = { index: -1 };

export interface Setup {
  readonly row: Row;
  readonly payloads: readonly Payload[];
  /** The job's own work, which is the same in every system. In `fails-once`, its first call for each job throws. */
  readonly work: (payload: Payload) => Promise<void>;
}

/** In every system, the jobs are called `job`, and those that they add are called `next`. */
export interface System {
  /** Connects and creates the queues, so that `add` is timed without that. */
  prepare?(): Promise<unknown>;
  /** Adds all jobs in one call. */
  add(): Promise<unknown>;
  start(): Promise<unknown>;
}
