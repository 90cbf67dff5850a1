import * as z from 'zod';

import { jsonTextBytes, safeText } from './json.ts';
import type { JsonObject, JsonValue } from './json.ts';
import {
  DEFAULT_PAGE_SIZE,
  MAX_JOB_HEADERS_BYTES,
  MAX_PAGE_SIZE,
  MAX_QUEUE_NAME_CHARS,
  MAX_STEP_NAME_CHARS,
  MAX_TYPE_NAME_CHARS,
} from './limits.ts';
import { isReservedType, isValidName, nameRule } from './names.ts';
import { stating } from './parse.ts';
import { utcInstant } from './time.ts';
import { hasFields } from './values.ts';

const MAX_SCHEDULE_NAME_CHARS = 128;

/** The schemas that have a name in the OpenAPI document. Not zod's global registry, which belongs to the app. */
export const NAMED_SCHEMAS = new Map<string, z.ZodType>();

export function named<Schema extends z.ZodType>(name: string, schema: Schema): Schema {
  NAMED_SCHEMAS.set(name, schema);
  return schema;
}

/** A whole number in a range, both ends included. The error message states the range. */
export function integer(min: number, max: number): z.ZodType<number, number> {
  const rule = `must be an integer from ${min} to ${max}`;
  return z.int(stating(rule)).min(min, rule).max(max, rule);
}

/** The same for a query parameter, which always arrives as text. */
export function integerText(min: number, max: number): z.ZodType<number, string> {
  const rule = `must be an integer from ${min} to ${max}`;
  return z
    .string(stating(rule))
    .regex(/^[0-9]{1,15}$/, rule)
    .transform(Number)
    .refine((value) => value >= min && value <= max, rule)
    .meta({ type: 'integer', minimum: min, maximum: max });
}

/** A number of seconds, fractions allowed. */
export function seconds(min: number, max: number): z.ZodType<number, number> {
  const rule = `must be a number of seconds from ${min} to ${max}`;
  return z.number(stating(rule)).min(min, rule).max(max, rule);
}

/** An array of 1 to `max` items. The error message calls them `what`. */
export function arrayOf<Item extends z.ZodType>(item: Item, max: number, what: string) {
  const rule = `must be an array of 1 to ${max} ${what}`;
  return z.array(item, stating(rule)).min(1, rule).max(max, rule);
}

/** One of these words. The error message lists them. */
export function oneOf<const Word extends string>(words: readonly Word[]) {
  return z.enum(words, stating(`must be one of ${words.map((word) => `"${word}"`).join(', ')}`));
}

/**
 * Text that must be stored as it is. Its length is counted in characters, as in Postgres. Tabs and line breaks are allowed;
 * other control characters are rejected, because they are invisible.
 */
export function text(min: number, max: number): z.ZodType<string, string> {
  const rule = `must be a string of ${min} to ${max} characters`;
  const isValid = (value: string) => fits(value, min, max) && !/[^\P{Cc}\t\n\r]/u.test(value);
  return checkedText(rule, isValid, { minLength: min, maxLength: max });
}

/** A reason or a note. It is cleaned and shortened, and rejected only if it is required and empty. */
export function textForPeople(min: 0 | 1, max: number): z.ZodType<string, string> {
  const rule = min === 0 ? 'must be a string' : 'must be a non-empty string';
  return z
    .string(stating(rule))
    .overwrite((value) => safeText(value, max))
    .min(min, rule)
    .meta({ description: `${rule}; ${max} characters are kept` });
}

/** Text in a worker's report. It is cleaned and shortened, but never rejected. Null and empty text count as no text. */
export function reportedText(max: number): z.ZodType<string, string | null> {
  const rule = 'must be a string';
  return z
    .string(stating(rule))
    .nullable()
    .transform((value) => safeText(value, max))
    .meta({ description: `${rule}; ${max} characters are kept` });
}

