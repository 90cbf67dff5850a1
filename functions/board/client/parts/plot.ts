/** SVG paths for charts. Each value is 1 wide; the chart is 100 high, and `top` is the value at its upper edge. */

/** Null: nothing was measured at that time. */
export type Values = readonly (number | null)[];

/** A single job among thousands must still be visible. */
const LOWEST_BAR = 4;

export function bars(values: Values, top: number): string {
  return values
    .map((value, at) => (value ? `M${at}.15 100V${barY(value, top)}h.7V100z` : ''))
    .join('');
}

/** The upper edges of the bars. */
export function caps(values: Values, top: number): string {
  return values.map((value, at) => (value ? `M${at}.15 ${barY(value, top)}h.7` : '')).join('');
}

/** A line with gaps where nothing was measured. With `filled`, the area below it. */
export function line(values: Values, top: number, filled = false): string {
  const isGap = (at: number): boolean => (values[at] ?? null) === null;
  return values
    .map((value, at) => {
      if (value === null) return '';
      const y = yOf(value, top);
      const start = filled ? `M${at} 100V${y}` : `M${at} ${y}`;
      const end = filled ? 'h.5V100z' : 'h.5';
      return `${isGap(at - 1) ? start : ''}L${at}.5 ${y}${isGap(at + 1) ? end : ''}`;
    })
    .join('');
}

/** A round number that no value exceeds. */
export function topOf(values: Values): number {
  const most = Math.max(1, ...values.map((value) => value ?? 0));
  const unit = Math.ceil(10 ** Math.floor(Math.log10(most)) / 2);
  return Math.ceil(most / unit) * unit;
}

function barY(value: number, top: number): number {
  return Math.min(100 - LOWEST_BAR, yOf(value, top));
}

function yOf(value: number, top: number): number {
  return Math.round(1000 - (1000 * value) / top) / 10;
}
