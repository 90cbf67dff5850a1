import { LeaseholdError } from '../lib/errors.ts';

/**
 * Builds the topic string for an event type and key, which is how published events are matched to waits. The database hashes long
 * topics (`leasehold.short_topic`).
 *
 * @throws {LeaseholdError} `invalid_request` if the event's definition has no `key`, or the key isn't a valid string
 */
export function toTopic(
  event: { readonly type: string; readonly key?: unknown },
  key: unknown,
): string {
  const topic = formatTopic(event, String(key));
  if (event.key && typeof key === 'string' && /^[^\p{Cc}\p{Cs}]+$/u.test(topic)) return topic;
  const rule = event.key
    ? 'must be a string without control characters'
    : 'is missing in defineEvent';
  throw new LeaseholdError('invalid_request', `The key of "${event.type}" ${rule}.`);
}

/** Like `toTopic`, but leaves validation to the database, to keep the `leasehold` bundle within its size limit. */
export function formatTopic(event: { readonly type: string }, key: string): string {
  return `${event.type}=${key}`;
}