/** A key or a tag. It is compared with others, so it must not contain control characters. */
export function keyText(max: number): z.ZodType<string, string> {
  const rule = `must be 1 to ${max} characters, with no control characters`;
  const isValid = (value: string) => fits(value, 1, max) && !/\p{Cc}/u.test(value);
  return checkedText(rule, isValid, { minLength: 1, maxLength: max, pattern: '^\\P{Cc}*$' });
}

/** Selects by a text that a worker has reported, so it allows every character that `reportedText` keeps. */
export function reportedTextFilter(max: number): z.ZodType<string, string> {
  const rule = `must be a string of 1 to ${max} characters`;
  const isValid = (value: string) => value !== '' && value === safeText(value, max);
  return checkedText(rule, isValid, { minLength: 1, maxLength: max });
}

function checkedText(rule: string, isValid: (value: string) => boolean, keywords: JsonObject) {
  const meta = { ...keywords, description: rule };
  return z.string(stating(rule)).refine(isValid, rule).meta(meta);
}

/** Whether a text is well-formed and has this many code points. One that is far too long is rejected without counting. */
function fits(value: string, min: number, max: number): boolean {
  if (value.length > 2 * max || !value.isWellFormed()) return false;
  const { length } = Array.from(value);
  return length >= min && length <= max;
}

export const queueName = name(MAX_QUEUE_NAME_CHARS);
export const typeName = name(MAX_TYPE_NAME_CHARS);
/** The type of a job that a caller adds. */
export const newJobType = typeName.refine(
  (type) => !isReservedType(type),
  'is reserved: only Leasehold adds types that begin with "leasehold.", or end with ".onDead" or ".onCancel"',
);
export const scheduleName = name(MAX_SCHEDULE_NAME_CHARS);

function name(maxChars: number) {
  const isValid = (value: string) => isValidName(value, maxChars);
  return checkedText(nameRule(maxChars), isValid, { minLength: 1, maxLength: maxChars });
}

const INSTANT_RULE =
  'must be an RFC 3339 date and time with a zone, such as "2030-01-31T12:00:00Z"';

/** A date and time. It is converted to UTC, because Postgres does not read every form that RFC 3339 allows. */
export const instant = z.iso
  .datetime({ offset: true, ...stating(INSTANT_RULE) })
  .transform(utcInstant)
  .meta({ description: INSTANT_RULE });

const JOB_ID_RULE =
  'must be a version 7 UUID (RFC 9562), such as 0193a1b2-c3d4-7e5f-8a6b-0123456789ab';

/** Ids are stored and compared in lower case. */
export const jobId = z.uuidv7(stating(JOB_ID_RULE)).transform((id) => id.toLowerCase());

const CLAIM_ID_RULE = 'must be a UUID, a new one for each claim';

/** Identifies one claim. A caller that got no response repeats the claim with the same id and gets the same jobs. */
export const claimId = z.guid(stating(CLAIM_ID_RULE)).transform((id) => id.toLowerCase());

/** A 64-bit number. The API sends it as text, because a JavaScript number would round it. */
export const fencingToken = checkedText(
  'must be the fencing token that came with the job: a whole number as a string, such as "7"',
  (value) => /^[1-9][0-9]{0,18}$/.test(value) && BigInt(value) < 2n ** 63n,
  { pattern: '^[1-9][0-9]{0,18}$' },
);

const chunkSeq = integer(1, 999_999_999).optional();

/** What each write of a worker says about its lease. `migrations/routines/leases/fence.sql` explains it. */
export const leaseFields = {
  fencing_token: fencingToken,
  claim_id: claimId.optional().meta({
    description:
      'should be that of the claim, because after a failover another claim can get the same fencing token',
  }),
  seen: z.strictObject({ stream: chunkSeq, log: chunkSeq }).optional().meta({
    description:
      'has `seq` of the last chunk of each kind that should be stored by now; if it is not, the output is marked as truncated',
  }),
};

