/** Whatever isn't the client of a supported library is rejected with our own error, however much it looks like one. */
// @module-tag slow
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzleOverSqlite } from 'drizzle-orm/sqlite-proxy';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { withReplicas } from 'drizzle-orm/pg-core';
import { uuidv7 } from 'uuidv7';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { processInOrder, processOnce } from '../../../functions/package/inbox.ts';
import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { DRIVERS, openDriver } from './support/drivers.ts';

let handle: (ctx: JobContext) => Promise<unknown>;
const mail = defineJob({ type: 'mail', run: () => undefined });
const ship = defineJob({ type: 'ship', maxAttempts: 1, run: (_job, ctx) => handle(ctx) });
const placed = defineEvent({ type: 'placed', key: () => 'order' });
const { app, jobs, work, stored } = withJobs(await useApp({ jobs: [mail, ship] }));
const { pool, pgUrl } = app.database;

const LIBRARIES = 'postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM';
const REJECTED = {
  name: 'LeaseholdError',
  code: 'invalid_request',
  message: expect.stringContaining(LIBRARIES) as string,
};

const method = vi.fn<() => undefined>();
const withMethods = (...names: string[]): object =>
  Object.fromEntries(names.map((name) => [name, method]));

/** Names that several libraries use. */
const COMMON = 'query execute transaction begin batch raw sql connect commit rollback'.split(' ');
const UNKNOWN: [string, unknown][] = [
  ['a URL', 'postgres://localhost/shop'],
  ['an object without a prototype', Object.create(null)],
  ['a promise of a pool', Promise.resolve(pool)],
  ['every common method', withMethods(...COMMON)],
  ...[
    ['query'],
    ['transaction', 'execute'],
    ['transaction', 'query'],
    ['transaction', 'raw'],
    ['execute', 'batch'],
    ['begin', 'unsafe'],
    ['$transaction'],
    ['$queryRawUnsafe'],
    ['transactional', 'execute'],
    ['transaction', 'selectFrom'],
    ['withoutPlugins'],
    ['getRepository', 'transaction', 'query'],
    ['toSql', 'query', 'execute', 'transaction'],
  ].map((names): [string, unknown] => [names.join(' and '), withMethods(...names)]),
  ['half of a pool', { totalCount: 0, ...withMethods('connect', 'query') }],
  ['a model of Sequelize', { sequelize: withMethods('getQueryInterface', 'query') }],
  ['Drizzle over SQLite', drizzleOverSqlite(async () => ({ rows: [] }))],
];

const callback = vi.fn<() => Promise<void>>();

async function expectRejected(db: never): Promise<void> {
  const receipt = { consumer: 'stock', sender: 'shop', event: { id: uuidv7() } };
  const event = { id: uuidv7(), aggregateType: 'order', aggregateId: '1', version: 1 };
  const tx = { tx: db };
  for (const call of [
    () => jobs.transaction(db, callback),
    () => jobs.transaction(db, [mail.job()]),
    () => processOnce(db, receipt, callback),
    () => processOnce(db, receipt, []),
    () => processInOrder(db, { ...receipt, event: event as never }, callback),
    () => jobs.enqueue(mail, undefined, tx),
    () => jobs.publish(placed, undefined, tx),
    () => jobs.cancel(uuidv7(), tx),
    () => jobs.reschedule(uuidv7(), { runAt: new Date(), ...tx }),
    () => jobs.sendSignal(uuidv7(), 'go', 1, tx),
    () => jobs.schedules.delete('daily', tx),
  ])
    await expect(call()).rejects.toMatchObject(REJECTED);

  for (handle of [
    (ctx: JobContext) => ctx.finish(db, callback),
    (ctx: JobContext) => ctx.finish(db, []),
    (ctx: JobContext) => ctx.transaction('save', db, callback),
  ]) {
    const { id } = await jobs.enqueue(ship);
    await work('ship');
    expect(JSON.stringify(await stored(id))).toContain(LIBRARIES);
    await expect(runOnce(ship)).rejects.toThrow(LIBRARIES);
  }
}

test.each(UNKNOWN)('every transactional call rejects %s', async (_, db) => {
  await expectRejected(db as never);
  expect(callback).not.toHaveBeenCalled();
  expect(method).not.toHaveBeenCalled();
});

test('a client that returns without running the callback does not pass for a commit', async () => {
  const db = Object.assign(drizzle(pool), { transaction: () => ({ _tag: 'Effect' }) });
  await expect(jobs.transaction(db as never, async () => 1)).rejects.toMatchObject(REJECTED);
});

test('Drizzle is recognized with replicas, and in a proxy', async () => {
  const lazy = new Proxy({}, { get: (_, name) => Reflect.get(db, name) as unknown });
  const db = drizzle1({ client: pool });
  for (const client of [withReplicas(drizzle(pool), [drizzle(pool)]), lazy as typeof db]) {
    const { id } = await jobs.transaction(client, (tx) => jobs.enqueue(mail, undefined, { tx }));
    expect(await stored(id)).toMatchObject({ state: 'queued' });
  }
});

describe('a real client in the wrong place', { tags: 'slow' }, () => {
  test("Prisma 8's serverless client is rejected until it has connected", async () => {
    const { createServerlessPrisma8 } = await import('./support/prisma-8-client.ts');
    await expectRejected(createServerlessPrisma8() as never);
    expect(callback).not.toHaveBeenCalled();
  });

  test("Prisma 8's client is not taken for a pool, although it has `connect` and `query`", async () => {
    const driver = await openDriver('Prisma 8', pgUrl);
    onTestFinished(() => driver.close());
    const other = leasehold({ jobs: [mail], database: driver.db as never });
    await expect(other.enqueue(mail)).rejects.toThrow('must be a pg Pool');
  });

  test.each(Object.keys(DRIVERS))('%s takes no list of queries', async (name) => {
    const driver = await openDriver(name, pgUrl);
    onTestFinished(() => driver.close());
    const adding = jobs.transaction(driver.db as never, [mail.job()]);
    await expect(adding).rejects.toMatchObject(REJECTED);
  });
});
