/** Input that can be read only once, such as the body of a response. */

export type SourceKind = 'list' | 'generator';

/** Returns the numbers from 0 to `count - 1` in pairs. A second loop gets what the first has left of a list, and nothing from a generator. */
export function openSource(kind: SourceKind, count: number): Iterable<number[]> {
  const rows = Array.from({ length: count }, (_, row) => row);
  function* read(): Generator<number[]> {
    while (rows.length > 0) yield rows.splice(0, 2);
  }
  return kind === 'list' ? { [Symbol.iterator]: read } : read();
}
