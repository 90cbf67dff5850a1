/** Builds the OpenAPI document from the operations and their schemas. Only the extension `apiDocs` loads this file. */
import * as z from 'zod';

import { DATABASE_ERRORS } from '../../shared/api/operation.ts';
import type { OperationResponse } from '../../shared/api/operation.ts';
import { OPERATIONS } from '../../shared/api/operations.ts';
import type { DescribedCall } from '../../shared/api/operations.ts';
import { CONTRACT_VERSION } from '../../shared/api/subjects.ts';
import type { JobOptionName } from '../../shared/jobs/options.ts';
import { groupBy } from '../../shared/lib/collections.ts';
import { ERROR_CODES } from '../../shared/lib/errors.ts';
import type { ErrorCode } from '../../shared/lib/errors.ts';
import { NAMED_SCHEMAS } from '../../shared/lib/fields.ts';
import { isJsonObject } from '../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../shared/lib/json.ts';
import { MAX_IDEMPOTENCY_KEY_CHARS } from '../../shared/lib/limits.ts';
import { IDEMPOTENCY_KEY_RULE } from './idempotency.ts';
import { PROBLEMS } from './problems.ts';

const ABOUT = `Leasehold is a Postgres job queue for serverless functions. Ids and 64-bit numbers are strings. Times are ISO 8601 in UTC.

Requests with unknown fields are rejected. Responses may gain new fields, and lists marked \`x-extensible-enum\` may gain new words, \
so your client must accept unknown ones.

Errors are problem documents (RFC 9457) with a stable \`code\`. Every response has an \`X-Request-Id\`. Send an \`Idempotency-Key\` \
with each POST. If you get no response, you can then repeat the request, and it is carried out only once.`;

/**
 * Describes the API in OpenAPI 3.1. It uses the same schemas with which the routes parse requests.
 */
export function openapiDocument(operations: readonly DescribedCall[] = OPERATIONS): JsonObject {
  const schemas = jsonSchemas(operations);
  const problems = collectProblems();
  const paths: Record<string, Record<string, JsonValue>> = {};
  for (const operation of operations) {
    paths[operation.path] = {
      ...paths[operation.path],
      [operation.method.toLowerCase()]: {
        operationId: operation.id,
        tags: [operation.tag],
        summary: operation.summary,
        description: operation.description,
        security: security(operation.access),
        ...withParameters(operation, schemas),
        ...withBody(operation),
        responses: {
          ...Object.fromEntries(
            Object.entries(operation.responses).map(([status, response]) => [
              status,
              describeSuccess(response, heedsIdempotencyKey(operation)),
            ]),
          ),
          ...problems.refs(listErrorCodes(operation)),
        },
      },
    };
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Leasehold',
      version: CONTRACT_VERSION,
      description: ABOUT,
      license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
    },
    servers: [{ url: '/' }],
    tags: [...new Set(operations.map(({ tag }) => tag))].map((name) => ({ name })),
    paths,
    components: {
      schemas: schemas.components,
      responses: problems.components(),
      parameters: { IdempotencyKey: IDEMPOTENCY_KEY },
      headers: HEADERS,
      securitySchemes: SECURITY_SCHEMES,
    },
  };
}

const REQUEST_ID = { 'X-Request-Id': { $ref: '#/components/headers/RequestId' } };

const HEADERS: JsonObject = {
  RequestId: {
    description: 'Identifies the request in the log. You can send your own.',
    required: true,
    schema: { type: 'string' },
  },
  RetryAfter: {
    description: 'Repeat the request after this many seconds.',
    schema: { type: 'integer', minimum: 0 },
  },
  IdempotencyReplayed: {
    description:
      'This is the response to an earlier request with the same key. The request was not carried out again.',
    schema: { type: 'string', const: 'true' },
  },
  Location: {
    description: 'The path of the job or event.',
    required: true,
    schema: { type: 'string' },
  },
};

