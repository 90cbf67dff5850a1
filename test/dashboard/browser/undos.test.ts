/** What the dashboard shows and offers for real sagas, whose steps name their undos. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { axeFaults } from './support/axe.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { confirm, openLive, press } from './support/job-pages.ts';

const POLLING = { timeout: 15_000 };
/** The calls that fail, and those that have succeeded. */
const faults = new Map<string, 'rejects' | 'is silent'>();
const done: string[] = [];
function call({ name }: { readonly name: string }): string {
  if (faults.get(name) === 'rejects') throw new PermanentError(`The service rejects “${name}”.`);
  if (faults.has(name)) throw new Error('No response.');
  done.push(name);
  return name;
}

const unbook = defineJob({ type: 'trip.unbook' })
  .undoes<string>()
  .implement(({ undoes }) => call({ name: `undo ${undoes.result}` }));
const mail = defineJob({ type: 'trip.mail', run: () => call({ name: 'mail' }) });
const trip = defineJob({
  type: 'trip.book',
  maxAttempts: 1,
  run: async (_job, ctx) => {
    await ctx.step('flight', call, { undo: unbook.job() });
    await ctx.step('hotel', call, { undo: unbook.job(), settleTime: '1 ms' });
    await ctx.step('ticket', call, { pivot: true, check: 'person', settleTime: '1 ms' });
    await ctx.call('mail', mail);
    await ctx.step('taxi', call, { undo: unbook.job() });
    await ctx.sleep('until departure', '3 days');
  },
  onDead: () => undefined,
});

const refund = defineJob({ type: 'order.refund' })
  .undoes<string>()
  .implement(({ undoes }) => call({ name: `refund ${undoes.result.trim()}` }));
const order = defineJob({
  type: 'order.pay',
  schema: unchecked<{ orderId: string }>(),
  maxAttempts: 1,
  run: (_job, ctx) =>
    ctx.step('charge', call, { undo: refund.job(), settleTime: '1 ms' }).catch(() => {
      throw new PermanentError('The order cannot be paid.');
    }),
});

const invoiced = defineJob({
  type: 'order.fulfil',
  run: async (_job, ctx) => {
    await ctx.step('charge', call, { undo: refund.job() });
    await ctx.enqueue('invoice', mail);
    await ctx.step('pay duty', () => 1);
    await ctx.waitFor('packed');
    await ctx.step('ship', call);
  },
});

function createJobs({ deployment }: DashboardHarness) {
  return leasehold({
    jobs: [trip, unbook, mail, order, refund, invoiced],
    database: deployment.database.pool,
    environment: 'production',
    logger: new RecordingLog(),
  });
}

