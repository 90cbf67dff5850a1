/**
 * Returns a version 7 UUID that has no random part, so the same arguments give the same id.
 *
 * @param timeMs whole milliseconds since the Unix epoch
 * @param digits the last 20 hex digits. The version replaces the first, and the variant takes two
 *   bits of the fifth
 */
export function deriveUuid(timeMs: number, digits: string): string {
  const time = timeMs.toString(16).padStart(12, '0');
  const variant = ((Number.parseInt(digits.charAt(4), 16) & 0b0011) | 0b1000).toString(16);
  const groups = [time.slice(0, 8), time.slice(8), `7${digits.slice(1, 4)}`];
  return [...groups, `${variant}${digits.slice(5, 8)}`, digits.slice(8)].join('-');
}
