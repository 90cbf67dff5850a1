/**
 * Measures each feature through each interface that offers it, at a usual size and at ten times
 * that. To add a feature, add an entry to one of the tables in `wide/features/`.
 */
import assert from 'node:assert/strict';
import { migrate } from '../../infra/migrate.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchContext } from './support/bench.ts';
import { drawShape, INTERFACES } from './wide/feature.ts';
import type { Case, Feature, Interface, Round, Shape } from './wide/feature.ts';
import { ADDING } from './wide/features/adding.ts';
import { CAPACITY } from './wide/features/capacity.ts';
import { EVENTS } from './wide/features/events.ts';
import { MANAGING } from './wide/features/managing.ts';
import { READING } from './wide/features/reading.ts';
import { RUNNING } from './wide/features/running.ts';
import { TESTING } from './wide/features/testing.ts';
import { WEBHOOKS } from './wide/features/webhooks.ts';
import { WORKFLOWS } from './wide/features/workflows.ts';
import { openMeter } from './wide/meter.ts';
import type { Cost, Meter } from './wide/meter.ts';
import { GROWTH, toResult } from './wide/rows.ts';
import type { Row } from './wide/rows.ts';
import { openStage } from './wide/stage.ts';

const FEATURES = [
  ...ADDING,
  ...RUNNING,
  ...WORKFLOWS,
  ...EVENTS,
  ...WEBHOOKS,
  ...TESTING,
  ...READING,
  ...MANAGING,
  ...CAPACITY,
];
const ALL = { seed: 1, features: FEATURES.map(({ name }) => name), interfaces: INTERFACES };

export const wide: Bench<typeof ALL & { scale: number }> = {
  name: 'wide',
  summary: 'each feature through each interface, at a usual size and at ten times that',
  full: { ...ALL, scale: 1 },
  short: {
    ...ALL,
    // The rows for capacity planning differ only in their options, so a few show that they work.
    features: ALL.features.filter((name) => !/^life-(?!plain$|three-steps|outbox)/.test(name)),
    scale: 0.02,
  },
  run: async (context, { seed, scale, features, interfaces }) => {
    const template = await context.server.database('wide_template');
    const rows: Row[] = [];
    try {
      await migrate({ connectionString: template.url });
      for (const feature of FEATURES) {
        const ways = interfaces.filter((way) => feature[way] !== undefined);
        if (!features.includes(feature.name) || ways.length === 0) continue;
        const shape = drawShape(feature, seed, scale);
        rows.push(...(await measureFeature(context, template, feature, ways, shape)));
      }
    } finally {
      await template.drop();
    }
    if (rows.length === 0) throw new Error('None of these features has one of these interfaces.');
    return toResult(rows);
  },
};

async function measureFeature(
  context: BenchContext,
  template: BenchDatabase,
  feature: Feature,
  ways: readonly Interface[],
  shape: Shape,
): Promise<Row[]> {
  const { name, peer } = feature;
  const large = { ...shape, n: shape.n * GROWTH };
  const peerCost = await measurePeer(context, feature, shape, large);
  return await withDatabase(context, template, async (database, meter) => {
    const stage = await openStage(database, feature);
    const measure = async (way: Interface, size: Shape, isWarmUp = false): Promise<Cost> => {
      context.progress.show(`${name}, ${way}: ${size.n}`);
      const round = stage.round(size);
      // The test kit has no database, so its cases also count for themselves.
      const { prepare, count } = way === 'kit' ? ({} as Partial<Feature>) : feature;
      if (way !== 'kit') await stage.clear();
      await prepare?.(round);
      const work = () => (feature[way] as Case<Round>)(round);
      try {
        const { cost, result } = await meter(work, isWarmUp || context.short);
        const done = count ? await count(round) : result;
        assert.equal(done, size.n, 'The work was not done');
        return cost;
      } catch (cause) {
        throw new Error(`${name}, ${way}, size ${size.n}: ${String(cause)}`, { cause });
      }
    };
    try {
      const rows: Row[] = [];
      for (const way of ways) {
        if (!context.short) await measure(way, shape, true);
        const costs = { usual: await measure(way, shape), large: await measure(way, large) };
        // A peer has a database to keep, and the test kit has none.
        const other =
          peer && peerCost && way !== 'kit' ? { name: peer.name, cost: peerCost } : undefined;
        rows.push({ feature, way, size: large.n, ...costs, peer: other });
      }
      return rows;
    } finally {
      await stage.close();
    }
  });
}

async function measurePeer(
  context: BenchContext,
  { name, peer }: Feature,
  usual: Shape,
  large: Shape,
): Promise<Cost | undefined> {
  if (peer === undefined) return undefined;
  context.progress.show(`${name}, ${peer.name}`);
  return await withDatabase(context, undefined, async (database, meter) => {
    const system = await peer.open(database);
    const measure = async (size: Shape): Promise<Cost> => {
      const { work, count } = await system.begin(size);
      const { cost, result } = await meter(work, size === usual || context.short);
      assert.equal(
        (await count?.()) ?? result,
        size.n,
        `${name}: ${peer.name} did not do the work`,
      );
      return cost;
    };
    try {
      if (!context.short) await measure(usual);
      return await measure(large);
    } finally {
      await system.close();
    }
  });
}

async function withDatabase<Value>(
  { server }: BenchContext,
  template: BenchDatabase | undefined,
  use: (database: BenchDatabase, meter: Meter) => Promise<Value>,
): Promise<Value> {
  const database = await server.database('wide', template);
  try {
    const client = await database.connect();
    // Waiting for the disk takes no processor time, so it would only make the run longer.
    await client.query(`alter database ${database.name} set synchronous_commit = off`);
    return await use(database, await openMeter(client));
  } finally {
    await database.drop();
  }
}
