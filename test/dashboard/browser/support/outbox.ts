import { acknowledge, claimed } from '../../../engine/outbox/support/shard-calls.ts';
import type { Agent } from './agent.ts';
import type { DashboardHarness } from './dashboard-harness.ts';

/** The fields of an event. */
export interface Named {
  readonly aggregate_type: string;
  readonly aggregate_id: string;
  readonly type: string;
}

/** Appends an event and returns its id. */
export async function appendEvent(agent: Agent, event: Named): Promise<string> {
  const { id } = (await agent.call('POST', '/v1/outbox/events', {
    ...event,
    payload: { customer_id: 'cus_8810', cents: 85_600 },
  })) as { readonly id: string };
  return id;
}

/** Appends an event whose delivery fails. If rejected, it is quarantined, and otherwise retried. */
export async function failDelivery(
  { deployment }: DashboardHarness,
  agent: Agent,
  event: Named,
  error: { readonly code: string; readonly message: string },
  outcome: 'rejected' | 'failed' = 'rejected',
): Promise<string> {
  const id = await appendEvent(agent, event);
  const { sql } = deployment.database;
  const batch = await claimed(sql);
  const results = batch.events.map(({ id: one, attempt }) => ({
    id: one,
    outcome,
    attempt,
    error,
  }));
  await acknowledge(sql, batch, results);
  return id;
}
