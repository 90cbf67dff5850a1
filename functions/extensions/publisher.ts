/** The event target for brokers that have no extension of their own. The app's function does the sending. */
import type { Env } from '../../shared/handlers/context.ts';
import { ClassedError, millisecondsUntil, NO_CODE } from '../../shared/jobs/errors.ts';
import type { TransientError } from '../../shared/jobs/errors.ts';
import { errorFields, isKind } from '../../shared/lib/errors.ts';
import { MAX_RETRY_AFTER_SECONDS } from '../../shared/lib/limits.ts';
import { parseArguments, settingError } from '../../shared/lib/settings.ts';
import { cloudEventAttributes, cloudEventJson } from '../../shared/outbox/cloud-events.ts';
import type { PublishedEvent } from '../../shared/outbox/events.ts';
import type { PublishOutcome } from '../../shared/outbox/publish.ts';
import { relayPass } from '../../shared/outbox/relay.ts';
import type { Extension } from '../app/extension.ts';
import { SOURCE } from './event-target.ts';
import type { TargetOptions } from './event-target.ts';

/** An outbox event, in the shape of a Kafka message. It can be serialized as JSON, and `readCloudEvent` reads it back. */
export interface EventMessage {
  /** The event's id, which is the same in each attempt. Pass it to a broker that drops duplicates. */
  readonly id: string;
  /** The event's type, such as `order.placed`. */
  readonly type: string;
  /** What the event is about, such as `order`. Use it to choose a topic. */
  readonly aggregateType: string;
  /** The aggregate's id. Use it as the partition key, so that the broker keeps the aggregate's events in order. */
  readonly key: string;
  /** The `content-type`, which tells a reader that `value` is a CloudEvent. */
  readonly headers: Readonly<Record<string, string>>;
  /** The whole event, as a CloudEvent in JSON. */
  readonly value: string;
}

export interface SendContext {
  /** Your app's bindings and environment variables. */
  readonly env: Env;
  /** Aborted when the relay stops waiting, at the latest after 15 seconds. The event is then sent again. */
  readonly signal: AbortSignal;
}

/**
 * Publishes outbox events through your own function, for example with a Kafka producer or the binding of a Cloudflare Queue.
 *
 * @param send resolves once the broker has stored the message. It is called concurrently, but for one event of an aggregate at a
 * time. If it throws, the event is retried: after a `RetryAfter`, once the delay that it asks for is over, but within an hour.
 * A `PermanentError` quarantines the event. The messages of Leasehold's error classes are stored, so keep secrets out of them. Of
 * any other error, only the name and the code are stored.
 * @throws {LeaseholdError} `config_invalid` if an argument is invalid
 * @example leasehold({ jobs, use: [publisher((message, { env }) => env.ORDERS.send(message))] });
 */
export function publisher(
  send: (message: EventMessage, context: SendContext) => PromiseLike<unknown>,
  options: TargetOptions = {},
): Extension {
  if (typeof send !== 'function')
    throw settingError('publisher', 'takes a function that sends one message');
  const { source } = parseArguments('publisher', options, { source: SOURCE });
  return {
    relayPass,
    createPublisher: (env, { clock, log }) => ({
      publish: async (event, { signal }) => {
        try {
          await send(toMessage(event, source), { env, signal });
          return { outcome: 'published' };
        } catch (thrown) {
          if (isKind(thrown, ClassedError)) return fromClassedError(thrown, clock.now());
          const chain = listCauses(thrown);
          const cause = chain.length > 1 ? errorFields(chain.at(-1))['error'] : undefined;
          log.warn('publisher_failed', { event_id: event.id, ...errorFields(thrown), cause });
          return fromOtherError(chain);
        }
      },
    }),
  };
}

function toMessage(event: PublishedEvent, source: string): EventMessage {
  return {
    id: event.id,
    type: event.type,
    aggregateType: event.aggregateType,
    key: event.aggregateId,
    headers: { 'content-type': 'application/cloudevents+json; charset=utf-8' },
    value: cloudEventJson(cloudEventAttributes(event, source), event.payloadJson),
  };
}

/** The code of an error that doesn't say what went wrong. */
const SEND_FAILED = 'send_failed';

/** The app wrote this error for us, so we store its message, as we do for a job. */
function fromClassedError(thrown: ClassedError, nowMs: number): PublishOutcome {
  const code = thrown.code === NO_CODE ? SEND_FAILED : thrown.code;
  const error = { code, message: thrown.message };
  if (thrown.failureClass === 'permanent') return { outcome: 'rejected', error };
  const after = (thrown as TransientError).retryAfter;
  if (after === undefined) return { outcome: 'failed', error };
  const retryAfterMs = Math.min(millisecondsUntil(after, nowMs), MAX_RETRY_AFTER_SECONDS * 1000);
  return { outcome: 'failed', error, retryAfterMs };
}

/** An error's causes can form a cycle, so we only follow this many. */
const MAX_CAUSES = 10;

/** Returns an error and its causes, from the outside in. An `AggregateError` of retries counts as caused by the last one. */
function listCauses(thrown: unknown): Record<string, unknown>[] {
  const chain: Record<string, unknown>[] = [];
  let error = thrown;
  while (chain.length <= MAX_CAUSES && typeof error === 'object' && error) {
    const fields = error as Record<string, unknown>;
    chain.push(fields);
    error = fields['cause'] ?? (error instanceof AggregateError ? error.errors.at(-1) : undefined);
  }
  return chain;
}

/**
 * A client's message may contain a URL with a password, or the payload. So we store only the names and codes of the error and its
 * causes. Clients wrap the real error, as in "retries exceeded", so the innermost one becomes the code that an alert shows.
 */
function fromOtherError(chain: readonly Record<string, unknown>[]): PublishOutcome {
  const labels = chain
    // In @platformatic/kafka, all of the broker's errors share one code, and `apiId` tells them apart.
    .map(({ name, code, apiId }) => [name, apiId ?? code].filter(isLabel).join(':'))
    .filter((label, at, all) => label !== '' && label !== all[at - 1]);
  const what = labels.join(', caused by ') || 'an error';
  const message = `The publisher's function threw ${what}. The log has its message.`;
  return { outcome: 'failed', error: { code: labels.at(-1) ?? SEND_FAILED, message } };
}

/** Accepts a class name, a constant such as `ECONNREFUSED`, or a number. A plain `Error` tells nobody anything. */
function isLabel(value: unknown): boolean {
  if (typeof value !== 'string') return Number.isSafeInteger(value);
  return value !== 'Error' && /^[A-Z][A-Za-z_]{0,47}$/.test(value);
}
