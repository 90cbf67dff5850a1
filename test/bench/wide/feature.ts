/** What an entry in the table of features consists of. */
import { crc32 } from 'node:zlib';
import type pg from 'pg';
import type { NodeJobs, NodeOptions } from '../../../functions/platforms/node/leasehold.ts';
import type { CliClient } from '../../../infra/cli/cli.ts';
import type { NeonHttp } from '../../../shared/database/adapters.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import type { BenchDatabase } from '../support/bench-database.ts';

export const INTERFACES = ['code', 'http', 'sql', 'cli', 'mcp', 'kit'] as const;
export type Interface = (typeof INTERFACES)[number];

/** The measured work. Unless its feature has `count`, it returns how many items it has seen. */
export type Case<Given> = (given: Given) => Promise<unknown>;

export interface Feature extends Partial<Record<Interface, Case<Round>>> {
  readonly name: string;
  /** The most items in a usual round. Ten times as many must be within the product's limits. */
  readonly size: number;
  /** The options of `leasehold()`. Default: only the job `plain`. */
  readonly app?: NodeOptions;
  /** Runs before each round, and isn't measured. */
  readonly prepare?: Case<Round>;
  /** Reads from the database how many items were done. A round fails unless that is `n`. */
  readonly count?: (round: Round) => Promise<number>;
  readonly peer?: Peer;
  /** The feature's label in the table for capacity planning. Default: it isn't in that table. */
  readonly capacity?: string;
}

export interface Shape {
  /** How many items there are: jobs, steps, events, lines or queues. */
  readonly n: number;
  /** How many different keys the items share, where a feature has keys. */
  readonly keys: number;
  /** Random text of 20 to 200 characters, for payloads. */
  readonly text: string;
}

/** An app with an empty database, and each way to reach it. */
export interface Round extends Shape {
  readonly jobs: NodeJobs;
  readonly pool: pg.Pool;
  readonly neon: NeonHttp;
  readonly client: CliClient;
  readonly api: CliClient['api'];
  /** The ids of the jobs that `prepare` has added with `addJobs`. */
  readonly ids: string[];
  sql<Row = Record<string, unknown>>(this: void, text: string, values?: unknown[]): Promise<Row[]>;
  /** Runs a command with `--json`, and returns its output. Throws unless it exits with 0. */
  cli<Output>(this: void, args: readonly string[], stdin?: unknown): Promise<Output>;
  /** Calls a tool, and returns its result. Throws if that is an error. */
  mcp<Output>(this: void, tool: string, input: object): Promise<Output>;
  /** Runs a worker until all jobs have ended or are dead. */
  work(this: void): Promise<void>;
}

/** Another system that does the same work, in a database of its own. */
export interface Peer {
  readonly name: 'pg-boss' | 'DBOS' | 'plain SQL';
  open(database: BenchDatabase): Promise<{
    begin(shape: Shape): Promise<PeerRound>;
    close(): Promise<unknown>;
  }>;
}

export interface PeerRound {
  work(this: void): Promise<unknown>;
  /** How many items were done. Default: what `work` returns. */
  count?(this: void): Promise<number>;
}

/** The name is part of the seed, so that a feature has the same shape when it runs alone. */
export function drawShape({ name, size }: Feature, seed: number, scale: number): Shape {
  const random = new SeededRandom(crc32(`${seed} ${name}`));
  const letters = range(random.between(20, 200)).map(() => random.below(36).toString(36));
  return {
    n: Math.max(2, Math.round((size * scale * random.between(80, 100)) / 100)),
    keys: random.pick([1, 2, 7, 20]),
    text: letters.join(''),
  };
}

export function range(length: number): number[] {
  return Array.from({ length }, (_, index) => index);
}

/** Runs `work` for each item, one after another, and returns how many there were. */
export async function each<Item>(
  items: readonly Item[],
  work: (item: Item) => unknown,
): Promise<number> {
  for (const item of items) await work(item);
  return items.length;
}

/** Reads pages until one has no cursor, and returns the sum of their counts. */
export async function sumPages<Cursor>(
  read: (cursor: Cursor | undefined) => Promise<readonly [number, Cursor | null | undefined]>,
): Promise<number> {
  let sum = 0;
  let cursor: Cursor | undefined;
  do {
    const [count, next] = await read(cursor);
    sum += count;
    cursor = next ?? undefined;
  } while (cursor !== undefined);
  return sum;
}