const IDEMPOTENCY_KEY: JsonObject = {
  name: 'Idempotency-Key',
  in: 'header',
  required: false,
  description: `Makes the request safe to repeat: a second request with the same key and body gets the first response and changes nothing. It ${IDEMPOTENCY_KEY_RULE}. Keys are kept for 24 hours.`,
  schema: { type: 'string', minLength: 1, maxLength: 2 * MAX_IDEMPOTENCY_KEY_CHARS + 2 },
  example: 'order-17',
};

const SECURITY_SCHEMES: JsonObject = {
  bearer: {
    type: 'http',
    scheme: 'bearer',
    bearerFormat: 'JWT',
    description:
      'A JWT with the `aud` `leasehold`, and with `sub`, `exp` and `scope`. The scopes are `enqueue`, `work`, `operate`, `read`, `human`, `signal` and `delete`. `operate` includes `read`. An optional claim `queues` limits the token to certain queues. Responses mask signal URLs and watch tokens, unless the token has `read` and `signal` for all queues, or claims the job as a worker.',
  },
};

function security(access: DescribedCall['access']): JsonValue {
  if (access === 'public') return [];
  if (access === 'any_token') return [{ bearer: [] }];
  // Only `wakeUrl` signs tokens with `wake`, so clients get no promise about it.
  return [access]
    .flat()
    .filter((scope) => scope !== 'wake')
    .map((scope) => ({ bearer: [scope] }));
}

function withParameters(
  operation: DescribedCall,
  { params, queries }: JsonSchemas,
): { readonly parameters?: JsonValue } {
  const parameters = [
    ...toParameters(params.get(operation.id), 'path'),
    ...toParameters(queries.get(operation.id), 'query'),
    ...(heedsIdempotencyKey(operation) ? [{ $ref: '#/components/parameters/IdempotencyKey' }] : []),
  ];
  return parameters.length === 0 ? {} : { parameters };
}

function toParameters(schema: JsonObject | undefined, location: 'path' | 'query'): JsonValue[] {
  const properties = (schema?.['properties'] ?? {}) as Readonly<Record<string, JsonObject>>;
  const required = (schema?.['required'] ?? []) as readonly string[];
  return Object.entries(properties).map(([name, { description, ...rest }]) => ({
    name,
    in: location,
    required: required.includes(name),
    ...(description === undefined ? {} : { description }),
    schema: rest,
  }));
}

function withBody({ body, bodyOptional, example = {} }: DescribedCall): {
  readonly requestBody?: JsonValue;
} {
  if (body === undefined) return {};
  return {
    requestBody: {
      required: bodyOptional !== true,
      content: { 'application/json': { schema: schemaRef(body), example } },
    },
  };
}

function describeSuccess(
  { description, body, mediaType, example, location }: OperationResponse,
  mayBeReplayed: boolean,
): JsonValue {
  const content =
    body === undefined
      ? mediaType === undefined
        ? undefined
        : { [mediaType]: {} }
      : {
          'application/json': {
            schema: schemaRef(body),
            ...(example === undefined ? {} : { example }),
          },
        };
  return {
    description,
    headers: {
      ...REQUEST_ID,
      ...(location === true ? { Location: { $ref: '#/components/headers/Location' } } : {}),
      ...(mayBeReplayed
        ? { 'Idempotency-Replayed': { $ref: '#/components/headers/IdempotencyReplayed' } }
        : {}),
    },
    ...(content === undefined ? {} : { content }),
  };
}

function schemaRef(schema: z.ZodType): JsonObject {
  const name = NAMES.get(schema);
  if (name === undefined) throw new TypeError('A message of the API has no public name.');
  return { $ref: `#/components/schemas/${name}` };
}

/** Whether the call accepts an `Idempotency-Key`. */
function heedsIdempotencyKey({
  method,
  idempotencyKey,
}: Pick<DescribedCall, 'method' | 'idempotencyKey'>): boolean {
  return method === 'POST' && idempotencyKey !== 'ignored';
}

