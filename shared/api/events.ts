/**
 * The HTTP endpoints that publish an event, look it up, or only append it to the outbox.
 * See `migrations/routines/jobs/publish_event.sql` for an overview.
 */
import * as z from 'zod';

import { isInternal, requireEvent } from './access.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import {
  eventReceipt,
  eventReceiptPage,
  getReceipt,
  listReceipts,
  MAX_EVENT_KEY_CHARS,
  receiptQuery,
} from '../actions/published-events.ts';
import { callRow } from '../database/call-sql.ts';
import type { Routines } from '../database/routines.ts';
import type { Changed } from '../jobs/changed.ts';
import { listEvents } from '../jobs/define-event.ts';
import type { EventDefinition } from '../jobs/define-event.ts';
import { parseTimes, withWakeHints } from '../jobs/enqueue.ts';
import type { EnqueuedJob } from '../jobs/enqueue.ts';
import { findUnknownFields, withoutFields } from '../jobs/known-fields.ts';
import type { NewJob } from '../jobs/options.ts';
import { parseNewPayload, readPayload } from '../jobs/payload.ts';
import { formatTopic } from '../jobs/topic.ts';
import { defined } from '../lib/collections.ts';
import { invalidRequest, LeaseholdError } from '../lib/errors.ts';
import {
  count,
  instant,
  instantText,
  integer,
  JOB_ID,
  jobHeaders,
  jobId,
  jsonWithin,
  keyText,
  named,
  openEnum,
  pageLimit,
  typeAnnotations,
  typeName,
  uuidText,
} from '../lib/fields.ts';
import {
  MAX_AGGREGATE_ID_CHARS,
  MAX_PAYLOAD_BYTES,
  MAX_SCHEMA_VERSION,
  MAX_TAG_CHARS,
  MAX_TAGS,
} from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { createNonce } from '../lib/web-ports.ts';
import { asEventConflict } from '../transaction/publish-events.ts';
import { createPublication } from '../transaction/publish.ts';

/** Each job also gets the tag `event:<id>`. */
const TAGS_RULE = `must be an array of at most ${MAX_TAGS - 1} tags`;

const eventFields = {
  id: jobId.optional(),
  aggregate_type: typeName,
  aggregate_id: keyText(MAX_AGGREGATE_ID_CHARS),
  type: typeName,
  payload: jsonWithin(MAX_PAYLOAD_BYTES).optional(),
  version: integer(1, Number.MAX_SAFE_INTEGER).optional(),
  schema_version: integer(1, MAX_SCHEMA_VERSION).optional(),
  headers: jobHeaders.optional(),
  occurred_at: instant.optional(),
};

/** A request to publish an event. `version`, `schema_version` and `occurred_at` are for the outbox. */
const publishEventRequest = named(
  'PublishEventRequest',
  z.strictObject(
    {
      ...eventFields,
      aggregate_type: eventFields.aggregate_type.optional(),
      aggregate_id: eventFields.aggregate_id.optional(),
      key: keyText(MAX_EVENT_KEY_CHARS).optional(),
      tags: z
        .array(keyText(MAX_TAG_CHARS), stating(TAGS_RULE))
        .max(MAX_TAGS - 1, TAGS_RULE)
        .optional(),
      payload_types: typeAnnotations.optional(),
    },
    stating('must be an object with "type"'),
  ),
);

/** The published event. `version` is its aggregate's, or null if it didn't go to the outbox. */
const publishedEvent = named(
  'PublishedEvent',
  z.object({ id: uuidText, version: count.nullable() }),
);

/**
 * A request to append an event to the outbox. If `payload` is omitted, the event has no body, which
 * isn't the same as a null payload.
 */
const appendEventRequest = named(
  'AppendEventRequest',
  z.strictObject(
    eventFields,
    stating('must be an object with "aggregate_type", "aggregate_id" and "type"'),
  ),
);

/** The appended event. The outcome is `exists` if an earlier request already appended it. */
const appendedEvent = named(
  'AppendedEvent',
  z.object({
    id: uuidText,
    outcome: openEnum(['appended', 'exists']),
    aggregate_type: z.string(),
    aggregate_id: z.string(),
    version: count,
    created_at: instantText,
  }),
);

type PublishRequest = z.infer<typeof publishEventRequest>;
type AppendedRow = Routines['append_event']['row'] & { outcome: 'appended' | 'exists' };

