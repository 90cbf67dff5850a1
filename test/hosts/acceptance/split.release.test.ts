/** An app of two deployments in which nothing else happens. Each write comes while both are asleep, so only its own wake-up can start the job. */
import { describe, expect, test } from 'vitest';

import { openTransaction, POLLING, useHost } from '../support/deploy.ts';
import type { Shop } from '../support/deploy.ts';
import { lambdaHost } from '../support/lambda/host.ts';
import { expectApplied, useReceiver } from '../support/receiver.ts';
import {
  asFront,
  asPublisher,
  expectRuns,
  overUrl,
  SPLIT_APP,
  twoFunctions,
  twoWorkers,
  untilAsleep,
  write,
} from '../support/split.ts';
import { vercelHost } from '../support/vercel/host.ts';

const vercel = vercelHost('queues', SPLIT_APP);
const PROBLEMS = /nobody_to_wake|wake_failed|app_not_found|timer_check_failed|worker_start_failed/g;

const quietly: typeof write = async (shop, ...rest) => {
  await untilAsleep(shop);
  return await write(shop, ...rest);
};

async function untilEvent(shop: Shop, id: string, type: string): Promise<void> {
  const read = () => shop.select('select type from leasehold.job_events where job_id = $1', id);
  await expect.poll(read, POLLING).toContain(type);
}

/** Fires an overdue wake-up, for which Scheduler would take another minute. Returns how far away it was, in milliseconds. */
async function fireIfOverdue({ host }: Shop): Promise<number> {
  const inMs = Math.min(...(await host.wakeUps())) - Date.now();
  if (inMs < -1000) await host.fireTimer();
  return inMs;
}

describe.each([
  ['two Workers', twoWorkers, 'LEASEHOLD_TIMER must'],
  ['two Lambda functions', twoFunctions, 'LEASEHOLD_WORKER_FUNCTION must'],
  ['two Vercel projects', overUrl(vercel, vercel), 'wakeUrl must'],
  ['a Worker and Lambda', overUrl(twoWorkers, lambdaHost({}, SPLIT_APP)), 'wakeUrl must'],
])('%s', { timeout: 180_000 }, (_, layout, cure) => {
  const deploy = useHost(layout);
  const receiver = useReceiver();

  test('each write of the producer starts its job', async () => {
    const shop = await deploy(asFront('producer'));
    shop.observer.release();
    for (const name of ['delay', 'list', 'publish'] as const) {
      await quietly(shop, name, { name });
      await expectRuns(shop, name, name === 'list' ? 7 : 1);
    }

    // A single deployment needs no pass of the dispatcher for one job. But the list has left a wake-up behind, which checks on
    // its workers a few seconds later, and whose passes must not be counted.
    const getQuietMs = async (): Promise<number> => {
      await untilAsleep(shop);
      return await fireIfOverdue(shop);
    };
    await expect.poll(getQuietMs, { timeout: 60_000 }).toBeGreaterThan(20_000);
    const before = shop.proxy.statements.length;
    await write(shop, 'enqueue', { name: 'now' });
    await expectRuns(shop, 'now');
    await untilAsleep(shop);
    const isPass = (name: string): boolean => name === 'due_queues';
    expect(shop.proxy.statements.slice(0, before).some(isPass)).toBe(true);
    expect(shop.proxy.statements.slice(before).filter(isPass).length).toBeLessThanOrEqual(1);

    for (const [name, end] of [
      ['signal', 'accepted'],
      ['cancel', 'cancelled'],
    ] as const) {
      const id = await write(shop, 'offer', { name });
      await untilEvent(shop, id, 'suspended');
      await quietly(shop, name, { id });
      await expectRuns(shop, `${name}/${end}`);
    }

    await write(shop, 'replace', { name: 'replace' });
    await quietly(shop, 'replace', { name: 'replace' });
    await expectRuns(shop, 'replace/cancelled');

    const id = await write(shop, 'charge', { name: 'retry' });
    await untilEvent(shop, id, 'dead');
    await quietly(shop, 'retry', { id });
    await expectRuns(shop, 'retry', 2);

    await write(shop, 'pause');
    await write(shop, 'enqueue', { name: 'resume' });
    await quietly(shop, 'resume');
    await expectRuns(shop, 'resume');

    const { client, txUrl } = await openTransaction(shop.db);
    await quietly(shop, 'join', { name: 'join', txUrl });
    await client.query('commit');
    await expectRuns(shop, 'join');
    await untilAsleep(shop);
    expect(shop.host.output().match(PROBLEMS)).toBeNull();
  });

  test('the worker relays the events of the producer, also those of its own transaction', async () => {
    const shop = await deploy(asPublisher(receiver));
    await quietly(shop, 'append', { name: 'order' });
    await expectApplied(shop, receiver, { order: 1 });

    const { client, txUrl } = await openTransaction(shop.db);
    await quietly(shop, 'append', { name: 'order', txUrl });
    await client.query('commit');
    await expectApplied(shop, receiver, { order: 2 });
    expect(shop.host.output().match(PROBLEMS)).toBeNull();
  });

  test('a new schedule fires in a worker that has no other wake-up', async () => {
    const shop = await deploy(asFront('producer'));
    await write(shop, 'schedule', { name: 'slot' });
    const hasRun = async (): Promise<boolean> => {
      await fireIfOverdue(shop);
      return shop.observer.runs('slot').length > 0;
    };
    await expect.poll(hasRun, { timeout: 90_000, interval: 250 }).toBe(true);
  });

  // Two functions with one worker function are one deployment. The last layout has Lambda in this test.
  test.runIf(layout !== twoFunctions)(
    'a workflow calls a job of the other deployment, and then both fall asleep',
    async () => {
      const shop = await deploy(asFront('caller'));
      const id = await write(shop, 'order', { name: 'order' });
      await expectRuns(shop, 'order/child');
      await untilEvent(shop, id, 'suspended');
      await untilAsleep(shop);
      shop.observer.release();
      await expectRuns(shop, 'order/parent');
      await shop.finish();
      await untilAsleep(shop);
      expect(shop.host.output().match(PROBLEMS)).toBeNull();
    },
  );

  test.each([
    ['wrong', cure],
    ['none', 'name the deployment that runs them'],
  ] as const)(
    'if the target is %s, jobs are saved and the log has the cure once',
    async (target, advice) => {
      const shop = await deploy(asFront('producer', target));
      await write(shop, 'enqueue', { name: 'first' });
      await expect.poll(() => shop.host.output(), POLLING).toContain(advice);
      const count = (): number => shop.host.output().split(advice).length - 1;
      await quietly(shop, 'enqueue', { name: 'second' });
      await untilAsleep(shop);
      expect(count()).toBe(1);
      expect(await shop.select('select type from leasehold.jobs')).toEqual(['mail', 'mail']);
    },
  );
});