/** Every error code that the call can return: its own codes, and those of the middleware before it. */
function listErrorCodes(operation: DescribedCall): ReadonlySet<ErrorCode> {
  const codes: ErrorCode[] = [
    'internal_error',
    'config_invalid',
    'https_required',
    ...(operation.errors ?? []),
  ];
  if (operation.access !== 'public') {
    codes.push('unauthenticated', 'forbidden', 'rate_limited');
  }
  if (operation.database !== false) codes.push(...DATABASE_ERRORS);
  if (operation.params !== undefined || operation.query !== undefined) {
    codes.push('invalid_request');
  }
  if (operation.body !== undefined) {
    codes.push(
      'invalid_request',
      'invalid_json',
      'body_too_large',
      'body_timeout',
      'unsupported_media_type',
    );
  }
  if (heedsIdempotencyKey(operation)) {
    // The key is stored with a fingerprint of the body, so a body that is too large is rejected even if the call needs none.
    codes.push('invalid_request', 'body_too_large', 'body_timeout');
    codes.push('idempotency_key_in_flight', 'idempotency_key_reused');
  }
  return new Set(codes);
}

/** The schemas of all requests and responses, by their names in the document. */
export const MESSAGES = Object.fromEntries(
  [...NAMED_SCHEMAS].toSorted(([one], [other]) => (one < other ? -1 : 1)),
);

const NAMES = new Map(Object.entries(MESSAGES).map(([name, schema]) => [schema, name]));

/** Collects the error responses of a document. Calls with the same codes under one HTTP status share one response. */
export interface ProblemResponses {
  /** References to the responses of a call with these codes, by HTTP status. */
  refs(codes: ReadonlySet<ErrorCode>): JsonObject;
  /** The responses that were referenced so far. */
  components(): JsonObject;
}

function collectProblems(): ProblemResponses {
  const components: Record<string, JsonObject> = {};
  return {
    refs: (codes) => {
      const ordered = ERROR_CODES.filter((code) => codes.has(code));
      const byStatus = groupBy(ordered, (code) => PROBLEMS[code].status);
      const refs: Record<string, JsonValue> = {};
      for (const [status, statusCodes] of byStatus) {
        const name = statusCodes.join('-or-');
        components[name] ??= describeProblems(status, statusCodes);
        refs[status] = { $ref: `#/components/responses/${name}` };
      }
      return refs;
    },
    components: () => Object.fromEntries(Object.entries(components).toSorted(byName)),
  };
}

function describeProblems(status: number, codes: readonly ErrorCode[]): JsonObject {
  const comesBack = status === 429 || status === 503 || codes.includes('idempotency_key_in_flight');
  return {
    description: codes
      .map((code) => `\`${code}\`: ${PROBLEMS[code].title}. ${PROBLEMS[code].remedy}`)
      .join('\n\n'),
    headers: {
      'X-Request-Id': { $ref: '#/components/headers/RequestId' },
      ...(comesBack ? { 'Retry-After': { $ref: '#/components/headers/RetryAfter' } } : {}),
    },
    content: {
      'application/problem+json': {
        schema: {
          $ref: '#/components/schemas/Problem',
          properties: { code: { 'x-extensible-enum': codes }, status: { const: status } },
        },
      },
    },
  };
}

function byName([one]: readonly [string, unknown], [other]: readonly [string, unknown]): number {
  return one < other ? -1 : 1;
}

/** The JSON Schemas of a document: those of the messages by name, and those of the parameters by call. */
export interface JsonSchemas {
  readonly components: Readonly<Record<string, JsonObject>>;
  /** By operation id. Each is an object schema whose properties are the parameters. */
  readonly params: ReadonlyMap<string, JsonObject>;
  readonly queries: ReadonlyMap<string, JsonObject>;
}

/**
 * Converts the zod schemas to JSON Schema 2020-12. With `io: 'input'`, fields with a default are optional, and responses may have
 * more fields. JSON Schema cannot express a refinement, so each one states its rule in `.meta`.
 */
