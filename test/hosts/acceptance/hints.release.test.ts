/** What a trickle of jobs costs on each emulator, and the promises that the savings must keep. */
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';

import { view } from '../../engine/history/support/viewer.ts';
import { cloudflare } from '../support/cloudflare/host.ts';
import { POLLING, useHost, type Shop } from '../support/deploy.ts';
import { startMeter, type MeteredDeployment } from '../support/host.ts';
import { vercelHost } from '../support/vercel/host.ts';

const MAIL = { type: 'email.send', name: 'mail', ms: 0 } as const;
/** Two periods of the watchdog. */
const JOBS = 44;

async function trickle(shop: Shop<MeteredDeployment>) {
  await shop.add(MAIL);
  await shop.finish();
  const used = await startMeter(shop.host);
  for (let job = 0; job < JOBS; job += 1) await Promise.all([shop.add(MAIL), sleep(1000)]);
  await shop.finish();
  return await used();
}

describe('on Cloudflare', { timeout: 120_000 }, () => {
  const deploy = useHost(cloudflare);
  const expectSilence = async (shop: Awaited<ReturnType<typeof deploy>>): Promise<void> => {
    const countStatements = async (): Promise<number> => {
      const before = shop.host.endpoint.requests;
      await sleep(2000);
      return shop.host.endpoint.requests - before;
    };
    await expect.poll(countStatements, POLLING).toBe(0);
  };

  test('at one job a second, a job costs at most 0.5 object requests and 0.3 writes', async () => {
    const { objectRequests, storageWrites } = await trickle(await deploy());
    expect(objectRequests / JOBS).toBeLessThanOrEqual(0.5);
    expect(storageWrites / JOBS).toBeLessThanOrEqual(0.3);
  });

  test('a new viewer sees the job of a muted isolate, and then lets the database sleep', async () => {
    const shop = await deploy();
    await shop.add(MAIL);
    await shop.finish();
    const { body } = await shop.api.send('GET', '/v1/events/stream');
    const viewer = view(body as ReadableStream<Uint8Array>);
    onTestFinished(() => viewer.leave());
    await viewer.until(({ messages }) => messages.length > 0);
    const seesNewJob = async (): Promise<void> => {
      const [id] = await shop.add(MAIL);
      await expect.poll(() => viewer.events.map(({ job_id }) => job_id)).toContain(id);
      await shop.finish();
    };
    await seesNewJob();
    await expectSilence(shop);
    await seesNewJob();
  });

  test.for([
    { plan: 'free', steps: 5, claims: 2 },
    { plan: 'paid', steps: 30, claims: 1 },
  ])(
    'on the $plan plan, $steps steps need $claims claims and no dispatcher',
    async ({ plan, steps, claims }) => {
      const shop = await deploy({ options: { plan }, variables: { PLAN: plan } });
      await expect
        .poll(() => shop.select(`select leasehold.last_maintenance('tick')`), POLLING)
        .not.toEqual([null]);
      await expectSilence(shop); // The dispatcher of that tick has left.
      const body = JSON.stringify([{ name: 'step', count: steps }]);
      await (await fetch(`${shop.host.url}/steps`, { method: 'POST', body })).text();
      await shop.finish();
      const starts = shop.proxy.statements.filter((name) =>
        /^(?:claim_as_app|add_launches)$/.test(name),
      );
      expect([shop.observer.runs().length, starts]).toEqual([
        steps,
        Array(claims).fill('claim_as_app'),
      ]);
    },
  );
});

describe('on Vercel', { timeout: 120_000 }, () => {
  const deploy = useHost(vercelHost('queues'));

  test('at one job a second, a job costs at most 1.2 messages', async () => {
    const shop = await deploy();
    const { vercel } = shop.host;
    // Deliver wake-ups only between jobs. A dispatcher that finds a job before its worker claims it sends several more messages:
    // a standby wake-up, a second worker, and the wake-ups that follow from both. How often that happens depends on the machine's
    // load, so we leave that cost to the `bill` benchmark.
    const runJob = async (): Promise<void> => {
      while (!vercel.isIdle()) await sleep(10);
      const release = vercel.queues.hold();
      await shop.add(MAIL);
      await shop.finish();
      release();
    };
    await runJob();
    const used = await startMeter(shop.host);
    const startedAt = performance.now();
    for (let job = 1; job <= JOBS; job += 1) {
      await runJob();
      // Catch up after a slow job, because a longer run would need more watchdogs.
      await sleep(Math.max(0, startedAt + job * 1000 - performance.now()));
    }
    const { messages } = await used();
    expect(messages / JOBS).toBeLessThanOrEqual(1.2);
  });
});
