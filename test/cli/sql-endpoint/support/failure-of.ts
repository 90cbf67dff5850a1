/**
 * Returns the error of a promise as a value, to be awaited later. This avoids an unhandled rejection in the meantime.
 */
export function failureOf(promise: Promise<unknown>): Promise<unknown> {
  return promise.then(
    () => undefined,
    (error: unknown) => error,
  );
}
