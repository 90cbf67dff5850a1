/** The events of the log, as the database returns them. */
import * as z from 'zod';

import { jobSummary } from '../jobs/schemas.ts';
import { anyJson, bigIntText, instantText, named, openEnum, uuidText } from '../lib/fields.ts';
import { LOG_EVENT_TYPES } from './event-types.ts';

/** One row of the event log. */
export const logEvent = named(
  'LogEvent',
  z.object({
    /** Unique in the database. `j…` is an event of a job, `q…` an event of a queue. */
    id: z.string(),
    /**
     * Send it to read the events after this one. It is null while a transaction that began earlier is still running. When
     * that transaction has ended, the event comes again with the same id and a cursor.
     */
    cursor: z.string().nullable(),
    /** Null for an event of a queue. */
    job_id: uuidText.nullable(),
    /** Null when the job has been deleted by retention. */
    queue: z.string().nullable(),
    job_type: z.string().nullable(),
    type: openEnum(LOG_EVENT_TYPES),
    /** Who did it, for example the subject of a token. */
    actor: z.string(),
    at: instantText,
    fencing_token: bigIntText.nullable(),
    details: anyJson,
  }),
);

/** The data of the stream's message `change`: events, and the current state of their jobs from the same snapshot. */
export const logChanges = z.object({ events: z.array(logEvent), jobs: z.array(jobSummary) });

export type LogEvent = z.infer<typeof logEvent>;
export type LogChanges = z.infer<typeof logChanges>;
