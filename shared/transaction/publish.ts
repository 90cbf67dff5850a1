/**
 * Turns an event into what the database stores: a job for each listener, and with `outbox` an event for the relay. See
 * define-event.ts for an overview. Only an app that publishes loads this file.
 */
import type { EventDefinition, EventRequest } from '../jobs/define-event.ts';
import type { DefinedOptions } from '../jobs/defined-options.ts';
import { checkList } from '../jobs/enqueue.ts';
import type { JobRequest } from '../jobs/enqueue.ts';
import { checkRequest } from '../jobs/new-job.ts';
import type { EnqueueOptions, NewJob } from '../jobs/options.ts';
import { checkStorable, encodePayload, parseNewPayload, readPayload } from '../jobs/payload.ts';
import { toTopic } from '../jobs/topic.ts';
import { defined } from '../lib/collections.ts';
import { checkKnownOptions, invalid } from '../lib/errors.ts';
import { MAX_TYPE_NAME_CHARS } from '../lib/limits.ts';
import { isValidName, TYPE_NAME_RULE } from '../lib/names.ts';
import { webIds } from '../lib/web-ports.ts';
import type { NewEvent } from '../outbox/events.ts';
import { keepKnownFields } from '../outbox/known-fields.ts';

/** What `publish` needs of the result of `defineJob`. */
export interface Listener {
  readonly type: string;
  job(payload: unknown, options: EnqueueOptions): JobRequest;
  readonly '~options': { readonly on?: readonly { readonly type: string }[] } & Pick<
    DefinedOptions<never>,
    'cancelOn'
  >;
}

/** What one `publish` stores. */
export interface Publication {
  readonly id: string;
  readonly type: string;
  /** With the defaults of its schema. */
  readonly data: unknown;
  readonly jobs: readonly NewJob[];
  readonly outbox?: NewEvent | undefined;
  /** Only for an event with `key`: its entry for `leasehold.publish_keyed_events`. */
  readonly keyed?: { readonly topic: string } | undefined;
}

/** Checks the arguments of `publish` for one event or a list, without `tx`. */
export async function createPublications(
  what: unknown,
  data: unknown,
  options: object,
  jobs: readonly Listener[],
): Promise<Publication[]> {
  if (Array.isArray(what)) checkList(what, '~event', options);
  else if (!('event' in Object(what)))
    throw invalid('publish takes the result of defineEvent. For a job, use enqueue.');
  const requests: EventRequest[] = Array.isArray(what)
    ? (what as EventRequest[])
    : [(what as EventDefinition).event(data, options)];
  return await Promise.all(requests.map((request) => createPublication(request, jobs)));
}

/**
 * Checks the data of an event, and creates the jobs of its listeners.
 *
 * @param jobs all jobs of the app. Undefined: the caller does not know the app
 * @throws {LeaseholdError} `invalid_request` if the data does not fit the event or one of its listeners
 */
export async function createPublication(
  { '~event': { definition, data, options } }: EventRequest,
  jobs: readonly Listener[] | undefined,
): Promise<Publication> {
  const { type, outbox } = definition;
  const { id = webIds.uuidv7(), tags = [], headers, version, occurredAt } = options;
  checkKnownOptions('publish', options, ['id', 'tags', 'headers', 'version', 'occurredAt']);
  if (jobs === undefined)
    throw invalid(`To find the listeners of "${type}", pass your jobs: { consumer, event, jobs }.`);
  if (!isValidName(type, MAX_TYPE_NAME_CHARS))
    throw invalid(`The type of an event ${TYPE_NAME_RULE}.`);
  checkStorable(options);
  // Defaults are filled in once, so that all listeners get the same data.
  const checked = await parseNewPayload(definition, encodePayload(type, data));
  const { payload, defaults = [], value } = checked;
  const withDefaults = readPayload(checked);
  // Other services get only the JSON, so they could not read an escaped string.
  if (outbox) checkStorable({ payload: withDefaults });
  const eventId = id.toLowerCase();
  const cancels = jobs.some((job) =>
    job['~options'].cancelOn?.some((on) => on.event.type === type),
  );
  const keyed =
    definition.key || cancels
      ? {
          id: eventId,
          topic: toTopic(definition, definition.key?.(value)),
          payload: JSON.stringify(payload),
          payload_types: checked.payload_types,
          defaults: defaults.length > 0,
          tags: options.tags,
        }
      : undefined;
  const link = defined({ tags: [`event:${eventId}`].concat(tags), headers });
  const listeners = jobs.filter((job) => job['~options'].on?.some((one) => one.type === type));
  const newJobs = listeners.map(async (listener) => {
    const jobId = await toJobId(eventId, listener.type);
    const job = await checkRequest(listener.job(withDefaults, { id: jobId, ...link }));
    return {
      ...job,
      origin: { event: { type, id: eventId } },
      defaults: [...defaults, ...(job.defaults ?? [])],
    };
  });
  return {
    id: eventId,
    type,
    keyed,
    data: withDefaults,
    jobs: await Promise.all(newJobs),
    outbox:
      outbox &&
      defined({
        id: eventId,
        type,
        aggregateType: outbox.aggregateType,
        aggregateId: outbox.aggregateId(value),
        schemaVersion: outbox.schemaVersion,
        payload:
          data === undefined && payload === null
            ? undefined
            : await keepKnownFields(definition, checked, payload),
        headers,
        version,
        occurredAt: occurredAt?.toISOString(),
      }),
  };
}

/** The same event and listener always give the same id, so a repeat finds its jobs. It keeps the time and version of the event's id. */
async function toJobId(eventId: string, listener: string): Promise<string> {
  const hash = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(eventId + listener));
  const hex = Array.from(new Uint8Array(hash), (byte) => byte.toString(16).padStart(2, '0')).join(
    '',
  );
  return `${eventId.slice(0, 15)}${hex.slice(0, 3)}-8${hex.slice(3, 6)}-${hex.slice(6, 18)}`;
}