function jsonSchemas(operations: readonly DescribedCall[]): JsonSchemas {
  const registry = z.registry<{ id: string }>();
  for (const [id, schema] of Object.entries(MESSAGES)) registry.add(schema, { id });
  for (const { id, params, query } of operations) {
    if (params !== undefined) registry.add(z.strictObject(params), { id: `params:${id}` });
    // Two calls may share one query schema, but a schema can have only one name. `z.lazy` makes a separate one.
    if (query !== undefined)
      registry.add(
        z.lazy(() => query),
        { id: `query:${id}` },
      );
  }
  const { schemas } = z.toJSONSchema(registry, {
    io: 'input',
    // Custom checks become schemas that accept anything. Their `.meta` adds the rules.
    unrepresentable: 'any',
    uri: (id) => `#/components/schemas/${id}`,
    override: ({ zodSchema, jsonSchema }) => {
      // These patterns add nothing: a date-time has its format, and an integer is text only while it is sent.
      if (jsonSchema.format === 'date-time' || jsonSchema.type === 'integer') {
        delete jsonSchema.pattern;
      }
      // zod leaves out the default when the input type differs from the output type.
      const { def } = zodSchema._zod;
      if (def.type === 'default') jsonSchema.default = def.defaultValue;
    },
  });
  const plain = new Map(
    Object.entries(schemas).map(([id, schema]) => [id, withNotes(part(schema))]),
  );
  const named = (prefix: string): Map<string, JsonObject> =>
    new Map(
      [...plain]
        .filter(([id]) => id.startsWith(prefix))
        .map(([id, schema]) => [id.slice(prefix.length), schema]),
    );
  return {
    components: Object.fromEntries(
      Object.keys(MESSAGES).map((name) => [name, plain.get(name) ?? {}]),
    ),
    params: named('params:'),
    queries: named('query:'),
  };
}

/** Removes `$schema` and `$id`, because the schema becomes a part of a larger document. */
function part(schema: unknown): JsonObject {
  const { $schema: _dialect, $id: _id, ...rest } = JSON.parse(JSON.stringify(schema)) as JsonObject;
  return rest;
}

/** Adds `FIELD_NOTES` to the descriptions of all fields, before the rule for their values. */
function withNotes(schema: JsonObject): JsonObject {
  return Object.fromEntries(
    Object.entries(schema).map(([key, value]) => [
      key,
      key === 'properties' && isJsonObject(value) ? notedProperties(value) : inside(value),
    ]),
  );
}

function inside(value: JsonValue): JsonValue {
  if (Array.isArray(value)) return value.map((item: JsonValue) => inside(item));
  return isJsonObject(value) ? withNotes(value) : value;
}

function notedProperties(properties: JsonObject): JsonObject {
  const noted: Record<string, JsonValue> = {};
  for (const [name, property] of Object.entries(properties)) {
    noted[name] = isJsonObject(property) ? notedProperty(name, withNotes(property)) : property;
  }
  return noted;
}

function notedProperty(name: string, { description, ...rest }: JsonObject): JsonObject {
  const rule = typeof description === 'string' ? `It ${description}.` : undefined;
  const text = [FIELD_NOTES[name], rule].filter((part) => part !== undefined).join(' ');
  return text === '' ? rest : { description: text, ...rest };
}