withBrowser('undos on the dashboard', () => {
  let dashboard: DashboardHarness;
  let jobs: ReturnType<typeof createJobs>;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    jobs = createJobs(dashboard);
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());
  beforeEach(() => {
    done.length = 0;
    faults.clear();
  });

  const dialog = () => page.getByRole('dialog');
  const undos = () => page.getByRole('region', { name: 'Undos' });
  /** Runs jobs until the open page shows these states. */
  async function expectStates(...states: string[]): Promise<void> {
    const read = () => jobs.runDue().then(() => undos().locator('.state').allInnerTexts());
    await expect.poll(read, POLLING).toEqual(states);
  }
  async function openTrip(): Promise<void> {
    const { id } = await jobs.enqueue(trip);
    await jobs.runDue();
    await openLive(page, `/jobs/${id}`);
  }
  async function readDialog(button: string): Promise<string> {
    await press(page, button);
    return await dialog().innerText();
  }
  async function submit(button: string, text = 'The service is back.'): Promise<void> {
    await dialog().getByRole('textbox').fill(text);
    await confirm(page, button);
  }

  test('a refused Retry names the steps that would repeat, and offers to repeat them', async () => {
    faults.set('ship', 'rejects');
    const { id } = await jobs.enqueue(invoiced);
    await jobs.sendSignal(id, 'packed');
    await jobs.runDue();
    await openLive(page, `/jobs/${id}`);
    await expectStates('Undone');
    expect(await readDialog('Retry')).toContain('A normal retry is not possible');
    expect(
      await dialog()
        .getByText(/^“[\w ]+” /)
        .allInnerTexts(),
    ).toEqual([
      '“invoice” takes effect again.',
      '“packed” waits again, so you must resend its signal or event.',
      '“pay duty” runs again.',
    ]);
    faults.clear();
    done.length = 0;
    await submit('Retry and repeat them');
    await jobs.runDue();
    expect(done).toEqual(['charge', 'mail']);
    await jobs.sendSignal(id, 'packed');
    await jobs.runDue();
    expect(done).toEqual(['charge', 'mail', 'ship']);
  });

  test('a person records an unknown outcome, retries a dead undo, and then the saga', async () => {
    faults.set('hotel', 'is silent').set('undo flight', 'rejects');
    await openTrip();
    await expectStates('Owed', 'Stuck');
    await undos()
      .getByText('Has the step "hotel" happened?')
      .filter({ hasNotText: '/outcome' })
      .waitFor();
    await page
      .getByRole('region', { name: 'Undo jobs' })
      .locator('li:has(.ask)')
      .getByText('Needs a person')
      .waitFor();
    expect(await axeFaults(page)).toEqual([]);
    expect(await readDialog('Retry')).toContain('The undo of “hotel” is stuck');
    await confirm(page, 'Open the undo');
    await page.getByRole('button', { name: 'Outcome of the step to undo' }).waitFor();
    expect(await readDialog('Cancel')).toContain('the effect of “hotel” stays');
    await confirm(page, 'Go back');
    await page.getByRole('link', { name: 'The step “hotel”' }).click();
    await undos().waitFor();

    await page.getByRole('link', { name: /^Needs a person/ }).click();
    await page.getByText('About this job').waitFor();
    await press(page, 'It happened');
    await dialog().getByRole('textbox').fill('{id: 7}');
    await dialog().getByLabel('JSON', { exact: true }).check();
    await press(dialog(), 'Undo it');
    await dialog().getByText('This is not valid JSON').waitFor();
    await dialog().getByLabel('Text', { exact: true }).check();
    await submit('Undo it', 'room 7');
    await page.goBack();
    await expectStates('Stuck', 'Undone');
    faults.clear();
    await press(undos(), 'Retry the undo');
    await submit('Retry the job');
    await expectStates('Undone', 'Undone');

    await page.getByText('Rolled back: 2 steps undone.').waitFor();
    expect(await readDialog('Retry')).toMatch(
      /Undone: “flight”, “hotel”\.\s+Runs again: “flight”, “hotel”\.[^]*onDead.*stays undone/,
    );
    await submit('Retry the job');
    await expectStates('Undone', 'Undone', 'Dropped', 'Dropped', 'Passed', 'Held');
    expect(done.join()).toBe('flight,undo room 7,undo flight,flight,hotel,ticket,mail,taxi');
  });

  test('the question shows the order, and the saga is settled after an empty and a wrong answer', async () => {
    faults.set('charge', 'is silent').set('refund ch_9', 'rejects');
    const { id } = await jobs.enqueue(order, { orderId: 'A-1042' });
    await openLive(page, `/jobs/${id}`);
    await expectStates('Stuck');
    await page.getByRole('link', { name: /^Needs a person/ }).click();
    await page.getByText('About this job').waitFor();
    await page.getByRole('region', { name: 'Payload of order.pay' }).getByText('A-1042').waitFor();
    await press(page, 'It happened');
    await confirm(page, 'Undo it');
    await jobs.runDue();
    await page.goBack();

    // The undo has thrown a TypeError, and waits for its next attempt.
    await undos().getByText('it happened, with no result').waitFor();
    await press(undos(), 'It happened');
    await submit('Undo it', 'ch_9');
    await expectStates('Stuck');

    await undos().getByRole('link', { name: 'order.refund' }).click();
    await page.getByRole('region', { name: 'Payload of order.pay' }).waitFor();
    await page.getByText('with the result "ch_9"').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await press(page, 'It happened');
    await submit('Undo it', 'ch_1');
    await jobs.runDue();
    await page.goBack();
    await page.getByText('Dead and settled.').waitFor();
    expect(done).toEqual(['refund ch_1']);
    await page.getByRole('link', { name: /^Errors/ }).click();
    await page.getByText('1 settled').waitFor();
  });

  test('a pivot that a person checks is answered in “Needs a person”', async () => {
    faults.set('ticket', 'is silent');
    await openTrip();
    await expectStates('Held', 'Held', 'Started');
    await page.getByRole('link', { name: /^Needs a person/ }).click();
    await page.getByText('About this job').waitFor();
    const tops = await page
      .getByRole('button', { name: /^It (happened|did not happen)/ })
      .evaluateAll((buttons) => buttons.map((one) => one.getBoundingClientRect().top));
    expect(tops).toEqual([tops[0], tops[0]]);
    expect(await axeFaults(page)).toEqual([]);
    expect(await readDialog('It happened')).toContain('This is final.');
    await confirm(page, 'It happened');
    await page.getByText('Did it take effect?').waitFor({ state: 'detached' });
    await page.getByLabel('Note for the next worker').fill('The ticket was issued.');
    await press(page, 'Send it back');
    await page.getByText('The job is back in its queue.').waitFor();
    await page.goBack();
    await expectStates('Dropped', 'Dropped', 'Passed', 'Held');
  });

  test('after a cancel, the question about a pivot is answered on the page of the saga', async () => {
    faults.set('ticket', 'is silent');
    await openTrip();
    await expectStates('Held', 'Held', 'Started');
    await page.getByRole('button', { name: 'Retry', exact: true }).waitFor();
    expect(await readDialog('Cancel')).toContain('starts 2 undos');
    await confirm(page, 'Cancel and undo');
    await expectStates('Owed', 'Owed', 'Unknown');
    await press(undos(), 'not happened');
    await confirm(page, 'Send the answer');
    await expectStates('Undone', 'Undone');
    expect(done).toEqual(['flight', 'hotel', 'undo hotel', 'undo flight']);
  });

  test('after the pivot, Retry names the dead child, and Cancel skips undos only with a reason', async () => {
    faults.set('mail', 'rejects');
    await openTrip();
    faults.clear();
    expect(await readDialog('Retry')).toMatch(/Retried with it: trip\.mail \w{8}\./);
    await submit('Retry the job');
    await expectStates('Dropped', 'Dropped', 'Passed', 'Held');
    await page.getByText(/^Sleeping/).waitFor();
    expect(await readDialog('Cancel')).toMatch(/starts 1 undo\b[^]*passed its pivot “ticket”/);
    await press(dialog(), 'Cancel without undos');
    await dialog().getByText('Enter a reason').waitFor();
    await submit('Cancel without undos', 'The taxi is on its way.');
    await expectStates('Dropped', 'Dropped', 'Passed', 'Skipped');
    expect(done).toEqual(['flight', 'hotel', 'ticket', 'mail', 'taxi']);
  });
});
