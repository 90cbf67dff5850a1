/** Suggests corrections for misspelled names in the CLI and the dashboard. */

/**
 * Returns a warning if the app doesn't define this job type. There is no warning if the app defines no types at all, because that
 * means its workers run elsewhere.
 *
 * @param known the result of `listJobTypes`
 */
export function getTypeWarning(
  type: string,
  known: readonly { readonly type: string }[],
): string | undefined {
  const names = known.map((one) => one.type);
  if (names.length === 0 || names.includes(type) || type === 'leasehold.test') return undefined;
  return `No handler in this app.${didYouMean(type, names)}`;
}

/**
 * Suggests the most similar name. Returns an empty string if there is no close match.
 *
 * @example didYouMean('emials', ['emails', 'reports']) // ' Did you mean "emails"?'
 */
export function didYouMean(text: string, names: readonly string[]): string {
  const [nearest] = names
    .map((name) => ({ name, edits: countEdits(text.toLowerCase(), name.toLowerCase()) }))
    .filter(({ name, edits }) => edits <= Math.ceil(text.length / 3) || name.startsWith(text))
    .toSorted((one, other) => one.edits - other.edits);
  return nearest === undefined ? '' : ` Did you mean "${nearest.name}"?`;
}

/** The Levenshtein distance. */
function countEdits(from: string, to: string): number {
  let row = Array.from({ length: to.length + 1 }, (_, at) => at);
  for (let i = 0; i < from.length; i += 1) {
    const next = [i + 1];
    for (let j = 0; j < to.length; j += 1) {
      const replace = (row[j] ?? 0) + (from[i] === to[j] ? 0 : 1);
      next.push(Math.min(replace, (row[j + 1] ?? 0) + 1, (next[j] ?? 0) + 1));
    }
    row = next;
  }
  return row[to.length] ?? 0;
}