export const EVENT_API = {
  publishEvent: operation(
    {
      route: 'POST /v1/events',
      summary: 'Publish an event',
      description:
        "Starts the event's listeners, ends `waitFor`, triggers `cancelOn` and reaches the outbox, as `jobs.publish` does. The token must name the event's type (`leasehold token --scope outbox --event <type>`). If the app has the event's definition, the payload must match it, and the app computes the key, the tags and the aggregate. Otherwise pass `key` if the event has one, and an aggregate if it goes to the outbox. Repeating the call with the same id and content changes nothing.",
      access: 'outbox',
      queueCheck: 'none',
      body: publishEventRequest,
      example: { type: 'order.paid', payload: { orderId: '42' }, key: '42' },
      responses: {
        202: {
          description: 'The event is committed.',
          body: publishedEvent,
          example: { id: JOB_ID, version: null },
        },
      },
      errors: ['event_id_conflict', 'version_conflict'],
    },
    async (request, call) => {
      requireEvent(call, request.type);
      const id = (request.id ?? call.ids.uuidv7()).toLowerCase();
      const headers = { ...call.trace, ...request.headers };
      const { version, changed } = await postEvent(call, { ...request, id, headers });
      return { body: { id, version }, changed };
    },
  ),
  listPublishedEvents: operation(
    {
      route: 'GET /v1/published-events',
      summary: 'List published events',
      description:
        'Returns the events as `getPublishedEvent` does, newest first. A `key` finds an event only while its key is stored, which is at least 7 days. A page can be short or empty even if more pages follow, so continue until `next_cursor` is null.',
      access: 'read',
      queueCheck: 'all',
      query: receiptQuery.extend({ limit: pageLimit }),
      responses: { 200: { description: 'A page of events.', body: eventReceiptPage } },
    },
    async (query, call) => ({ body: await listReceipts(call, query) }),
  ),
  getPublishedEvent: operation(
    {
      route: 'GET /v1/published-events/:id',
      summary: 'Read what a published event did',
      description:
        'Returns the jobs that the event started, woke or cancelled, but not its payload. A listener is `started`, `pending` until its worker has added its job, or `no_job` if a key merged that job into another, or it was dropped or deleted. An event with a key may still wake a job later. An event is kept as long as finished jobs.',
      access: 'read',
      queueCheck: 'all',
      params: { id: jobId },
      responses: { 200: { description: 'The event.', body: eventReceipt } },
      errors: ['not_found'],
    },
    async ({ id }, call) => {
      const body = await getReceipt(call, id);
      if (body !== null) return { body };
      throw new LeaseholdError(
        'not_found',
        'No event has this id. It was never committed, was only appended to the outbox, or has been deleted.',
      );
    },
  ),
  appendEvent: operation(
    {
      route: 'POST /v1/outbox/events',
      summary: 'Append an event to the outbox only',
      description:
        "This call starts, wakes and cancels no job. To reach jobs too, use `POST /v1/events`. If your data is in the same database, append the event in the transaction that writes your data instead (docs/guides/outbox.md). Repeating the call with the same id and content changes nothing. If `version` is not the next one, the call is rejected and the error has `expected_version`. If one of the app's jobs lists the event in `on` or `cancelOn`, the event must match its definition. A token that names events may append only those.",
      access: 'outbox',
      queueCheck: 'none',
      body: appendEventRequest,
      example: {
        aggregate_type: 'order',
        aggregate_id: '42',
        type: 'order.placed',
        payload: { total: 10 },
      },
      responses: {
        201: { description: 'The event was appended.', body: appendedEvent, location: true },
        200: { description: 'The event already exists.', body: appendedEvent, location: true },
      },
      errors: ['event_id_conflict', 'version_conflict'],
    },
    async (event, call) => {
      const { sql, ids, trace, actor, handlers } = call;
      if (call.eventTypes !== undefined) requireEvent(call, event.type);
      const known = await checkAppended(handlers, event);
      const id = event.id ?? ids.uuidv7();
      const headers = { ...trace, ...event.headers };
      const args = { ...event, ...known, id, headers, actor, nonce: createNonce() };
      const row: AppendedRow = await callRow(sql, 'append_event', args);
      return {
        status: row.outcome === 'appended' ? 201 : 200,
        location: `/v1/outbox/events/${row.event_id}`,
        body: {
          id: row.event_id,
          outcome: row.outcome,
          aggregate_type: event.aggregate_type,
          aggregate_id: event.aggregate_id,
          version: Number(row.version),
          created_at: row.created_at.toISOString(),
        },
        changed: { relay: true },
      };
    },
  ),
};

