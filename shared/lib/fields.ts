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

/** The named schemas in the OpenAPI document. We avoid zod's global registry, because it is shared with the app. */
export const NAMED_SCHEMAS = new Map<string, z.ZodType>();

export function named<Schema extends z.ZodType>(name: string, schema: Schema): Schema {
  NAMED_SCHEMAS.set(name, schema);
  return schema;
}

/** An integer from `min` to `max`, inclusive. The error message states the range. */
export function integer(min: number, max: number): z.ZodType<number, number> {
  const rule = `must be an integer from ${min} to ${max}`;
  return z.int(stating(rule)).min(min, rule).max(max, rule);
}

/** Like `integer`, but for query parameters, which always arrive as strings. */
export function integerText(min: number, max: number): z.ZodType<number, string> {
  const rule = `must be an integer from ${min} to ${max}`;
  return z
    .string(stating(rule))
    .regex(/^[0-9]{1,15}$/, rule)
    .transform(Number)
    .refine((value) => value >= min && value <= max, rule)
    .meta({ type: 'integer', minimum: min, maximum: max });
}

/** A number of seconds, which may be fractional. */
export function seconds(min: number, max: number): z.ZodType<number, number> {
  const rule = `must be a number of seconds from ${min} to ${max}`;
  return z.number(stating(rule)).min(min, rule).max(max, rule);
}

/** An array of 1 to `max` items. `what` is the plural noun to use for the items in the error message. */
export function arrayOf<Item extends z.ZodType>(item: Item, max: number, what: string) {
  const rule = `must be an array of 1 to ${max} ${what}`;
  return z.array(item, stating(rule)).min(1, rule).max(max, rule);
}

/** One of the given strings. The error message lists the allowed values. */
export function oneOf<const Word extends string>(words: readonly Word[]) {
  return z.enum(words, stating(`must be one of ${words.map((word) => `"${word}"`).join(', ')}`));
}

/**
 * A string that is stored verbatim. Its length is measured in code points, as in Postgres. Tabs and line breaks are allowed, but
 * other control characters are rejected because they are invisible.
 */
export function text(min: number, max: number): z.ZodType<string, string> {
  const rule = `must be a string of ${min} to ${max} characters`;
  const isValid = (value: string) => fits(value, min, max) && !/[^\P{Cc}\t\n\r]/u.test(value);
  return checkedText(rule, isValid, { minLength: min, maxLength: max });
}

/** Free text such as a reason or a note. It is sanitized and truncated, and only rejected if it is required but empty. */
export function textForPeople(min: 0 | 1, max: number): z.ZodType<string, string> {
  const rule = min === 0 ? 'must be a string' : 'must be a non-empty string';
  return z
    .string(stating(rule))
    .overwrite((value) => safeText(value, max))
    .min(min, rule)
    .meta({ description: `${rule}; ${max} characters are kept` });
}

/** A string in a worker's report. It is sanitized and truncated rather than rejected. Null is treated as an empty string. */
export function reportedText(max: number): z.ZodType<string, string | null> {
  const rule = 'must be a string';
  return z
    .string(stating(rule))
    .nullable()
    .transform((value) => safeText(value, max))
    .meta({ description: `${rule}; ${max} characters are kept` });
}

/** For the OpenAPI document. It avoids `\P{Cc}`, which Python's regular expressions don't know. */
export const NO_CONTROLS_PATTERN = '^[^\\x00-\\x1f\\x7f-\\x9f]*$';

/** A key or tag. Control characters aren't allowed, because these values are used for matching. */
export function keyText(max: number): z.ZodType<string, string> {
  const rule = `must be 1 to ${max} characters, with no control characters`;
  const isValid = (value: string) => fits(value, 1, max) && !/\p{Cc}/u.test(value);
  return checkedText(rule, isValid, { minLength: 1, maxLength: max, pattern: NO_CONTROLS_PATTERN });
}

/**
 * A filter for searching text that workers report. It accepts every character that `reportedText` can store, so that any stored
 * value can be searched for.
 */
export function reportedTextFilter(max: number): z.ZodType<string, string> {
  const rule = `must be a string of 1 to ${max} characters`;
  const isValid = (value: string) => value !== '' && value === safeText(value, max);
  return checkedText(rule, isValid, { minLength: 1, maxLength: max });
}

function checkedText(rule: string, isValid: (value: string) => boolean, keywords: JsonObject) {
  const meta = { ...keywords, description: rule };
  return z.string(stating(rule)).refine(isValid, rule).meta(meta);
}

/** Whether a string is well-formed Unicode with `min` to `max` code points. Very long strings are rejected without counting. */
function fits(value: string, min: number, max: number): boolean {
  if (value.length > 2 * max || !value.isWellFormed()) return false;
  const { length } = Array.from(value);
  return length >= min && length <= max;
}

export const queueName = name(MAX_QUEUE_NAME_CHARS);
export const typeName = name(MAX_TYPE_NAME_CHARS);
/** A job type that callers are allowed to enqueue. */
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

/** A timestamp. It is normalized to UTC, because Postgres doesn't accept every format that RFC 3339 allows. */
export const instant = z.iso
  .datetime({ offset: true, ...stating(INSTANT_RULE) })
  .transform(utcInstant)
  .meta({ description: INSTANT_RULE });

const JOB_ID_RULE =
  'must be a version 7 UUID (RFC 9562), such as 0193a1b2-c3d4-7e5f-8a6b-0123456789ab';

