import { describe, expect, test } from 'vitest';
import { neighboursTest } from './events-suite.ts';
import { acceptanceSuite, expectNoTenants, many, SLOTS } from './suite.ts';
import { POLLING, type Shop } from '../support/deploy.ts';
import { addJobs } from '../support/host.ts';
import { nodeHost } from '../support/node.ts';
import { expectApplied, publish, useReceiver } from '../support/receiver.ts';

const { deploy } = acceptanceSuite(nodeHost);

describe('a worker process', { timeout: 60_000 }, () => {
  const settings = { maxConcurrency: SLOTS, variables: { STOP_TIMEOUT: '3 s' } };
  /** Lane 0 holds the jobs that have a lease. */
  const leased = (shop: Shop) =>
    shop.select<string>(`select j.payload ->> 'name'
      from leasehold.job_state s join leasehold.jobs j on j.id = s.job_id where s.lane = 0`);

  test('no handler sees the tenant of a request that the same process has served', async () => {
    const shop = await deploy(settings);
    await expectNoTenants(shop, shop.host.workerUrl);
    expect(shop.observer.runs()).toHaveLength(8);
  });

  test('concurrency counts the jobs of all ways in together', async () => {
    const shop = await deploy(settings);
    const { observer, host } = shop;
    await Promise.all([
      shop.add(...many(SLOTS, { type: 'email.send', name: 'web' })),
      shop.add(...many(SLOTS, { type: 'email.digest', name: 'due', options: { delay: '1 ms' } })),
      addJobs({ url: host.workerUrl }, many(SLOTS, { type: 'image.resize', name: 'own' })),
    ]);
    for (let count = SLOTS; count < 3 * SLOTS; count += 1) {
      await observer.started('', count);
      observer.running()[0]?.release();
    }
    await shop.finish();
    expect(observer.peak()).toBe(SLOTS);
  });

  test('after stop(), no job or step begins, and no attempt is spent', async () => {
    const shop = await deploy(settings);
    const { observer, host } = shop;
    const options = { maxAttempts: 1 };
    await shop.add(
      { type: 'order.fulfil', name: 'order', options },
      { type: 'email.send', name: 'slow', options },
    );
    const [charge] = await observer.started('order/charge');
    const [slow] = await observer.started('slow');
    const claimed = shop.proxy.holdResponse('claimed-late');
    await shop.add({ type: 'image.resize', name: 'claimed-late', options });
    const deliverClaim = await claimed;

    const worker = host.worker();
    worker.signal('SIGTERM');
    await worker.until('stopping');
    deliverClaim();
    charge.release();
    expect(await worker.exit).toBe(0);
    expect(slow.state).toBe('cut');

    await shop.finish();
    const runs = Map.groupBy(observer.runs(), (run) => run.process === slow.process);
    const names = (isOld: boolean) => runs.get(isOld)?.map((run) => `${run.name} ${run.attempt}`);
    expect(names(true)?.toSorted()).toEqual(['order/charge 1', 'slow 1']);
    expect(names(false)?.toSorted()).toEqual(['claimed-late 1', 'order/ship 1', 'slow 1']);
  });

  test('a job that ignores its signal keeps its lease when stop() gives up', async () => {
    const shop = await deploy(settings);
    await shop.add({ type: 'email.send', name: 'deaf', ignoreSignal: true });
    await expect.poll(() => shop.observer.running(), POLLING).toHaveLength(1);
    const worker = shop.host.worker();
    worker.signal('SIGTERM');
    expect(await worker.exit).toBe(0);
    expect(await leased(shop)).toEqual(['deaf']);
    expect(
      await shop.select(
        'select outcome from leasehold.attempts a join leasehold.job_state using (job_id)',
      ),
    ).toEqual([]);
  });
});

describe('the relay of a worker process', { timeout: 60_000 }, () => {
  const receiver = useReceiver();
  neighboursTest(deploy, receiver);

  test('after stop() in the middle of a batch, nothing that was delivered is sent again', async () => {
    const shop = await deploy({ variables: receiver.variables });
    const held = receiver.hold(({ name }) => name === 'stopped/5');
    await publish(shop, { stopped: 20 });
    await held.untilCount(1);

    const worker = shop.host.worker();
    worker.signal('SIGTERM');
    await worker.until('stopping');
    held.release();
    expect(await worker.exit).toBe(0);

    // The next process needn't wait for the lease, which would take longer than this call waits.
    await expectApplied(shop, receiver, { stopped: 20 });
    expect(receiver.repeats()).toEqual([]);
  });
});
