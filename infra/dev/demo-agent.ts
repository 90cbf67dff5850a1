/** The scripted agent of `npm start`. It answers the demo shop's customers over the HTTP API, as a real agent would. */
import { setTimeout as pause } from 'node:timers/promises';

import type { Client } from '../../shared/client/client.ts';
import { claim, complete } from '../../shared/client/leases.ts';

/** The shop declares this pull queue in docs/examples/tea-shop/worker.ts. */
export const SUPPORT_QUEUE = 'support';

/** Long enough for a visitor to see who holds a task. */
const THINKING_MS = 8000;
const ANSWERS: Readonly<Record<string, string>> = {
  'How hot should the water be for sencha?': 'About 70 °C.',
  'Does rooibos contain caffeine?': 'No, none at all.',
  'What gives Earl Grey its taste?': 'Oil of bergamot.',
  'Can I brew oolong twice?': 'Yes, and even more often.',
};
const FOR_THE_VISITOR = 'Which tea do you like best?';

/** Adds the customers' questions, unless the visitor's task from an earlier start is still waiting. */
export async function addTasks(client: Client): Promise<void> {
  if ((await countWaiting(client)) > 0) return;
  // One by one, so that the visitor's task is the last in the queue.
  for (const question of [...Object.keys(ANSWERS), FOR_THE_VISITOR])
    await client.enqueue('support.answer', { question }, { queue: SUPPORT_QUEUE });
}

/** Answers questions until only one is waiting. It never claims again, so that task stays, however late the visitor comes. */
export async function runAgent(client: Client, signal: AbortSignal): Promise<void> {
  while ((await countWaiting(client)) > 1) {
    const task = await claim(client, SUPPORT_QUEUE, { signal });
    if (task === undefined) return;
    await pause(THINKING_MS, undefined, { signal });
    const { question } = task.payload as { readonly question: string };
    await complete(client, task, { result: ANSWERS[question] ?? "I don't know." }, { signal });
  }
}

async function countWaiting({ api }: Client): Promise<number> {
  return (await api.listJobs({ queue: SUPPORT_QUEUE, state: 'queued' })).jobs.length;
}