/** Descriptions of fields by name. A name has the same meaning in the whole API. */
export const FIELD_NOTES: Readonly<Record<string, string> & Record<JobOptionName, string>> = {
  payload: 'The data of the job, event or signal.',
  priority:
    'Jobs with a higher priority usually start first. Each step counts like five minutes of waiting, so old jobs with a low priority also start. Default: `normal`.',
  delay_seconds: 'The job is due after this many seconds.',
  run_at: 'The job does not start before this time.',
  max_attempts: "How many attempts the job gets. Default: the queue's setting.",
  max_unknown_attempts:
    "A smaller number of attempts for failures with the class `unknown`. Default: the queue's setting. Queues have none by default.",
  retry_budget_seconds: 'No retry starts later than this many seconds after the first due time.',
  escalate_after:
    "After this many failed attempts the job needs a person, if its queue has `on_exhausted: escalate`. Default: the queue's setting.",
  max_snoozes: 'How often a job can be snoozed.',
  snoozes:
    'How often the job was snoozed since it was added or last retried by a person. Null when it neither waits nor runs.',
  schema_version:
    'The version of the payload, for handlers that support several versions. Default: the newest of the definition of the job, or 1.',
  ordering_key: 'Jobs with the same key run one after another.',
  dedup_key: 'Only one job with this key can wait or run in a queue at a time.',
  on_duplicate:
    'What to do when a job with the same dedup key waits or runs: `return` that job (default), or `replace` it. A running job continues, and the new one starts after it.',
  unique_key:
    'Adds the job only once per queue, type and key, for as long as its history is kept. A repeat gets the first job, even with another payload.',
  debounce_key:
    'A later job with the same type and key replaces this one while it waits. Needs `debounce_seconds`, and excludes `dedup_key`.',
  debounce_seconds:
    'With `debounce_key`: the job is due when no other has come for this many seconds.',
  max_wait_seconds:
    'With `debounce_key`: the last job is due no later than this many seconds after the first was added. At least `debounce_seconds`.',
  expires_in_seconds:
    'No attempt starts later than this many seconds after the first due time. The job is cancelled instead, with the reason `expired`.',
  tags: 'Words to find the job by.',
  payload_types:
    'Which values of the payload a JavaScript handler gets as another type than JSON has, such as `{"at": "Date"}`. Null or left out for plain JSON.',
  headers: 'Short texts beside the payload, such as the trace context.',
  claim_id:
    'Identifies this call. If you get no response, repeat the call with the same id: you get the same jobs.',
  lease_seconds:
    "How many seconds you hold the job before you must renew. Default: the queue's setting.",
  seconds_per_job:
    'How long one job takes. You get only as many jobs as you can finish within the lease.',
  recovered:
    'In a job: whether a lease of it has expired before. In a claim: which such jobs you can take. Send `none` while your process has one on its last attempt, and `not_last` while it has others. Default: `any`.',
  wait: 'How many seconds the call may wait: for a job to take, or for the job to end.',
  fencing_token: 'Proves that you hold the job. It grows each time the job is taken.',
  step: 'In a heartbeat: a counter that you increase when the work makes progress. Elsewhere: the name of a step.',
  from_step:
    'This step and all later ones run again, so their effects may happen twice. Default: only failed steps that the handler has not built on.',
  anyway:
    'Also runs the step again whose error has ended the job (if that is unknown: the step that failed last), even if the handler has built on that error. Later steps stay done, so a refunded order may ship.',
  progress: 'The progress in words for people, such as `40 of 100 rows`.',
  result: 'The result of the work.',
  result_types: 'As `payload_types`, for the result.',
  result_problem: 'Why there is no result.',
  class: 'Whether a retry can help: `transient` yes, `permanent` no.',
  retry_after_seconds:
    'How long to wait before the retry, for example because another service asked for it. It counts up to an hour, or up to a longer `backoff_max_ms` of the queue.',
  reason: 'The reason. It is kept in the event log.',
  note: 'A message from a person to the next one who works on this.',
  expected_count: 'The number of dead jobs that the dry run counted.',
  dry_run: 'Only count the jobs, and change nothing.',
  oldest_due_at: 'When the job that has waited longest became due.',
  next_due_at: 'When the first delayed job is due.',
  leases_close_to_expiry:
    'Running jobs with less than a third of their lease left. Their workers have missed heartbeats.',
  left_out: 'How many more there are that this response leaves out.',
  actor: 'Who did it, for example the subject of a token.',
  next_cursor: 'Send it as `cursor` to get the next page. Null on the last page.',
  cursor: 'A position in the list. Send the `next_cursor` of the previous page to continue there.',
  limit: 'The maximum number of results.',
  more_due: 'Whether the queue probably has more jobs that are due.',
  jobs_run: 'How many jobs were run. The other fields describe the last one.',
  jobs_buried:
    'How many jobs had no handler in this deployment. Each is dead, or went back to its queue for another deployment.',
  request_id: 'Identifies the request in the log.',
  idempotency_key:
    'The same for every attempt of the job. Pass it on to services that accept an idempotency key.',
};
