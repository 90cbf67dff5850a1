/**
 * The consumer of the shop's events: a loyalty scheme, which awards points for each paid order. A real one would be another
 * service, with its own database, behind a URL or a broker. docs/examples/orders shows that.
 */
import { neon } from '@neondatabase/serverless';
import { defineJob, unchecked, type Jobs } from 'leasehold';
import { processOnce, readCloudEvent } from 'leasehold/inbox';
import type { EventMessage } from 'leasehold/relay';
import { z } from 'zod';

const orderPaid = z.object({ data: z.object({ customer: z.string(), cents: z.int() }) });

export const awardPoints = defineJob({
  type: 'points.award',
  queue: 'loyalty',
  // The handler checks the payload, so that an event that it can't read becomes a failed job on the dashboard.
  schema: unchecked<unknown>(),
  run: ({ payload }) => {
    const { customer, cents } = orderPaid.parse(payload).data;
    return { customer, points: Math.floor(cents / 100) };
  },
});

/** An event can arrive twice. The inbox records its id in the transaction that adds the job, so the points are awarded once. */
export async function receiveEvent(jobs: Jobs, message: EventMessage, env: unknown): Promise<void> {
  const read = readCloudEvent(message);
  if (read.outcome === 'invalid') throw new Error(read.message);
  const { event } = read;
  if (event.type !== 'order.paid') return;
  const sql = neon((env as { DATABASE_URL: string }).DATABASE_URL);
  await processOnce(sql, { consumer: 'loyalty', sender: 'shop', event, jobs }, [
    awardPoints.job({ event: event.type, eventId: event.id, data: event.payload }),
  ]);
}
