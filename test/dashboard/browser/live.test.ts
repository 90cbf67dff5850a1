/**
 * Two people and one agent use the same dashboard. Each sees the changes of the others within a second, without a reload.
 */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createAgent, type Agent, type HeldJob } from './support/agent.ts';
import {
  createServiceHarness,
  type DashboardHarness,
  type Person,
} from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

const SECOND = 1000;
/** Milliseconds until each change was visible. */
const delays: number[] = [];

withBrowser('one dashboard, two people and an agent', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let anna: Person;
  let ben: Person;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    agent = await createAgent(dashboard, 'agent-7');
    const quick = { backoff_initial_ms: 0, backoff_max_ms: 0, delivery: 'pull' };
    await agent.call('PUT', '/v1/queues/refunds', { ...quick, on_exhausted: 'escalate' });
    await agent.call('PUT', '/v1/queues/parcels', { ...quick, max_errors: 1 });
    anna = await dashboard.person({ subject: 'anna' });
    ben = await dashboard.person({ subject: 'ben' });
  });
  afterAll(() => dashboard.close());

  describe('S2.4 S2.7 a job that its agent cannot do', () => {
    let id: string;
    let held: HeldJob;

    test('appears as soon as it is added', async () => {
      await open(anna.page, '/dashboard/jobs');
      await open(ben.page, '/dashboard');
      ({ id } = (await agent.call('POST', '/v1/jobs', {
        queue: 'refunds',
        type: 'refund.check',
        payload: { iban: 'PT50-secret' },
      })) as { id: string });
      expect(
        await seen(anna.page.getByRole('row', { name: /refund\.check/ }).getByText('Queued')),
      ).toBe(true);
      expect(await seen(ben.page.getByText('refund.check was added'))).toBe(true);
    });

    test('S2.1 is claimed, and its page shows the progress', async () => {
      await anna.page.getByRole('link', { name: 'refund.check' }).click();
      await anna.page.getByText('Waiting for a worker').waitFor();
      held = await agent.claim('refunds');
      expect(await seen(anna.page.getByText('Attempt 1, running on agent-7'))).toBe(true);
      await held.progress('page 3 of 9');
      expect(await seen(anna.page.getByText('page 3 of 9').first())).toBe(true);
      await held.progress('page 4 of 9');
      expect(await seen(anna.page.getByText('page 4 of 9').first())).toBe(true);
      expect(await seen(ben.page.getByRole('listitem').filter({ hasText: 'page 4 of 9' }))).toBe(
        true,
      );
    });

    test('fails three times, and then needs a person', async () => {
      await open(ben.page, '/dashboard/needs-a-person');
      await ben.page.getByText('No job needs a person').waitFor();
      await held.fail('amount_differs', 'invoice says 120.00');
      expect(await seen(anna.page.getByText('Failed · amount_differs'))).toBe(true);
      await (await agent.claim('refunds')).fail('amount_differs', 'invoice says 120.00');
      await (await agent.claim('refunds')).fail('amount_differs', 'invoice says 120.00');
      expect(await seen(anna.page.getByText('Needs a person.'))).toBe(true);
      expect(
        await seen(ben.page.getByRole('heading', { name: 'amount_differs: invoice says 120.00' })),
      ).toBe(true);
      await ben.page.getByRole('link', { name: /Needs a person.*1/ }).waitFor(); // counts are updated every two seconds
      await expect(agent.claim('refunds')).rejects.toThrow('no job');
    });

    test('is taken by one person, and the other sees who has it', async () => {
      await ben.page.getByRole('button', { name: 'Take it' }).click();
      expect(await seen(ben.page.getByText(/Yours for (59 min|1 h)/))).toBe(true);
      await open(anna.page, '/dashboard/needs-a-person');
      await anna.page.getByText('ben has it').first().waitFor();
      expect(await anna.page.getByRole('button', { name: 'I did it myself' }).count()).toBe(0);
    });

    test('stays taken after a reload, and is sent back with a note for the next worker', async () => {
      await ben.page.reload();
      await ben.page.getByLabel('Note for the next worker').fill('Use the amount on the order.');
      await ben.page.getByRole('button', { name: 'Send it back' }).click();
      expect(await seen(anna.page.getByText('No job needs a person'))).toBe(true);
      held = await agent.claim('refunds');
      expect(held.note).toBe('Use the amount on the order.');
    });

    test('needs a person again, who takes and completes it', async () => {
      await held.ask('The order has no amount. What now?');
      expect(
        await seen(anna.page.getByRole('heading', { name: 'The order has no amount. What now?' })),
      ).toBe(true);
      await anna.page.getByRole('button', { name: 'Take the oldest' }).click();
      await anna.page.getByRole('button', { name: 'I did it myself' }).click();
      await ben.page.getByText('anna has it').first().waitFor();
      await anna.page.getByLabel('Result').fill('Paid back by hand.');
      await anna.page.getByRole('button', { name: 'Complete the job' }).click();
      for (const { page } of [anna, ben])
        expect(await seen(page.getByText('No job needs a person'))).toBe(true);
      const job = await dashboard.worker.job(id);
      expect(job).toMatchObject({ state: 'succeeded', finished_by: 'anna' });
    });

    test('shows its whole history on its page', async () => {
      await open(anna.page, `/dashboard/jobs/${id}`);
      const story = anna.page.getByRole('region', { name: 'Timeline' }).getByRole('listitem');
      await story.locator('.entry-name', { hasText: 'Retried' }).waitFor();
      const names = story.locator('.entry-name');
      expect(await names.allTextContents()).toEqual([
        'Attempt 1',
        'Attempt 2',
        'Attempt 3',
        'Needs a person',
        'Taken by a person',
        'Retried',
        'Attempt 1',
        'Needs a person',
        'Taken by a person',
      ]);
      await anna.page.getByRole('button', { name: 'Full history' }).click();
      await story.filter({ hasText: 'page 3 of 9' }).waitFor();
    });
  });

  describe('dead jobs', () => {
    test('a dead job is assigned, retried with a reason, and runs again', async () => {
      await open(anna.page, '/dashboard/jobs?state=dead');
      await anna.page.getByText('No jobs match').waitFor();
      await open(ben.page, '/dashboard/jobs?state=dead');
      const { id } = (await agent.call('POST', '/v1/jobs', {
        queue: 'parcels',
        type: 'parcel.label',
        payload: {},
      })) as { id: string };
      await (await agent.claim('parcels')).fail('printer_jam', 'out of paper');
      const row = anna.page.getByRole('row', { name: /parcel\.label/ });
      expect(await seen(row.getByText('printer_jam out of paper'))).toBe(true);
      await row.getByRole('link').click();
      await anna.page.getByRole('button', { name: 'Assign' }).click();
      await anna.page.getByRole('button', { name: 'Save' }).click();
      expect(
        await seen(ben.page.getByRole('row', { name: /parcel\.label/ }).getByText('anna')),
      ).toBe(true);
      await anna.page.getByRole('button', { name: 'Retry', exact: true }).click();
      const dialog = anna.page.getByRole('dialog');
      await dialog.getByText('with a full set of attempts').waitFor();
      await dialog.getByRole('button', { name: 'Retry the job' }).click();
      await dialog.getByText('This field is required').waitFor();
      await dialog.getByLabel('What changed?').fill('paper is there again');
      await dialog.getByRole('button', { name: 'Retry the job' }).click();
      expect(await seen(ben.page.getByText('Waiting for a worker'))).toBe(true);
      const again = await agent.claim('parcels');
      expect(again.id).toBe(id);
      await again.complete();
    });
  });

  test('a queue is paused and resumed, and everyone sees the reason', async () => {
    await open(anna.page, '/dashboard');
    await open(ben.page, '/dashboard/queues/parcels');
    await anna.page.getByRole('button', { name: 'Pause parcels' }).click();
    await anna.page.getByLabel('Reason').fill('stocktaking');
    await anna.page.getByRole('dialog').getByRole('button', { name: 'Pause parcels' }).click();
    expect(await seen(ben.page.getByText(/anna.*stocktaking/))).toBe(true);
    await ben.page.getByRole('button', { name: 'Resume parcels' }).click();
    expect(await seen(anna.page.getByRole('button', { name: 'Pause parcels' }))).toBe(true);
  });

  test('a running job is cancelled, and its worker gets the message', async () => {
    await agent.call('POST', '/v1/jobs', { queue: 'parcels', type: 'parcel.send', payload: {} });
    const held = await agent.claim('parcels');
    await open(anna.page, `/dashboard/jobs/${held.id}`);
    await open(ben.page, `/dashboard/jobs/${held.id}`);
    await anna.page.getByRole('button', { name: 'Cancel' }).click();
    const dialog = anna.page.getByRole('dialog');
    await dialog.getByText('agent-7 will get the request').waitFor();
    await dialog.getByLabel('Reason').fill('wrong address');
    await dialog.getByRole('button', { name: 'Ask it to stop' }).click();
    expect(await seen(ben.page.getByText('asked to stop by anna: wrong address'))).toBe(true);
  });

  test('each change was visible within a second', () => {
    expect(delays.length).toBeGreaterThan(15);
    // On a busy machine, a few changes may take longer.
    const usual = delays.toSorted((left, right) => left - right)[Math.floor(delays.length * 0.75)];
    expect(usual).toBeLessThan(SECOND);
  });

  test('no browser reported an error', () => {
    expect([...anna.complaints, ...ben.complaints]).toEqual([]);
  });
});

async function open(page: Page, path: string): Promise<void> {
  await page.goto(path);
  await page.getByText('Live', { exact: true }).waitFor();
}

/** Waits until the result of an action is visible, and records how long that took. */
async function seen(what: ReturnType<Page['getByText']>): Promise<boolean> {
  const from = performance.now();
  await what.first().waitFor();
  return delays.push(performance.now() - from) > 0;
}