/**
 * Any JSON value up to a certain size. It is a custom schema that returns the value as it came, because other zod schemas
 * build a new object and drop a key named `__proto__`.
 *
 * @param maxBytes size of the compact JSON text in UTF-8
 */
export function jsonWithin(maxBytes: number): z.ZodType<JsonValue, JsonValue> {
  return z
    .custom<JsonValue>((value) => value !== undefined, 'is required; it may be any JSON value')
    .refine(
      (value) => jsonTextBytes(value) <= maxBytes,
      `must be at most ${maxBytes} bytes as JSON text`,
    )
    .meta({
      description: `must be JSON of at most ${maxBytes} bytes as text`,
      'x-max-bytes': maxBytes,
    });
}

const ANNOTATIONS_RULE =
  'must have the shape of its value, with "Date", "BigInt", "Uint8Array", "Set", "Map", "Error", "Escaped", or ["Set", "Map" or "Escaped", the annotations inside]';

/** Says which values in some JSON are of a type that JSON lacks. The database limits the size. */
export const typeAnnotations = z
  .custom<JsonValue>(isTypeAnnotations, stating(ANNOTATIONS_RULE))
  .meta({ description: ANNOTATIONS_RULE });

function isTypeAnnotations(value: unknown): boolean {
  if (typeof value === 'string')
    return /^(?:Date|BigInt|Uint8Array|Set|Map|Error|Escaped)$/.test(value);
  if (!Array.isArray(value))
    return hasFields(value) && Object.values(value).every(isTypeAnnotations);
  const [type, inner] = value as [string, unknown];
  return value.length === 2 && ['Set', 'Map', 'Escaped'].includes(type) && isTypeAnnotations(inner);
}

const HEADERS_RULE = `must be an object of strings, with at most ${MAX_JOB_HEADERS_BYTES} bytes as JSON text`;

/** Short texts that travel beside the payload, such as the trace context. */
export const jobHeaders = z
  .custom<Readonly<Record<string, string>>>(isJobHeaders, stating(HEADERS_RULE))
  .meta({
    type: 'object',
    additionalProperties: { type: 'string' },
    description: HEADERS_RULE,
  });

// Not z.record, because it silently drops a key named __proto__.
function isJobHeaders(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false;
  return (
    Object.values(value).every((text) => typeof text === 'string') &&
    jsonTextBytes(value as Record<string, string>) <= MAX_JOB_HEADERS_BYTES
  );
}

/** The optional parameter with which a list continues. Each list has its own pattern. */
export function pageCursor(
  pattern: RegExp,
  rule = 'must be the next_cursor of an earlier response',
) {
  return z.string(stating(rule)).regex(pattern, rule).optional();
}

/** The parameter `limit` of every list. */
export const pageLimit = integerText(1, MAX_PAGE_SIZE).default(DEFAULT_PAGE_SIZE);

/** The name of a step, as its job shows it. In a loop, it includes the loop and the iteration. */
export const stepName = keyText(MAX_STEP_NAME_CHARS);

/** Parts of responses. Responses may gain fields, so clients must ignore fields that they do not know. */

/** A date and time in UTC. */
export const instantText = z.string().meta({ format: 'date-time' });

export const uuidText = z.string().meta({ format: 'uuid' });

/** A 64-bit number as text, because a JavaScript number would round it. */
export const bigIntText = z.string().meta({ pattern: '^[0-9]{1,19}$' });

export const count = z.int().min(0);

/** A count that stops at a limit. `capped` is true when there are more. */
export const cappedCount = z.object({ count, capped: z.boolean() });
export type CappedCount = z.infer<typeof cappedCount>;

/** Any JSON value, returned as it came. */
export const anyJson: z.ZodType<JsonValue> = z
  .custom<JsonValue>((value) => value !== undefined)
  .meta({ description: 'can be any JSON value' });

export const anyObject: z.ZodType<JsonObject> = z
  .custom<JsonObject>((value) => typeof value === 'object' && value !== null)
  .meta({ type: 'object' });

