import { createRequire } from 'node:module';
import { GCProfiler, getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import pg from 'pg';
import { openDatabaseTime } from '../job-cost/backend-time.ts';
import { walPosition } from '../job-cost/meter.ts';

export interface Cost {
  readonly statements: number;
  /** Processor time of this process, which has both the app and its callers. */
  readonly appMs: number;
  readonly postgresMs: number;
  /** The most memory that survived a garbage collection, above the level before the work. */
  readonly peakBytes: number;
  readonly walBytes: number;
  /** How much our tables have grown, with their indexes. */
  readonly diskBytes: number;
}

/** @param isRough saves the time of a full garbage collection, without which the peak is too low */
export type Meter = (
  work: () => Promise<unknown>,
  isRough: boolean,
) => Promise<{ cost: Cost; result: unknown }>;

/** Statements that begin with this are the benchmark's own, and aren't counted. */
export const UNCOUNTED = '/* uncounted */';

let statements = 0;
let collectGarbage: ((options?: { type: 'minor' }) => void) | undefined;

/** Gives a function that measures work in this process and in the database of `client`. */
export async function openMeter(client: pg.Client): Promise<Meter> {
  const gc = (collectGarbage ??= instrumentProcess());
  const postgresMicros = await openDatabaseTime(client);
  return async (work, isRough) => {
    if (!isRough) gc();
    await postgresMicros();
    const [wal, disk] = [await walPosition(client), await diskBytes(client)];
    const { used_heap_size: heap, external_memory: external } = getHeapStatistics();
    const collections = new GCProfiler();
    collections.start();
    const before = { statements, cpu: process.cpuUsage() };
    const result = await work();
    const { user, system } = process.cpuUsage(before.cpu);
    const sent = statements - before.statements;
    gc({ type: 'minor' }); // small work may not have caused a collection
    const peak = collections
      .stop()
      .statistics.map(({ afterGC }) => afterGC.heapStatistics)
      .reduce((most, left) => Math.max(most, left.usedHeapSize + left.externalMemory), 0);
    const cost = {
      statements: sent,
      appMs: (user + system) / 1000,
      postgresMs: (await postgresMicros()) / 1000,
      peakBytes: Math.max(0, peak - heap - external),
      walBytes: (await walPosition(client)) - wal,
      diskBytes: (await diskBytes(client)) - disk,
    };
    return { cost, result };
  };
}

/** Leaves out `job_state`, in which a finished job keeps nothing. */
async function diskBytes(client: pg.Client): Promise<number> {
  const { rows } = await client.query<{ bytes: number | null }>(
    `select sum(pg_total_relation_size(c.oid))::float8 as bytes from pg_catalog.pg_class c
     where c.relnamespace = to_regnamespace('leasehold') and c.relkind = 'r' and c.relname <> 'job_state'`,
  );
  return rows[0]?.bytes ?? 0;
}

/** Begins to count statements, and returns V8's `gc`. */
function instrumentProcess(): NonNullable<typeof collectGarbage> {
  // The peers and the product each have their own copy of the driver.
  const ours = createRequire(new URL('../../../', import.meta.url))('pg') as typeof pg;
  for (const { prototype } of new Set([pg.Client, ours.Client])) {
    const query = Reflect.get(prototype, 'query') as (...args: unknown[]) => unknown;
    Reflect.set(prototype, 'query', function (this: pg.Client, ...args: unknown[]) {
      if (typeof args[0] !== 'string' || !args[0].startsWith(UNCOUNTED)) statements += 1;
      return query.apply(this, args);
    });
  }
  setFlagsFromString('--expose-gc');
  return runInNewContext('gc') as NonNullable<typeof collectGarbage>;
}
