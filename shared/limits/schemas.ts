/** The HTTP API's request and response schemas for limits. The responses are built in `migrations/routines/limits/operate.sql`. */
import * as z from 'zod';

import {
  cappedCount,
  count,
  instantText,
  integer,
  named,
  nextCursor,
  text,
  uuidText,
  NO_CONTROLS_PATTERN,
} from '../lib/fields.ts';
import { stating } from '../lib/parse.ts';

const NAME_RULE = 'must be the name of a limit from defineLimit';
const UNITS_RULE = 'must be a number above 0, and at most 1e12';

export const limitName = z.string(stating(NAME_RULE)).regex(/^[\w.-]{1,100}$/, NAME_RULE);
export const limitKey = text(0, 200)
  .refine((key) => !/\p{Cc}/u.test(key), 'must have no control characters')
  .meta({ pattern: NO_CONTROLS_PATTERN });
export const limitCursor = text(1, 301).optional();
const units = z.number(stating(UNITS_RULE)).min(1e-6, UNITS_RULE).max(1e12, UNITS_RULE);

export const limitRequest = named(
  'LimitRequest',
  z.strictObject({
    key: limitKey.describe('The key, such as a tenant id. Empty if the limit has no keys.'),
    units: units.nullish().describe('The number of units allowed every `per_ms`.'),
    per_ms: integer(10, 31 * 86_400_000).nullish(),
    burst: units
      .nullish()
      .describe('How many units may be spent at once. Default: work is spread evenly.'),
    concurrency: integer(1, 10_000).nullish(),
  }),
);

const values = named(
  'LimitValues',
  z.object({
    units: z.number().nullable(),
    per_ms: z.number().nullable(),
    burst: z.number().nullable(),
    concurrency: count.nullable(),
  }),
);
export type StoredValues = z.infer<typeof values>;

export const limitDocument = named(
  'LimitKey',
  z.object({
    name: z.string(),
    key: z.string(),
    values,
    declared: values,
    own: values.nullable(),
    used: z.number().describe('An estimate of the units spent in the last `window_seconds`.'),
    window_seconds: z.number(),
    debt: z
      .number()
      .describe('The units spent beyond the burst. They are repaid before more work starts.'),
    running: count.describe('The permits in use. Always 0 without a concurrency limit.'),
    paused_until: instantText.nullable(),
    waiting: cappedCount,
    oldest: z
      .array(
        z.object({
          job_id: uuidText,
          queue: z.string(),
          step: z.string().nullable(),
          since: instantText,
        }),
      )
      .describe('Up to five entries from the front of the wait list, longest wait first.'),
    capped_by: z
      .object({ queue: z.string(), key_concurrency: count })
      .nullable()
      .describe(
        "A queue with waiting jobs whose per-tenant concurrency is lower than this key's override.",
      ),
  }),
);
export type LimitDocument = z.infer<typeof limitDocument>;

export const limitList = named(
  'LimitList',
  z.object({
    limits: z.array(z.object({ name: z.string(), declared: values, keys: z.array(limitDocument) })),
  }),
);

export const limitKeyPage = named(
  'LimitKeyPage',
  z.object({
    keys: z.array(z.object({ key: z.string(), own: values })),
    next_cursor: nextCursor,
  }),
);