async function postEvent(call: CallContext, request: PublishRequest) {
  const { sql, actor, declared, enqueueHooks } = call;
  const definition = declared?.events?.find(({ type }) => type === request.type);
  const known = definition && (await applyDefinition(call, definition, request));
  const { payload, ...event } = { ...request, ...known?.fields };
  const jobs = known?.jobs ?? [];
  await declared?.applyOnCancel?.(call);
  const row = await callRow(sql, 'post_event', {
    event: { ...event, ...enqueueHooks?.author, by_token: true },
    actor,
    payload,
    jobs,
  }).catch(asEventConflict);
  const version = row.version === null ? null : Number(row.version);
  const changed: Changed = {
    added: withWakeHints(jobs, ((row.added ?? []) as EnqueuedJob<string>[]).map(parseTimes)),
    queues: (row.queues ?? []) as string[],
    dispatch: event.key !== undefined,
    relay: version !== null,
  };
  return { version, changed };
}

/**
 * Prepares an event as `jobs.publish` does. Returns the fields that its definition determines, and
 * the jobs of the listeners that the app lists.
 *
 * @throws {LeaseholdError} `invalid_request`
 */
async function applyDefinition(
  call: CallContext,
  definition: EventDefinition,
  request: PublishRequest,
) {
  const { id, headers, tags: ownTags, payload: given, payload_types } = request;
  const data = given === undefined ? given : readPayload({ payload: given, payload_types });
  const { jobs, template, outbox, keyed } = await createPublication(
    definition.event(data, defined({ id, headers, tags: ownTags })),
    // An internal listener gets a delivery instead, whose job then waits for a person.
    call.handlers.jobs.filter((job) => !isInternal(call, job)),
  );
  const decided = {
    key: keyed?.topic.slice(formatTopic(definition, '').length),
    ...(outbox && {
      aggregate_type: outbox.aggregateType,
      aggregate_id: outbox.aggregateId,
      schema_version: outbox.schemaVersion ?? 1,
    }),
  };
  requireSame(request, decided);
  const stamp = call.enqueueHooks?.stamp ?? ((job: NewJob) => job);
  // The first tag is `event:<id>`, which SQL adds again.
  const tags = template.tags?.slice(1);
  return {
    fields: {
      ...decided,
      is_defined: true,
      payload: given === undefined && template.payload === null ? undefined : template.payload,
      payload_types: template.payload_types,
      defaults: template.defaults,
      tags: tags?.length ? tags : undefined,
    },
    jobs: jobs.map((job): NewJob => ({ ...stamp(job), by_token: true })),
  };
}

/**
 * Validates an event against its definition, if a job names it, and returns the fields that the
 * definition determines. The relay signs every event, and receivers trust signed events.
 *
 * @throws {LeaseholdError} `invalid_request`
 */
async function checkAppended(
  { jobs }: CallContext['handlers'],
  event: z.infer<typeof appendEventRequest>,
) {
  const known = listEvents(jobs).find(({ type }) => type === event.type);
  if (known === undefined) return {};
  const { outbox, schema } = known['~options'];
  const checked = await parseNewPayload(known['~options'], [
    JSON.stringify(event.payload ?? null),
    undefined,
  ]);
  const unknown = await findUnknownFields(schema, checked);
  const payload =
    event.payload && (withoutFields({ payload: event.payload }, unknown) as typeof event.payload);
  if (outbox === undefined) return { payload };
  const decided = {
    aggregate_type: outbox.aggregateType,
    aggregate_id: outbox.aggregateId(checked.value),
    schema_version: outbox.schemaVersion ?? 1,
  };
  requireSame(event, decided);
  return { ...decided, payload };
}

/** Rejects a field that the caller has passed, but for which the definition has another value. */
function requireSame(request: PublishRequest, decided: Partial<PublishRequest>): void {
  for (const path of Object.keys(decided) as (keyof PublishRequest)[]) {
    if ((request[path] ?? decided[path]) === decided[path]) continue;
    const wanted = JSON.stringify(decided[path]) ?? 'left out';
    const message = `must be ${wanted}, to match the definition of "${request.type}"`;
    throw invalidRequest([{ path, message }]);
  }
}
