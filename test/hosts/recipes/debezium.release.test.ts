/** Each claim about Debezium in docs/guides/brokers.md, in Kafka Connect with the page's settings. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test } from 'vitest';

import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { migrate } from '../../../infra/migrate.ts';
import { unpackPreviousRelease } from '../../proofs/upgrade/previous-release.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { hasPeer } from '../../support/peers.ts';
import {
  createSystem,
  expectAllInOrder,
  POLLING,
  VERY_LONG,
  type System,
} from './support/kafka-shop.ts';

/** Postgres doesn't drop a slot that is in use, so this first disconnects its reader. */
function dropSlot({ shopDb }: System) {
  const drop = `select pg_terminate_backend(active_pid, 60000) from pg_replication_slots;
    select pg_drop_replication_slot('leasehold_outbox')`;
  return expect.poll(() => shopDb.pool.query(drop), POLLING).toBeDefined();
}

/** Runs the page's commands for a lost slot. */
async function resetOffsets(CONNECT_URL: string) {
  const [{ text }] = samplesOf({ text: readIfPresent('docs/guides/brokers.md') ?? '' }, 'sh');
  const env = { PATH: process.env['PATH'], CONNECT_URL };
  await promisify(execFile)('sh', ['-e', '-c', text], { env });
}

describe.runIf(hasPeer('kafka') && hasPeer('debezium'))('with Debezium', VERY_LONG, () => {
  test('S4.10 an app switches from `publisher` and back, and the heartbeat confirms its last events', async () => {
    const system = await createSystem();
    system.startStock();
    const shop = system.startShop();
    await system.append(3, 2);
    await system.untilPublished();
    await shop.stop();

    await system.append(3, 2);
    const connect = await system.createConnect();
    connect.start();
    const watcher = system.startShop('watching-shop.ts');
    await expectAllInOrder(system);
    await system.append(3, 2);
    await expectAllInOrder(system);
    await system.untilPublished();
    expect(await system.readProblems()).toEqual([]);

    await watcher.stop();
    system.startShop();
    await connect.kill();
    await dropSlot(system);
    await system.append(3, 2);
    await expectAllInOrder(system);
    await system.untilPublished();
    expect(await system.readProblems()).toEqual([]);
  });

  test('S4.10 a dropped slot loses no event, whether Connect is stopped or only disconnected', async () => {
    const system = await createSystem();
    const connect = await system.createConnect();
    connect.start();
    system.startStock();
    system.startShop('watching-shop.ts');
    await system.append(3, 2);
    await system.untilPublished();

    for (const isRunning of [false, true]) {
      const published = await system.countPublished();
      if (!isRunning) await connect.kill();
      await dropSlot(system);
      await system.append(3, 2);
      await expect
        .poll(system.readProblems, POLLING)
        .toMatchObject([{ kind: 'stuck_relay', cause: 'slot', severity: 'critical' }]);
      if (!isRunning) connect.start();
      await expect.poll(connect.readTaskState, POLLING).toBe('FAILED');
      expect(await system.countPublished()).toBe(published);

      await resetOffsets(connect.url);
      await expectAllInOrder(system);
      await system.untilPublished();
      expect(await system.readProblems()).toEqual([]);
    }
  });

  test('S4.10 `migrate` upgrades the previous release under a running connector', async () => {
    const previous = await unpackPreviousRelease();
    onTestFinished(() => previous.remove());
    const log = () => undefined;
    const system = await createSystem({
      migrateShop: (connectionString) => previous.library.migrate({ connectionString, log }),
    });
    const connect = await system.createConnect();
    connect.start();
    system.startStock();
    for (const _ of ['snapshot', 'log']) {
      await system.append(3, 2);
      await expectAllInOrder(system);
    }

    await migrate({ connectionString: system.shopDb.url, log });
    system.startShop('watching-shop.ts');
    await system.append(3, 2);
    await expectAllInOrder(system);
    await system.untilPublished();

    // The next snapshot needs the role's grants.
    await connect.kill();
    await system.append(3, 2);
    connect.start();
    await expectAllInOrder(system);
    await expect.poll(system.countPublished, POLLING).toBe(24);
  });

  test('S4.10 10,000 events are applied once and in order, while every program is killed', async () => {
    const system = await createSystem();
    const connect = await system.createConnect();
    connect.start();
    const [shop, stock] = [system.startShop('watching-shop.ts'), system.startStock()];
    const killConnect = async () => {
      await connect.kill();
      connect.start();
    };
    const faults = [killConnect, system.killBroker, stock.kill, system.restartPostgres, shop.kill];
    await system.appendDuring(faults);
    await expectAllInOrder(system);
    // `killBroker` adds one.
    await expect.poll(system.countPublished, POLLING).toBe(10_001);
  });
});
