/** An app with its own functions on Lambda. It sets nothing but its database and the function that runs jobs. */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { createTestDatabase } from '../support/database.ts';
import type { TestDatabase } from '../support/database.ts';
import { startCloud } from './support/cloud.ts';
import type { Cloud } from './support/cloud.ts';
import { buildLambda } from './support/lambda-build.ts';
import type { LambdaBuild } from './support/lambda-build.ts';
import type { LambdaFunction } from './support/lambda-function.ts';
import type { PlaceOrder } from './support/shop.ts';

/** What a rule of EventBridge sends once per minute. */
const EACH_MINUTE = { source: 'aws.events', 'detail-type': 'Scheduled Event', detail: {} };

let build: LambdaBuild;
let database: TestDatabase;
let cloud: Cloud;
let shop: LambdaFunction;
let worker: LambdaFunction;
beforeAll(async () => {
  build = await buildLambda('WorkerFunction', ['test/lambda/support/shop.ts']);
  database = await createTestDatabase({ clock: 'running' });
  await database.pool.query(
    'create table orders (id int primary key, has_receipt bool default false)',
  );
  cloud = await startCloud({ retriesMs: [] });
  const functionOf = (name: string, handler: string): LambdaFunction =>
    cloud.deploy({
      name,
      folder: build.folder,
      handler,
      timeoutMs: 60_000,
      concurrency: 2,
      log: () => undefined,
      env: {
        DATABASE_URL: database.pgUrl,
        LEASEHOLD_WORKER_FUNCTION: 'shop-work',
      },
    });
  shop = functionOf('shop', 'shop.placeOrder');
  worker = functionOf('shop-work', 'shop.work');
});
beforeEach(() => database.pool.query('truncate orders'));
afterAll(async () => {
  await cloud.close();
  await database.drop();
  rmSync(build.folder, { recursive: true, force: true });
});

const place = async (order: PlaceOrder): Promise<string> => (await shop.invoke(order)).kind;
const orders = async (): Promise<readonly unknown[]> =>
  (await database.pool.query<object>('select * from orders')).rows;

test('C.1 a job that a function adds in its transaction is started before the function is frozen', async () => {
  const before = cloud.invocations.length;
  expect(await place({ id: 1 })).toBe('returned');
  expect(cloud.invocations.slice(before)).toMatchObject([
    { event: { leasehold: 'work', queue: 'receipt.send' } },
  ]);
  await cloud.settled();
  expect(await orders()).toEqual([{ id: 1, has_receipt: true }]);
});

test('C.1 a job of a transaction that fails never exists', async () => {
  const before = cloud.invocations.length;
  expect(await place({ id: 2, soldOut: true })).toBe('threw');
  expect(cloud.invocations).toHaveLength(before);
  expect(await orders()).toEqual([]);
  expect((await database.pool.query('select 1 from leasehold.job_state')).rows).toEqual([]);
});

test('C.1 without Scheduler, a later job is started by the schedule of each minute', async () => {
  const before = cloud.invocations.length;
  expect(await place({ id: 3, receiptIn: '600 s' })).toBe('returned');
  expect([cloud.invocations.length, cloud.scheduler.calls]).toEqual([before, []]);
  await database.pool.query('update leasehold.job_state set run_at = now()');
  expect(await worker.invoke(EACH_MINUTE)).toMatchObject({ kind: 'returned' });
  await cloud.settled();
  expect(await orders()).toEqual([{ id: 3, has_receipt: true }]);
});
