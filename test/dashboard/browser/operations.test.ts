/** Less common tasks: events in quarantine, shortcuts, and a delayed job. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import {
  acknowledge,
  allPublished,
  claim,
  claimed,
} from '../../engine/outbox/support/shard-calls.ts';
import { createAgent } from './support/agent.ts';
import type { Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness, Person } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { appendEvent, failDelivery } from './support/outbox.ts';

const ORDER = { aggregate_type: 'order', type: 'order.placed' };
const PHONE = { width: 390, height: 844 };

withBrowser('operations on the dashboard', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let anna: Person;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    const pull = { delivery: 'pull', max_errors: 1 };
    await agent.call('PUT', '/v1/queues/cards', pull);
    anna = await dashboard.person({ subject: 'anna' });
    ({ page } = anna);
  });
  afterAll(() => dashboard.close());

  const event = async (id: string): Promise<object> =>
    (await agent.call('GET', `/v1/outbox/events/${id}`)) as object;

  test('an event in quarantine is published again with a reason, and the events behind it follow', async () => {
    const order = { ...ORDER, aggregate_id: '4711' };
    const id = await failDelivery(dashboard, agent, order, {
      code: 'no_topic',
      message: 'none fits',
    });
    const behind = await appendEvent(agent, { ...order, type: 'order.paid' });
    await page.goto('/dashboard/outbox');
    const card = page.getByRole('region', { name: 'Quarantine' }).locator('.group');
    await card.getByText('1 waits').waitFor();
    await card.getByText('no_topic: none fits', { exact: true }).waitFor();
    await card.getByRole('button', { name: 'Send again' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('Later events for order 4711 can then be published').waitFor();
    await dialog.getByRole('button', { name: 'Send again' }).click();
    await dialog.getByRole('alert').waitFor();
    await dialog.getByLabel('Reason').fill('the topic is there by now');
    await dialog.getByRole('button', { name: 'Send again' }).click();
    await page.getByText('No events are quarantined').waitFor();
    expect(await event(id)).toMatchObject({
      state: 'held', // until a relay has tried it again
      log: expect.arrayContaining([
        expect.objectContaining({ type: 'replayed', actor: 'anna' }),
      ]) as unknown,
    });
    const { sql } = dashboard.deployment.database;
    for (const next of [id, behind]) {
      const batch = await claimed(sql);
      expect(batch.events.map((one) => one.id)).toEqual([next]);
      await acknowledge(sql, batch, allPublished(batch));
    }
  });

  test('an event in quarantine is skipped permanently', async () => {
    const order = { ...ORDER, aggregate_id: '4712' };
    const id = await failDelivery(dashboard, agent, order, {
      code: 'too_large',
      message: 'too large',
    });
    await page.goto('/dashboard/outbox');
    const card = page.locator('.group').filter({ hasText: 'order 4712' });
    await card.getByRole('button', { name: 'Skip' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('The event will never be published').waitFor();
    await dialog.getByLabel('Reason').fill('a test order');
    expect(await axeFaults(page)).toEqual([]);
    await dialog.getByRole('button', { name: 'Skip the event' }).click();
    await card.waitFor({ state: 'detached' });
    expect(await event(id)).toMatchObject({ state: 'skipped' });
  });

  /** Quarantines one event for each of `count` new aggregates. */
  async function quarantineMany(type: string, count: number): Promise<void> {
    const { sql } = dashboard.deployment.database;
    await sql.query(
      `select count(*) from generate_series(1, $2::int) n,
        leasehold.append_event(leasehold.new_job_id(), $1::text, n::text, 'invoice.sent', '{}')`,
      [type, count],
    );
    const error = { code: 'http_422', message: 'Unknown schema version.' };
    for (let batch = await claim(sql); batch; batch = await claim(sql)) {
      const outcome = 'rejected' as const;
      const results = batch.events.map(({ id, attempt }) => ({ id, outcome, attempt, error }));
      await acknowledge(sql, batch, results);
    }
  }

  const countDecisions = (reason: string) =>
    dashboard.deployment.database.sql.query(
      `select type, actor, count(*)::int as count from leasehold.outbox_log where details ->> 'reason' = $1 group by 1, 2`,
      [reason],
    );

  test('on a phone, some quarantined events are skipped, and all the others are replayed with one reason', async () => {
    // More than one page of the list holds, and more than one call replays.
    await quarantineMany('invoice', 233);
    const phone = await dashboard.person({ subject: 'ben' }, { viewport: PHONE });
    const { page } = phone;
    await page.goto('/dashboard/outbox');
    const rows = page.getByRole('checkbox', { name: 'Select invoice.sent of invoice' });
    const bar = page.getByRole('region', { name: 'Selected events' });
    const dialog = page.getByRole('dialog');
    await rows.nth(1).check();
    await rows.nth(2).press('Space');
    await bar.getByText('2 selected').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(PHONE.width);
    await bar.getByRole('button', { name: 'Skip' }).click();
    await dialog.getByLabel('Reason').fill('test invoices');
    await dialog.getByRole('button', { name: 'Skip 2 events' }).click();
    await page.getByText('231 events are quarantined').waitFor();
    expect(await bar.count()).toBe(0);
    expect(await countDecisions('test invoices')).toEqual([
      { type: 'skipped', actor: 'ben', count: 2 },
    ]);

    await page.getByRole('checkbox', { name: 'Select all rows' }).check();
    await bar.getByText('The oldest 20 selected').waitFor();
    await bar.getByRole('button', { name: 'Select all that match' }).click();
    await bar.getByText('231 selected').waitFor();
    await dashboard.deployment.database.sql.query(
      `select leasehold.skip_events(jsonb_build_array(event_id), 'a colleague was faster', 'cem')
      from (select event_id from leasehold.outbox_holds where quarantined_at is not null limit 1) one`,
      [],
    );
    await bar.getByRole('button', { name: 'Send again' }).click();
    await dialog.getByLabel('Reason').fill('the receiver knows version 2');
    await dialog.getByRole('button', { name: 'Send again' }).click();
    await page.getByText('230 events will be sent again. 1 event is no longer').first().waitFor();
    await page.getByText('No events are quarantined').waitFor();
    expect(await countDecisions('the receiver knows version 2')).toEqual([
      { type: 'replayed', actor: 'ben', count: 230 },
    ]);
    await phone.close();
  });

  test('the help for shortcuts closes, and one slash opens the search', async () => {
    await page.goto('/dashboard');
    await page.getByRole('heading', { level: 1 }).waitFor();
    await page.keyboard.press('?');
    const dialog = page.getByRole('dialog');
    await dialog.getByRole('button', { name: 'Close' }).click();
    await dialog.waitFor({ state: 'detached' });
    await page.keyboard.press('/');
    const search = dialog.locator('input:focus');
    await search.waitFor();
    expect(await search.inputValue()).toBe('');
  });

  test('the dialog says how a running job ends after it is cancelled', async () => {
    const { id } = (await agent.call('POST', '/v1/jobs', {
      queue: 'cards',
      type: 'card.print',
      payload: {},
    })) as { readonly id: string };
    await agent.call('POST', '/v1/queues/cards/claims');
    await page.goto(`/dashboard/jobs/${id}`);
    await page.getByRole('button', { name: 'Cancel' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('The job will be cancelled, even if its work is finished').waitFor();
    await dialog.getByRole('button', { name: 'Go back' }).click();
    await dialog.waitFor({ state: 'detached' });
    expect(await agent.call('GET', `/v1/jobs/${id}`)).toMatchObject({ state: 'running' });
  });

  test('a delayed job can be started now', async () => {
    const { id } = (await agent.call('POST', '/v1/jobs', {
      queue: 'cards',
      type: 'card.later',
      payload: {},
      delay_seconds: 3600,
    })) as { readonly id: string };
    await page.goto(`/dashboard/jobs/${id}`);
    await page.getByText('Runs in').waitFor();
    await page.getByRole('button', { name: 'Run now' }).click();
    await page.getByRole('dialog').getByText('The scheduled time no longer applies').waitFor();
    await page.getByRole('button', { name: 'Run the job now' }).click();
    await page.getByText('Waiting for a worker').waitFor();
    const held = await agent.claim('cards');
    expect(held.id).toBe(id);
    await held.complete();
    expect(anna.complaints).toEqual([]);
  });
});
