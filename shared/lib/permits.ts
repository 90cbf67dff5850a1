/** In-memory rate and concurrency limits. Permits expire, because a host may kill a request before its `finally` block runs. */

/** The maximum number of keys tracked for each `owner` passed to `takePermit`. Above this limit, the oldest key is evicted. */
const MAX_KEYS = 10_000;
const HELD = new WeakMap<object, Map<string, Set<{ readonly until: number }>>>();

/**
 * Acquires one of a key's `max` permits for `ms` milliseconds. For a rate limit, let the permit expire. For a concurrency limit,
 * release it when you are done.
 *
 * @returns a function that releases the permit, or undefined if no permits are available
 */
export function takePermit(
  owner: object,
  key: string,
  now: number,
  { max, ms }: { readonly max: number; readonly ms: number },
): (() => void) | undefined {
  const permit = { until: now + ms };
  const keys = HELD.get(owner) ?? new Map<string, Set<typeof permit>>();
  const held = keys.get(key) ?? new Set();
  if (held.size >= max) for (const one of held) if (one.until <= now) held.delete(one);
  if (held.size >= max) return undefined;
  HELD.set(owner, keys.set(key, held.add(permit)));
  if (keys.size > MAX_KEYS) keys.delete(keys.keys().next().value ?? '');
  return () => void held.delete(permit);
}