/** The cursor of the next page, or null on the last page. A page may be short although more pages follow. */
export const nextCursor = z.string().nullable();

/**
 * One of these words, or a word that a later version adds. The schema accepts every string, and the type names the words
 * that this version knows. Clients need a branch for unknown words.
 */
export function openEnum<const Word extends string>(words: readonly Word[]): z.ZodType<Word> {
  return z
    .custom<Word>((value) => typeof value === 'string')
    .meta({ type: 'string', 'x-extensible-enum': [...words] });
}

/** Most examples in the API document are about this job. */
export const JOB_ID = '0193a1b2-c3d4-7e5f-8a6b-0123456789ab';
export const CLAIM_ID = '0193a1b2-d000-7000-8000-00000000c1a1';

const CREATED_AT = '2030-01-31T12:00:00.000Z';

export const ENQUEUE: JsonObject = {
  id: JOB_ID,
  queue: 'emails',
  type: 'email.welcome',
  payload: { to: 'ada@example.com' },
};

export const ENQUEUED: JsonObject = {
  id: JOB_ID,
  queue: 'emails',
  type: 'email.welcome',
  priority: 'normal',
  max_attempts: 15,
  run_at: CREATED_AT,
  created_at: CREATED_AT,
  outcome: 'created',
};

export const JOB_SUMMARY: JsonObject = {
  id: JOB_ID,
  queue: 'emails',
  type: 'email.welcome',
  state: 'queued',
  waiting_for: null,
  priority: 'normal',
  run_at: CREATED_AT,
  attempt: 0,
  max_attempts: 15,
  manual_retries: 0,
  snoozes: 0,
  schema_version: 1,
  ordering_key: null,
  dedup_key: null,
  tags: [],
  created_at: CREATED_AT,
  created_by: 'web',
  cancel_requested: null,
  lease: null,
  lost_worker: null,
  dead_children: 0,
  duration_ms: null,
  finished_at: null,
  finished_by: null,
  reason: null,
  note: null,
  last_error: null,
  dead: null,
  escalated: null,
  parent_id: null,
};

export const JOB: JsonObject = {
  ...JOB_SUMMARY,
  wait_reason: { cause: 'backlog' },
  line: { ahead: { count: 2, capped: false }, holders: [], paused_until: null, queue_pause: null },
  on_dead_job_id: null,
  dead_job_id: null,
  on_cancel_job_id: null,
  undos: [],
  undoes: null,
  on_cancel: null,
  cancelled_job_id: null,
  added_by: null,
  event: null,
  replaced_by: null,
  payload: { to: 'ada@example.com' },
  payload_types: null,
  headers: {},
  max_errors: null,
  max_crashes: null,
  retry_for_seconds: null,
  escalate_after: null,
  unique_key: null,
  debounce: null,
  expires_in_seconds: null,
  expires_at: null,
  progress: null,
  progress_at: null,
  result: null,
  result_types: null,
  result_problem: null,
  attempts: [],
  earlier_attempts: null,
  retry: null,
  steps: [],
};

export const LEASED_JOB: JsonObject = {
  ...ENQUEUE,
  payload_types: null,
  headers: {},
  schema_version: 1,
  priority: 'normal',
  ordering_key: null,
  created_at: CREATED_AT,
  attempt: 1,
  max_attempts: 15,
  manual_retries: 0,
  note: null,
  recovered: false,
  idempotency_key: JOB_ID,
  fencing_token: '7',
  lease_seconds: 30,
  lease_expires_at: '2030-01-31T12:00:31.000Z',
  lease_remaining_ms: 29_990,
  run_deadline_at: '2030-01-31T12:15:01.000Z',
  run_remaining_ms: 899_990,
};

export const SCHEDULE: JsonObject = {
  cron: '0 7 * * 1-5',
  time_zone: 'Europe/Berlin',
  queue: 'reports',
  type: 'report.daily',
  payload: {},
};
