const MAX_HASHED_OBJECTS = 20_000;

/**
 * Returns 32 bits that change with a value: with its fields in any order, the source of its functions, and the rules of its
 * schemas. It is FNV-1a, because Web Crypto would be asynchronous, and an attacker gains nothing by forging it.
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
    // A schema of zod 3 or 4 has its rules in one field, beside many methods and caches. Reading a default would compute it.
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
    // A getter of a schema may throw. The hash then only misses that part.
  }
  return hash;
}