/** Ids are stored and compared in lower case. */
export const jobId = z.uuidv7(stating(JOB_ID_RULE)).transform((id) => id.toLowerCase());

const CLAIM_ID_RULE = 'must be a UUID, a new one for each claim';

/** Makes a claim idempotent. If the response is lost, the caller retries with the same id and receives the same jobs. */
export const claimId = z.guid(stating(CLAIM_ID_RULE)).transform((id) => id.toLowerCase());

/** A 64-bit integer. The API sends it as a string, because a JavaScript number would lose precision. */
export const fencingToken = checkedText(
  'must be the fencing token that came with the job: a whole number as a string, such as "7"',
  (value) => /^[1-9][0-9]{0,18}$/.test(value) && BigInt(value) < 2n ** 63n,
  { pattern: '^[1-9][0-9]{0,18}$' },
);

const chunkSeq = integer(1, 999_999_999).optional();

/** The fields that a worker sends with every write to prove that it holds the lease. See `migrations/routines/leases/fence.sql`. */
export const leaseFields = {
  fencing_token: fencingToken,
  claim_id: claimId.optional().meta({
    description:
      "should be the claim's id, because after a failover another claim can get the same fencing token",
  }),
  seen: z.strictObject({ stream: chunkSeq, log: chunkSeq }).optional().meta({
    description:
      'has the `seq` of the last chunk sent for each kind; if that chunk was not stored, the output is marked as truncated',
  }),
};

/**
 * Any JSON value up to the given size. This is a custom schema that passes the value through unchanged, because zod's built-in
 * schemas copy objects and drop any key named `__proto__`.
 *
 * @param maxBytes the maximum size of the value as compact, UTF-8 encoded JSON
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

/** Marks the values in a JSON document that represent non-JSON types, such as `Date`. The database enforces the size limit. */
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

/** String metadata that accompanies the payload, such as the trace context. */
export const jobHeaders = z
  .custom<Readonly<Record<string, string>>>(isJobHeaders, stating(HEADERS_RULE))
  .meta({
    type: 'object',
    additionalProperties: { type: 'string' },
    description: HEADERS_RULE,
  });

// We can't use z.record here, because it silently drops a key named __proto__.
function isJobHeaders(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false;
  return (
    Object.values(value).every((text) => typeof text === 'string') &&
    jsonTextBytes(value as Record<string, string>) <= MAX_JOB_HEADERS_BYTES
  );
}

/** The optional cursor parameter for fetching the next page. Each list endpoint has a different cursor pattern. */
export function pageCursor(
  pattern: RegExp,
  rule = 'must be the next_cursor of an earlier response',
) {
  return z.string(stating(rule)).regex(pattern, rule).optional();
}

/** The `limit` parameter that all list endpoints share. */
export const pageLimit = integerText(1, MAX_PAGE_SIZE).default(DEFAULT_PAGE_SIZE);

/** A step's full name, as shown in its job. For a step inside a loop, this includes the loop name and the iteration. */
export const stepName = keyText(MAX_STEP_NAME_CHARS);

/** Building blocks for response schemas. Later versions may add fields, so clients must ignore unknown fields. */

/** A date and time in UTC. */
export const instantText = z.string().meta({ format: 'date-time' });

export const uuidText = z.string().meta({ format: 'uuid' });

/** The pattern is part of the API's contract, so it must not change with zod's. */
const UUID_PATTERN =
  /^([0-9a-fA-F]{8}-[0-9a-fA-F]{4}-[1-8][0-9a-fA-F]{3}-[89abAB][0-9a-fA-F]{3}-[0-9a-fA-F]{12}|00000000-0000-0000-0000-000000000000|ffffffff-ffff-ffff-ffff-ffffffffffff)$/;

/** A UUID that is checked, unlike `uuidText`. */
export const checkedUuid = (rule = 'must be a UUID') =>
  z.stringFormat('uuid', UUID_PATTERN, stating(rule));

/** A 64-bit integer, sent as a string because a JavaScript number would lose precision. */
export const bigIntText = z.string().meta({ pattern: '^[0-9]{1,19}$' });

export const count = z.int().min(0);

/** A count with an upper limit. `capped` is true if the real number is higher. */
export const cappedCount = z.object({ count, capped: z.boolean() });
export type CappedCount = z.infer<typeof cappedCount>;

/** Any JSON value, passed through unchanged. */
export const anyJson: z.ZodType<JsonValue> = z
  .custom<JsonValue>((value) => value !== undefined)
  .meta({ description: 'can be any JSON value' });

export const anyObject: z.ZodType<JsonObject> = z
  .custom<JsonObject>((value) => typeof value === 'object' && value !== null)
  .meta({ type: 'object' });

/** The cursor for the next page, or null on the last page. A page can be shorter than the limit even if more pages follow. */
export const nextCursor = z.string().nullable();

/**
 * An enum that later versions may extend. The schema accepts any string, while the TypeScript type lists only the currently known
 * values. Clients must handle unknown values.
 */
export function openEnum<const Word extends string>(words: readonly Word[]): z.ZodType<Word> {
  return z
    .custom<Word>((value) => typeof value === 'string')
    .meta({ type: 'string', 'x-extensible-enum': [...words] });
}

/** The sample job id used in most of the OpenAPI examples. */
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
  children: null,
  result: null,
  result_types: null,
  result_problem: null,
  refused_result: null,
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
  history: { status: 'complete', entries: [] },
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
