/** Schemas for log events, in the format that the database returns. */
import * as z from 'zod';

import { jobSummary } from '../jobs/schemas.ts';
import { anyJson, bigIntText, instantText, named, openEnum, uuidText } from '../lib/fields.ts';
import { LOG_EVENT_TYPES } from './event-types.ts';

/** One row of the event log. */
export const logEvent = named(
  'LogEvent',
  z.object({
    /** Unique within the database. Job event ids start with `j`, and queue event ids start with `q`. */
    id: z.string(),
    /**
     * Pass this cursor to read the events that follow. It is null while an older transaction is still running. Once that
     * transaction ends, the event is delivered again with the same id and a cursor.
     */
    cursor: z.string().nullable(),
    /** Null for queue events. */
    job_id: uuidText.nullable(),
    /** Null if the job was deleted after its retention period. */
    queue: z.string().nullable(),
    job_type: z.string().nullable(),
    type: openEnum(LOG_EVENT_TYPES),
    /** Who made the change, such as a token's subject. */
    actor: z.string(),
    at: instantText,
    fencing_token: bigIntText.nullable(),
    details: anyJson,
  }),
);

/** The data in a stream's `change` message: the events and their jobs' current state, both read from the same snapshot. */
export const logChanges = z.object({ events: z.array(logEvent), jobs: z.array(jobSummary) });

export type LogEvent = z.infer<typeof logEvent>;
export type LogChanges = z.infer<typeof logChanges>;
