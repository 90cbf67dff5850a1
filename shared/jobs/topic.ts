import { LeaseholdError } from '../lib/errors.ts';

/**
 * Names the events of one type and key, for publishers and waits. The database hashes a long one (`leasehold.short_topic`).
 *
 * @throws {LeaseholdError} `invalid_request` if the event has no `key`, or the key is no text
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

/** Leaves the checks to the database, because the bundle of `leasehold` imports this, and has a size limit. */
export function formatTopic(event: { readonly type: string }, key: string): string {
  return `${event.type}=${key}`;
}
