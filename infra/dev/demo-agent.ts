/** The scripted agents of `npm start`. They answer the demo shop's customers over the HTTP API, as real agents would. */
import { setTimeout as pause } from 'node:timers/promises';

import type { Client } from '../../shared/client/client.ts';
import { claim, complete, fail } from '../../shared/client/leases.ts';

/** The shop declares this pull queue in docs/examples/tea-shop/worker.ts. */
export const SUPPORT_QUEUE = 'support';

/** Long enough for a visitor to see who holds a task. */
const THINKING_MS = 6000;
const REFUND = { title: 'Refund a broken teapot', text: 'My teapot arrived in pieces.' };
const REFUNDED = 'I already refunded the card, but could not send the confirmation.';
const QUESTIONS = [
  { title: 'Water for sencha', text: 'How hot should it be?', answer: 'About 70 °C.' },
  { title: 'Caffeine in rooibos', text: 'Does it contain any?', answer: 'No, none at all.' },
  { title: 'Brewing oolong twice', text: 'Can I do that?', answer: 'Yes, and even more often.' },
];
const FOR_THE_VISITOR = { title: 'Recommend a tea', text: 'Which tea do you like best?' };

/** Adds the customers' tasks, unless the visitor's task from an earlier start is still waiting. */
export async function addTasks(client: Client): Promise<void> {
  if ((await countWaiting(client)) > 0) return;
  // A retry joins the back of its priority, so at normal priority the refund would end up behind the visitor's task.
  await client.enqueue('support.answer', REFUND, { queue: SUPPORT_QUEUE, priority: 'high' });
  // One by one, so that the visitor's task is the last in the queue.
  for (const { title, text } of [...QUESTIONS, FOR_THE_VISITOR])
    await client.enqueue('support.answer', { title, text }, { queue: SUPPORT_QUEUE });
}

/**
 * Works until only one task is waiting. The first agent fails halfway through the refund, and the second takes over. Neither
 * claims again, so the last task stays, however late the visitor comes.
 */
export async function runAgents(first: Client, second: Client, signal: AbortSignal): Promise<void> {
  let agent = first;
  while ((await countWaiting(agent)) > 1) {
    const task = await claim(agent, SUPPORT_QUEUE, { signal });
    if (task === undefined) return;
    await pause(THINKING_MS, undefined, { signal });
    const { title } = task.payload as { readonly title?: string };
    const refunded = task.history.entries.find(({ text }) => text === REFUNDED);
    if (title === REFUND.title && refunded === undefined) {
      await fail(agent, task, { error: { message: REFUNDED } }, { signal });
      agent = second;
    } else {
      const result = refunded
        ? `${refunded.by} had already refunded the card, so I only sent the confirmation.`
        : (QUESTIONS.find((question) => question.title === title)?.answer ?? "I don't know.");
      await complete(agent, task, { result }, { signal });
    }
  }
}

async function countWaiting({ api }: Client): Promise<number> {
  return (await api.listJobs({ queue: SUPPORT_QUEUE, state: 'queued' })).jobs.length;
}
