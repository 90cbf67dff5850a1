/** The board of an app whose tasks have schemas. */
import { expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { signToken } from '../../support/app.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { newPerson } from './support/dashboard-harness.ts';
import { useMountedApp } from './support/mounted-app.ts';

const review = defineJob({
  type: 'refund.review',
  queue: 'refunds',
  schema: z.object({ title: z.string(), order: z.number(), message: z.string() }),
});
const price = defineJob({ type: 'price', queue: 'prices' }).returns(z.object({ cents: z.int() }));
const app = await useMountedApp('/leasehold', { jobs: [review, price] });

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

  test('a wrong result is refused with its fields, and the task stays with its holder', async () => {
    await app.leasehold.call('PUT', '/v1/queues/prices', { body: { delivery: 'pull' } });
    const body = { queue: 'prices', type: price.type, payload: null };
    const added = await app.leasehold.call('POST', '/v1/jobs', { body });
    const read = async () =>
      (await app.leasehold.call('GET', `/v1/jobs/${String(added.body['id'])}`)).body;
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url });
    const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
    await page.goto('/leasehold/queues/prices');
    await page.getByLabel('Token').fill(await signToken('read work'));
    await page.keyboard.press('Enter');
    await press('Take the next task');
    await page
      .getByRole('region', { name: 'The result’s schema' })
      .getByText('cents')
      .first()
      .waitFor();
    const text = page.getByLabel('Result, or why it failed');
    await text.fill('{"cents": "many"}');
    await press('Complete');
    await page
      .getByText(/Result “cents”: .*expected number/)
      .first()
      .waitFor();
    expect(await text.inputValue()).toBe('{"cents": "many"}');
    expect(await read()).toMatchObject({ state: 'running' });
    await text.fill('{"cents": 900}');
    await press('Complete');
    await expect.poll(read, { timeout: 10_000 }).toMatchObject({ result: { cents: 900 } });
  });
});
