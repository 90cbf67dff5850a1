import { LeaseholdError } from '../lib/errors.ts';

/**
 * Names the events of one type and key, for publishers and waits.
 *
 * @throws {LeaseholdError} `invalid_request` if the event has no `key`, or the key is no short text
 */
export function toTopic(
  event: { readonly type: string; readonly key?: unknown },
  key: unknown,
): string {
  const topic = formatTopic(event, String(key));
  if (event.key && typeof key === 'string' && /^[^\p{Cc}\p{Cs}]{1,100}$/u.test(topic)) return topic;
  const rule = event.key
    ? 'must be a text without control characters. Type and key may have 99 characters together'
    : 'is missing in defineEvent';
  throw new LeaseholdError('invalid_request', `The key of "${event.type}" ${rule}.`);
}

/** Leaves the checks to the database, because the bundle of `leasehold` imports this, and has a size limit. */
export function formatTopic(event: { readonly type: string }, key: string): string {
  return `${event.type}=${key}`;
}
