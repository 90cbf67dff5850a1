/** The board of an app whose tasks have schemas. */
import { expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { signToken } from '../../support/app.ts';
import { axeFaults } from './support/axe.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { newPerson } from './support/dashboard-harness.ts';
import { useMountedApp } from './support/mounted-app.ts';

const request = z.object({ title: z.string(), order: z.int().min(1), message: z.string() });
const { version, vendor, validate } = request['~standard'];
/** Its schema is like that of a library that has no JSON Schema. */
const review = defineJob({
  type: 'refund.review',
  queue: 'refunds',
  schema: { '~standard': { version, vendor, validate } },
});
const exchange = defineJob({ type: 'exchange', queue: 'exchanges', schema: request });
const price = defineJob({ type: 'price', queue: 'prices' }).returns(
  z.object({
    cents: z.int().min(100),
    isFinal: z.boolean(),
    currency: z.enum(['EUR', 'USD']).default('EUR'),
    validUntil: z.date(),
    shipsOn: z.coerce.date().optional(),
    note: z.string().nullable(),
    lines: z.array(z.object({ sku: z.string().min(3) })),
    extra: z.record(z.string(), z.number()).optional(),
  }),
);
const app = await useMountedApp('/leasehold', { jobs: [review, exchange, price] });

withBrowser('a task with a schema', () => {
  test('the form names the fields that it lacks, and JSON has them next to the typed text', async () => {
    await app.leasehold.call('PUT', '/v1/queues/refunds', { body: { delivery: 'pull' } });
    const payload = { title: 'Teapot', order: 1, message: 'Broken.' };
    const body = { queue: 'refunds', type: review.type, payload };
    await app.leasehold.call('POST', '/v1/jobs', { body });
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url });
    const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
    const readProblem = () => page.locator('form').getByRole('alert').innerText();
    await page.goto('/leasehold/queues/refunds');
    await page.getByLabel('Token').fill(await signToken('read enqueue'));
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: 'Add a task' }).click();
    await page.getByLabel('Title').fill('Kettle');
    await page.getByLabel('Text').fill('She phoned.');
    await press('Add task');
    expect(await readProblem()).toBe(
      'Not added: this kind of task also needs “order” and “message”. Press “Edit as JSON”, and replace each null with a value. What you typed is kept.',
    );

    await page.getByLabel('Title').fill('Cold kettle');
    await press('Edit as JSON');
    const json = page.getByLabel('Payload', { exact: true });
    const draft = { title: 'Cold kettle', text: 'She phoned.', order: null, message: null };
    expect(JSON.parse(await json.inputValue())).toEqual(draft);
    await press('Add job');
    const problem = page.locator('#job-payload-problem');
    await problem.getByText('order').waitFor();
    expect((await problem.innerText()).match(/Payload “\w+”/g)).toEqual([
      'Payload “order”',
      'Payload “message”',
    ]);
    expect(await page.locator('form').getByRole('alert').count()).toBe(0);
    await json.fill(JSON.stringify({ ...draft, order: 2, message: 'Call her.' }));
    await press('Add job');
    await page.getByRole('region', { name: 'Timeline' }).waitFor();
    await page.getByText('She phoned.').first().waitFor();
  });

  test('a new task has the fields of its schema', async () => {
    await app.leasehold.call('PUT', '/v1/queues/exchanges', { body: { delivery: 'pull' } });
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url });
    await page.goto('/leasehold/new-job?queue=exchanges');
    await page.getByLabel('Token').fill(await signToken('read enqueue'));
    await page.keyboard.press('Enter');
    await page.getByLabel('Title').fill('Kettle');
    await page.getByLabel('Order').fill('0');
    await page.getByLabel('Message').fill('She phoned.');
    await page.getByRole('button', { name: 'Add task' }).click();
    await page.locator('.field', { hasText: 'Order' }).getByRole('alert').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.getByLabel('Order').fill('7');
    await page.getByRole('button', { name: 'Add task' }).click();
    await page.getByRole('link', { name: 'Open it' }).click();
    await page.waitForURL(/jobs\//);
    const { body } = await app.leasehold.call('GET', `/v1/jobs/${page.url().split('/').at(-1)}`);
    expect(body['payload']).toEqual({ title: 'Kettle', order: 7, message: 'She phoned.' });
  });

  async function addPrice() {
    await app.leasehold.call('PUT', '/v1/queues/prices', { body: { delivery: 'pull' } });
    const body = { queue: 'prices', type: price.type, payload: null };
    const id = String((await app.leasehold.call('POST', '/v1/jobs', { body })).body['id']);
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url, timezoneId: 'Europe/Berlin' });
    await page.goto('/leasehold/queues/prices');
    await page.getByLabel('Token').fill(await signToken('read work human'));
    await page.keyboard.press('Enter');
    const read = async () => (await app.leasehold.call('GET', `/v1/jobs/${id}`)).body;
    return { id, page, read };
  }

  test.for(['Complete', 'Complete the job'])(
    'a result is a form, whose refusals stand beside their fields: %s',
    async (complete) => {
      const { id, page, read } = await addPrice();
      const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
      const field = (label: string) => page.getByLabel(label, { exact: true });
      const problemOf = (label: string) =>
        page.locator('.field', { has: field(label) }).getByRole('alert');
      if (complete === 'Complete') await press('Take the next task');
      else {
        const claim = await app.leasehold.call('POST', '/v1/queues/prices/claims', { body: {} });
        const [{ fencing_token }] = claim.body['jobs'] as [{ fencing_token: string }];
        const body = { fencing_token, question: 'How much?' };
        await app.leasehold.call('POST', `/v1/leases/${id}/escalate`, { body });
        await page
          .getByRole('link', { name: /Needs a person/ })
          .first()
          .click();
        const { promise: isLetThrough, resolve: letThrough } = Promise.withResolvers<void>();
        await page.route('**/job-types?type=price', async (route) => {
          await isLetThrough;
          await route.continue();
        });
        await press('I did it myself…');
        await page.getByRole('dialog').getByText('Loading …').waitFor();
        letThrough();
      }
      await field('Cents').fill('many');
      await press(complete);
      await problemOf('Cents').getByText('Enter a whole number').waitFor();
      await problemOf('Is final').getByText('Choose one.').waitFor();
      await field('Cents').fill('9');
      await problemOf('Cents').waitFor({ state: 'detached' });
      expect(await field('Cents').and(page.locator(':focus')).count()).toBe(1);
      await field('Write it as JSON instead').check();
      expect(JSON.parse(await field('Result as JSON').inputValue())).toMatchObject({ cents: 9 });
      await field('Write it as JSON instead').uncheck();
      await field('Is final').selectOption('No');
      await field('Valid until').fill('2030-01-31T12:00');
      for (const _ of [1, 2]) await press('Add to Lines');
      await page.getByLabel('Sku').last().fill('x');
      await press('Remove Lines 1');
      await press(complete);
      await problemOf('Cents').getByText('100').waitFor();
      await problemOf('Sku').getByText('3').waitFor();
      expect(await axeFaults(page)).toEqual([]);
      expect(await read()).toMatchObject({ result: null });

      await field('Cents').fill('900');
      await field('Sku').fill('012');
      await page.getByLabel('Extra').fill('{"tax": 19}');
      await press(complete);
      await expect.poll(read, { timeout: 10_000 }).toMatchObject({ state: 'succeeded' });
      expect((await read())['result']).toEqual({
        cents: 900,
        isFinal: false,
        currency: 'EUR',
        validUntil: '2030-01-31T11:00:00.000Z',
        note: null,
        lines: [{ sku: '012' }],
        extra: { tax: 19 },
      });
    },
  );

  test('a refusal reaches its field after a network cut too', async () => {
    const { page } = await addPrice();
    const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
    await press('Take the next task');
    await page.getByLabel('Cents').fill('9');
    await page.getByLabel('Is final').selectOption('Yes');
    await page.getByLabel('Valid until').fill('2030-01-31T12:00');
    await page.route('**/complete', (route) => route.abort(), { times: 2 });
    await press('Complete');
    await page.getByText('Your report is not confirmed yet.').waitFor();
    // A page that loads repeats the report by itself.
    await page.reload();
    await page.locator('.field', { hasText: 'Cents' }).getByRole('alert').waitFor();
    expect(await page.getByLabel('Cents').inputValue()).toBe('9');
  });
});
