/** What events must survive on a host, where the test has to wait for a watchdog or a lease in real time, or is large. */
import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';

import { cloudflare } from '../support/cloudflare/host.ts';
import { POLLING, useHost, type DeploySettings, type Shop } from '../support/deploy.ts';
import type { LossyDeployment } from '../support/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';
import { nodeHost } from '../support/node.ts';
import {
  countFailedSends,
  expectApplied,
  publish,
  useReceiver,
  type Receiver,
} from '../support/receiver.ts';
import { backlogTest } from './events-suite.ts';

/** Longer than a lease or a watchdog, together with the minute that Scheduler may be late. */
const RECOVERY_MS = 120_000;
const TIMEOUT = { timeout: 2 * RECOVERY_MS };

describe('events on Cloudflare, with the free plan', TIMEOUT, () => {
  const deploy = useHost(cloudflare);
  const receiver = useReceiver();
  lostLaunchTest(deploy, receiver);
  crashTest(deploy, receiver);
  backlogTest(deploy, receiver, 1000);

  test('a pass that has used up its sends keeps the subrequests to report them after an outage', async () => {
    const shop = await deploy({ variables: receiver.variables });
    const held = receiver.hold(({ name }) => name === 'outage/1');
    await publish(shop, { outage: 100 });
    await held.untilCount(1);
    const { faults } = shop.host.endpoint;
    const match = /leasehold\.acknowledge_events/;
    const outage = faults.next({ kind: 'status', status: 503 }, { match, times: Infinity });
    held.release();
    await outage.fired;
    await pause(9000); // the length of the outage
    faults.clear();
    await expectApplied(shop, receiver, { outage: 100 }, RECOVERY_MS);
    expect(receiver.repeats()).toEqual([]);
  });
});

describe('events on Lambda', TIMEOUT, () => {
  const deploy = useHost(lambdaHost());
  const receiver = useReceiver();
  lostLaunchTest(deploy, receiver);
  crashTest(deploy, receiver);
});

describe('events in Node', TIMEOUT, () => {
  const deploy = useHost(nodeHost);
  const receiver = useReceiver();
  crashTest(deploy, receiver);

  test('if a send outlasts stop(), only that event is sent again, and it has lost no attempt', async () => {
    const shop = await deploy({ variables: { ...receiver.variables, STOP_TIMEOUT: '5 s' } });
    const held = receiver.hold(({ name, isRepeat }) => name === 'stopped/5' && !isRepeat);
    await publish(shop, { stopped: 20 });
    await held.untilCount(1);
    const worker = shop.host.worker();
    worker.signal('SIGTERM');
    expect(await worker.exit).toBe(0);
    await expectApplied(shop, receiver, { stopped: 20 }, RECOVERY_MS);
    expect(receiver.repeats()).toEqual(['stopped/5']);
    expect(await countFailedSends(shop, 'stopped')).toBe(0);
  });
});

function lostLaunchTest(
  deploy: (settings: DeploySettings) => Promise<Shop<LossyDeployment>>,
  receiver: Receiver,
): void {
  test('if the launch of the relay is lost, a watchdog sends the event', async () => {
    const variables = { ...receiver.variables, LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off' };
    const shop = await deploy({ variables });
    const { host } = shop;
    // Any other wake-up would make up for a missing watchdog.
    const ticked = `select leasehold.last_maintenance('tick')`;
    await expect.poll(() => shop.select(ticked), POLLING).not.toEqual([null]);
    const nextWakeUpIn = async () => Math.min(...(await host.wakeUps())) - Date.now();
    const fireIfNear = async (): Promise<number> => {
      const inMs = await nextWakeUpIn();
      if (inMs <= RECOVERY_MS) await host.fireTimer();
      return inMs;
    };
    await expect.poll(fireIfNear, { ...POLLING, interval: 1000 }).toBeGreaterThan(RECOVERY_MS);

    await host.loseRelayLaunch();
    await publish(shop, { lost: 1 });
    await expect.poll(nextWakeUpIn, POLLING).toBeLessThan(60_000);
    const watchdogAt = Math.min(...(await host.wakeUps()));
    await expectApplied(shop, receiver, { lost: 1 }, RECOVERY_MS);
    // This shows that the launch was really lost. A timer may fire two seconds early.
    expect(receiver.deliveries[0]?.at).toBeGreaterThan(watchdogAt - 2000);
  });
}

function crashTest(deploy: (settings: DeploySettings) => Promise<Shop>, receiver: Receiver): void {
  test('after a crash in the middle of a batch, the rest follows when the lease ends, and each effect happens once', async () => {
    const shop = await deploy({ variables: receiver.variables });
    const held = receiver.hold(({ name, isRepeat }) => name === 'crash/3' && !isRepeat);
    await publish(shop, { crash: 6 });
    await held.untilCount(1);
    await shop.host.kill();
    await expectApplied(shop, receiver, { crash: 6 }, RECOVERY_MS);
    expect(receiver.repeats()).toContain('crash/3');
  });
}
