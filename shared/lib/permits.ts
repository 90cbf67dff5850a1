/** In-memory limits on rate and concurrency. Permits expire, because a host may stop a request before its `finally` runs. */

/** Beyond this, an owner forgets its oldest key. */
const MAX_KEYS = 10_000;
const HELD = new WeakMap<object, Map<string, Set<{ readonly until: number }>>>();

/**
 * Takes one of the `max` permits of a key, for `ms` milliseconds. Keep it to limit a rate, or give it back to limit concurrency.
 *
 * @returns the function that gives it back, or undefined if all are taken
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
