/**
 * Returns the first idempotency key of a step. Apps put it into URLs, where a slash or a percent sign would make a `check` miss
 * its effect. So each byte of the name, except for letters, digits and `-`, becomes `_` and two hex digits.
 * After an undo, the database appends `__` and a count.
 */
export function getStepKey(jobKey: string, name: string): string {
  const encoded = encodeURIComponent(name).replace(/[^A-Za-z0-9-]/g, (sign) =>
    sign === '%' ? '_' : `_${sign.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `${jobKey}_${encoded}`;
}
