/** What the dashboard says about events, in an app in which nothing else happens, with real receivers. */
import { randomBytes } from 'node:crypto';
import type { Page } from 'playwright-core';
import { expect, onTestFinished, test } from 'vitest';

import { startBroker, stored } from '../../proofs/brokers/support/broker.ts';
import { withBroker } from '../../proofs/brokers/support/with-broker.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { createAgent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import { appendEvent } from './support/outbox.ts';
import { faultsOf } from './support/windows.ts';

/** A receiver that rejects all events until it is repaired. */
interface Receiver {
  readonly variables: Record<string, string>;
  readonly error: string;
  repair(): Promise<unknown>;
  countReceived(): Promise<number>;
}

async function startHttpReceiver(): Promise<Receiver> {
  let [isBroken, received] = [true, 0];
  const server = await serveFetch(() => {
    if (isBroken) return new Response('Unknown currency.', { status: 422 });
    received += 1;
    return new Response(null, { status: 204 });
  });
  onTestFinished(() => server.close());
  const key = `whsec_${randomBytes(32).toString('base64')}`;
  return {
    variables: { EVENTS_URL: server.url('/events'), EVENTS_KEY: key },
    error: 'Unknown currency.',
    repair: async () => (isBroken = false),
    countReceived: async () => received,
  };
}

async function startNatsReceiver(): Promise<Receiver> {
  const broker = await startBroker();
  onTestFinished(() => broker.close());
  const manager = await broker.manage();
  await manager.streams.add({ name: 'events', subjects: ['events.>'], max_msg_size: 10 });
  return {
    variables: { NATS_URL: broker.server.webSocketUrl },
    error: 'The stream rejected the event',
    repair: () => manager.streams.update('events', { max_msg_size: -1 }),
    countReceived: async () => (await stored(manager, 'events')).length,
  };
}

async function decide(page: Page, opener: string, confirm: string, reason: string): Promise<void> {
  await page.getByRole('button', { name: opener }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Reason').fill(reason);
  await dialog.getByRole('button', { name: confirm }).click();
  await dialog.waitFor({ state: 'detached' });
}

async function expectTruePages(receiver: Receiver): Promise<void> {
  const dashboard = await createDashboardHarness({ variables: receiver.variables });
  onTestFinished(() => dashboard.close());
  const agent = await createAgent(dashboard, 'shop');
  await agent.call('POST', '/v1/jobs', { type: 'report', payload: {}, delay_seconds: 86_400 });
  const append = (aggregate_id: string) =>
    appendEvent(agent, { aggregate_type: 'order', aggregate_id, type: 'order.paid' });
  // Nobody touches or reloads this page.
  const overview = (await dashboard.person({ subject: 'ben' })).page.locator('.answer');
  await overview.getByText('No problems found').waitFor();
  const { page } = await dashboard.person({ subject: 'anna' });
  await page.goto('/dashboard/outbox');
  await page.getByText('No events are quarantined').waitFor();
  const history = page.getByRole('region', { name: 'History of the event' });
  const expectQuarantined = async (id: string, rejections: number) => {
    await page.getByText(id).waitFor();
    await history
      .getByText(receiver.error)
      .nth(rejections - 1)
      .waitFor();
    await page.getByText('1 event is quarantined').waitFor();
    await overview.getByText('quarantined until you replay or skip it').waitFor();
  };
  const expectNone = async () => {
    await page.getByText('No events are quarantined. None are waiting').waitFor();
    await overview.getByText('No problems found').waitFor();
  };

  const skipped = await append('1');
  await expectQuarantined(skipped, 1);
  await decide(page, 'Skip it', 'Skip the event', 'A test order');
  await expectNone();

  const replayed = await append('2');
  await expectQuarantined(replayed, 1);
  await decide(page, 'Send again', 'Send again', 'Just trying');
  await expectQuarantined(replayed, 2);
  await history.getByText('Just trying').waitFor();
  expect(await faultsOf(page, 'outbox-live')).toEqual([]);
  await receiver.repair();
  await decide(page, 'Send again', 'Send again', 'The receiver is fixed');
  await expectNone();
  // The button that had the focus is gone with the last event.
  await page.locator('h1:focus').waitFor();

  await page.getByRole('region', { name: 'Skipped' }).getByRole('link').click();
  await page.getByText(skipped).waitFor();
  expect(await history.innerText()).toMatch(/Skipped by anna.*\s+A test order$/);
  expect(await faultsOf(page, 'outbox-event')).toEqual([]);
}

withBrowser('on a host that has to poll', () => {
  test('an open Overview shows a quarantined event after its stream has paused', async () => {
    const receiver = await startHttpReceiver();
    const dashboard = await createDashboardHarness({ variables: receiver.variables });
    onTestFinished(() => dashboard.close());
    const agent = await createAgent(dashboard, 'shop');
    await agent.call('POST', '/v1/jobs', { type: 'report', payload: {}, delay_seconds: 86_400 });
    const { page } = await dashboard.person({ subject: 'ben' });
    await page.clock.install();
    // Such a host differs from ours only in this header, as far as the page can tell.
    await page.addInitScript(() => {
      const send = fetch;
      globalThis.fetch = async (request) => {
        const { body, status, headers } = await send(request);
        return new Response(body, { status, headers: [...headers, ['leasehold-feed', 'polls']] });
      };
    });
    await page.reload();
    await page.getByText('No problems found').waitFor();
    await page.getByText('Live', { exact: true }).waitFor();
    await page.clock.fastForward(61_000);
    await page.getByText('Updates paused').waitFor({ timeout: 30_000 });

    await appendEvent(agent, { aggregate_type: 'order', aggregate_id: '1', type: 'order.paid' });
    const readProblems = async () => JSON.stringify(await agent.call('GET', '/v1/overview'));
    await expect.poll(readProblems, { timeout: 30_000 }).toContain('"cause":"quarantine"');
    await page.clock.fastForward(50_000);
    await page.locator('.answer').getByText('quarantined until you replay or skip it').waitFor();
    expect(await page.getByText('Updates paused').count()).toBe(1);
  }, 120_000);
});

withBrowser('open pages follow an event that is rejected, skipped or replayed', () => {
  test('over HTTP', { timeout: 180_000 }, async () => {
    const receiver = await startHttpReceiver();
    await expectTruePages(receiver);
    expect(await receiver.countReceived()).toBe(1);
  });

  withBroker('on a broker', () => {
    test('over NATS', { timeout: 180_000 }, async () => {
      const receiver = await startNatsReceiver();
      await expectTruePages(receiver);
      expect(await receiver.countReceived()).toBe(1);
    });
  });
});
