import { describe, expect, test } from 'vitest';
import { advanceClock } from '../../support/clock.ts';
import { acceptanceSuite, countDeploys, many } from './suite.ts';
import { POLLING, type DeploySettings } from '../support/deploy.ts';
import { lambdaHost, type LambdaOptions } from '../support/lambda/host.ts';

const { deploy } = acceptanceSuite(lambdaHost());
const deployOn = (settings: DeploySettings & LambdaOptions) => deploy(settings);

describe('the limits of an account', { timeout: 60_000 }, () => {
  test('in a new account, a burst fans out and leaves room for the app', async () => {
    const shop = await deployOn({ quota: 10 });
    const { observer } = shop;
    await shop.add(...many(12, { type: 'image.resize', name: 'burst' }));
    await observer.started('burst', 4);
    // Each request would start a worker of its own in a larger account.
    for (const order of many(8, { type: 'email.send', name: 'mail' })) {
      await shop.add(order);
      // The request has started a second dispatcher. How soon that leaves depends on the speed of the machine.
      await expect.poll(() => shop.host.work.running, POLLING).toBeLessThanOrEqual(4 + 1);
    }
    expect((await fetch(shop.host.url)).status).toBe(200);
    await shop.finish();
    expect(observer.peak()).toBe(4);
  });

  test('without RecursiveLoop: Allow, a long chain of jobs goes on with the timer, and Lambda stops nothing', async () => {
    const shop = await deployOn({ recursiveLoop: 'Terminate' });
    const { cloud } = shop.host;
    await shop.add({ type: 'list.import', name: 'list', ms: 0, count: 19 });
    await cloud.settled();
    expect(shop.observer.runs()).toHaveLength(14);
    expect(shop.host.output()).toContain('loop_limit_reached');
    expect(Math.min(...(await shop.host.wakeUps()))).toBeLessThanOrEqual(Date.now() + 15_000);
    await shop.host.fireTimer();
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(20);
  });

  test('the same holds for a chain of dispatchers and workers', async () => {
    const shop = await deployOn({ recursiveLoop: 'Terminate' });
    const { cloud } = shop.host;
    // Each job ends after its dispatcher has left. So it starts a new one, for the next job of its key.
    const options = { orderingKey: 'one' };
    await shop.add(...many(10, { type: 'email.send', name: 'keyed', options }));
    await shop.observer.started('keyed');
    const isOver = async (): Promise<boolean> => {
      const { running } = shop.host.work;
      const runs = shop.observer.running();
      if (running === runs.length) for (const run of runs) run.release();
      if (running === 0) await shop.host.fireTimer();
      return shop.observer.runs().length === 10;
    };
    await expect.poll(isOver, { ...POLLING, timeout: 50_000 }).toBe(true);
    await shop.finish();
    expect(cloud.deepest).toBeGreaterThanOrEqual(13);
  });
});

describe('the invocations of an app', { timeout: 60_000 }, () => {
  test.for([
    { settings: {}, isShared: false },
    { settings: { jobsPerInvocation: 100 }, isShared: true },
  ])(
    'C.2 with $settings, twelve jobs share invocations: $isShared',
    async ({ settings, isShared }) => {
      const shop = await deployOn({ maxConcurrency: 2, ...settings });
      await shop.add(
        ...many(12, { type: 'email.send', name: 'mail', ms: 0, options: { delay: '1 ms' } }),
      );
      await shop.finish();
      const workers = shop.host.cloud.invocations.filter(
        ({ event }) => 'queue' in (event as object),
      );
      expect(workers.length < 12).toBe(isShared);
    },
  );

  test('S1.16 if each wake-up arrives three times, each job still runs once', async () => {
    const shop = await deployOn({ copies: 3, maxConcurrency: 1 });
    const job = { type: 'email.send', name: 'mail', ms: 0 } as const;
    await shop.add(job, ...many(3, { ...job, options: { delay: '500 ms' } }));
    await shop.finish();
    expect([shop.observer.runs().length, shop.host.cloud.deadLetters]).toEqual([4, []]);
  });

  test('C.1 without Scheduler, the rule of each minute starts a later job', async () => {
    const shop = await deployOn({ withoutScheduler: true });
    const { cloud } = shop.host;
    await shop.add({ type: 'email.send', name: 'later', ms: 0, options: { delay: '10 min' } });
    expect([cloud.invocations, cloud.scheduler.calls]).toEqual([[], []]);

    await advanceClock(shop.db.pool, '10 min');
    await shop.host.fireCron();
    await shop.finish();
  });
});

test('without a name, all containers show the same build', { timeout: 60_000 }, async () => {
  const shop = await deploy({});
  expect(await countDeploys(shop)).toBe(1);
  const shown = await shop.select(
    "select distinct split_part(owner, '@', 2) from leasehold.attempts",
  );
  expect(shown).toEqual(await shop.select('select distinct to_hex(build) from leasehold.steps'));
});
