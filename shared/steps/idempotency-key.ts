/**
 * Returns a step's initial idempotency key. Apps put this key in URLs, where a slash or percent sign could make a `check` look in
 * the wrong place. So every byte of the name other than letters, digits and `-` is escaped as `_` plus two hex digits. After the
 * step is undone, the database appends `__` and a counter to the key.
 */
export function getStepKey(jobKey: string, name: string): string {
  const encoded = encodeURIComponent(name).replace(/[^A-Za-z0-9-]/g, (sign) =>
    sign === '%' ? '_' : `_${sign.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `${jobKey}_${encoded}`;
}
