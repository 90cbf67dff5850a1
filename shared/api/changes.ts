import * as z from 'zod';

import { stating } from '../json/parse-with.ts';
import { MAX_OWNER_CHARS } from '../limits.ts';
import { CHANGE_TYPES } from '../queue/log/log-event.ts';
import { instant } from './fields/instant.ts';
import { queueName } from './fields/names.ts';
import { pageLimit } from './fields/page-limit.ts';
import {
  anyJson,
  count,
  instantText,
  nextCursor,
  openEnum,
  uuidText,
} from './fields/response-parts.ts';
import { keyText } from './fields/text.ts';
import type { Api } from './operation.ts';

const CURSOR_RULE = 'must be the next_cursor of an earlier answer';

/** One action on a queue, a schedule or jobs. */
const change = z.object({
  id: z.string(),
  at: instantText,
  type: openEnum(CHANGE_TYPES),
  /** The subject of a token. `code` or `code:<app>` is a deployment. */
  actor: z.string(),
  queue: z.string(),
  schedule: z.string().nullable(),
  /** The number of jobs; null for a change of a queue or a schedule. */
  count: count.nullable(),
  /** Set when it was exactly one job. */
  job_id: uuidText.nullable(),
  /** Set when all jobs have the same type. */
  job_type: z.string().nullable(),
  reason: z.string().nullable(),
  /** What has changed. Values of `payload` and `headers` are not logged, so both are null. */
  fields: z.array(z.object({ name: z.string(), old: anyJson, new: anyJson })),
});

const changePage = z.object({ changes: z.array(change), next_cursor: nextCursor });

/** The schemas by their names in the API document. */
export const CHANGE_MESSAGES = { Change: change, ChangePage: changePage };

export type Change = z.infer<typeof change>;
export type ChangePage = z.infer<typeof changePage>;

const CHANGE = {
  id: '1896091200000000_12',
  at: '2030-01-31T12:00:00.000Z',
  type: 'configured',
  actor: 'maria',
  queue: 'emails',
  schedule: null,
  count: null,
  job_id: null,
  job_type: null,
  reason: null,
  fields: [{ name: 'concurrency_limit', old: 8, new: 12 }],
};

export const CHANGE_API = {
  listChanges: {
    summary: 'See what people changed',
    description:
      'Pauses, settings, schedules and actions on jobs, newest first. A retry or discard of many jobs is one entry per call and queue. Actions on jobs are kept for the `retention_days` of their queue. A page can be short or empty although more pages follow: continue until `next_cursor` is null.',
    access: 'read',
    queueCheck: 'handler',
    query: z.strictObject({
      since: instant.optional(),
      queue: queueName.optional(),
      actor: keyText(MAX_OWNER_CHARS).optional(),
      limit: pageLimit,
      cursor: z
        .string(stating(CURSOR_RULE))
        .regex(/^[0-9]{1,16}_[0-9]{1,18}$/, CURSOR_RULE)
        .optional(),
    }),
    answers: {
      200: {
        description: 'A page of changes.',
        body: changePage,
        example: { changes: [CHANGE], next_cursor: null },
      },
    },
  },
} as const satisfies Api;
