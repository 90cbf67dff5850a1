/**
 * Looks up published events. See `migrations/routines/jobs/published_events.sql` for an overview.
 */
import * as z from 'zod';

import { callValue } from '../database/call-sql.ts';
import { defined } from '../lib/collections.ts';
import {
  instantText,
  keyText,
  named,
  nextCursor,
  openEnum,
  pageCursor,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import { MAX_TAG_CHARS } from '../lib/limits.ts';
import type { ActionContext } from './context.ts';

/** The database hashes a long key, so this only has to leave room for a URL. */
export const MAX_EVENT_KEY_CHARS = 2000;

const reachedJob = z.object({ job_id: uuidText, type: z.string() });

export const eventReceipt = named(
  'EventReceipt',
  z.object({
    id: uuidText,
    type: z.string(),
    published_at: instantText,
    published_by: z.string(),
    tags: z.array(z.string()),
    has_key: z.boolean().meta({ description: 'is true if the event can wake and cancel jobs' }),
    key: z.string().nullable().meta({
      description: 'is null if the event has none, or if it is long or no longer stored',
    }),
    listeners: z.array(
      z.object({
        type: z.string(),
        outcome: openEnum(['started', 'pending', 'no_job']),
        job_id: uuidText
          .nullable()
          .meta({ description: "is the listener's job, or its delivery while that is pending" }),
      }),
    ),
    woke: z.array(reachedJob).meta({ description: 'lists up to 100 jobs that took the event' }),
    cancelled: z
      .array(reachedJob)
      .meta({ description: 'lists up to 100 jobs that only this event can have cancelled' }),
  }),
);

export const eventReceiptPage = named(
  'EventReceiptPage',
  z.object({ events: z.array(eventReceipt), next_cursor: nextCursor }),
);

export const receiptQuery = z.strictObject({
  type: typeName.optional(),
  key: keyText(MAX_EVENT_KEY_CHARS).optional().meta({ description: 'needs `type`' }),
  tag: keyText(MAX_TAG_CHARS).optional(),
  cursor: pageCursor(/^[0-9]{1,16}_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/),
});

export type Receipt = z.infer<typeof eventReceipt>;
type ReceiptPage = z.infer<typeof eventReceiptPage>;

export async function getReceipt({ sql }: ActionContext, id: string): Promise<Receipt | null> {
  return await callValue<'get_published_event', Receipt | null>(sql, 'get_published_event', { id });
}

/** @throws {LeaseholdError} `invalid_request` for a key without a type */
export async function listReceipts(
  { sql }: ActionContext,
  { limit, cursor, ...filter }: z.infer<typeof receiptQuery> & { readonly limit: number },
): Promise<ReceiptPage> {
  const args = { filter: defined(filter), limit, cursor };
  return await callValue<'list_published_events', ReceiptPage>(sql, 'list_published_events', args);
}
