import type { Locator, Page } from 'playwright-core';
import type { Agent } from './agent.ts';

/** Opens a page of the dashboard, and waits until it gets live updates. */
export async function openLive(page: Page, path: string): Promise<void> {
  await page.goto(`/dashboard${path}`);
  await page.getByText('Live', { exact: true }).waitFor({ state: 'attached' });
}

export function press(within: Page | Locator, name: string): Promise<void> {
  return within.getByRole('button', { name, exact: true }).click();
}

export async function confirm(page: Page, name: string): Promise<void> {
  await press(page.getByRole('dialog'), name);
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Adds jobs to a queue in which the first failure is final. Returns their ids, oldest first. */
export async function addJobs(
  agent: Agent,
  queue: string,
  count: number,
  fields: object = {},
): Promise<string[]> {
  await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', max_errors: 1 });
  const jobs = Array.from({ length: count }, () => ({
    queue,
    type: 'payment.refund',
    payload: {},
    ...fields,
  }));
  const added = (await agent.call('POST', '/v1/jobs/batch', { jobs })) as {
    jobs: { id: string }[];
  };
  return added.jobs.map(({ id }) => id);
}

/** Adds jobs that die of an ordinary error, which has no code of its own. */
export async function addDeadJobs(
  agent: Agent,
  queue: string,
  count: number,
  message: string,
): Promise<string[]> {
  const ids = await addJobs(agent, queue, count);
  for (const _ of ids) await (await agent.claim(queue)).fail('handler_error', message);
  return ids;
}

export async function listIds(agent: Agent, query: string): Promise<string[]> {
  const { jobs } = (await agent.call('GET', `/v1/jobs?${query}`)) as { jobs: { id: string }[] };
  return jobs.map(({ id }) => id).toReversed();
}
