/**
 * Returns a step's initial idempotency key. Every byte of the step's name other than letters, digits and `-` is escaped as `_`
 * plus two hex digits. This keeps the key safe in URLs, where a slash or percent sign could make the step's `check` callback look
 * up the wrong resource. After the step is undone, the database appends `__` and a counter to the key.
 */
export function getStepKey(jobKey: string, name: string): string {
  const encoded = encodeURIComponent(name).replace(/[^A-Za-z0-9-]/g, (sign) =>
    sign === '%' ? '_' : `_${sign.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `${jobKey}_${encoded}`;
}
