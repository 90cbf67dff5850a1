const MAX_HASHED_OBJECTS = 20_000;

/**
 * Returns a 32-bit hash of a value, covering its fields (regardless of order), its functions' source code and its schemas' rules.
 * We use FNV-1a because Web Crypto is asynchronous, and an attacker would gain nothing from a collision.
 */
export function hashCode(value: unknown, from = 0x811c9dc5, seen = new Set<unknown>()): number {
  let hash = from;
  if (seen.has(value) || seen.size > MAX_HASHED_OBJECTS) return hash;
  try {
    if (typeof value !== 'object' || value === null || value instanceof RegExp) {
      const text = `${String(value)} `;
      for (let at = 0; at < text.length; at += 1)
        hash = Math.imul(hash ^ text.charCodeAt(at), 0x1000193);
      return hash;
    }
    seen.add(value);
    // For a zod 3 or 4 schema, hash only its definition, not its many methods and caches. Skip `defaultValue`, because reading it
    // would evaluate the default.
    const { _zod, _def, shape } = value as {
      _zod?: { def: object };
      _def?: object;
      shape?: unknown;
    };
    const fields = (_zod?.def ?? _def ?? value) as Record<string, unknown>;
    for (const key of Object.keys(fields).toSorted())
      if (fields === value || key !== 'defaultValue')
        hash = hashCode((key === 'shape' && shape) || fields[key], hashCode(key, hash, seen), seen);
  } catch {
    // If a schema's getter throws, leave that part out of the hash.
  }
  return hash;
}
