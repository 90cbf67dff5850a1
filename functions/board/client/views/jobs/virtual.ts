interface Viewport {
  readonly rows: number;
  readonly rowHeight: number;
  /** Distance from the top of the list to the top of the window, in pixels. Negative when the list starts lower. */
  readonly scrolled: number;
  readonly height: number;
  readonly extra: number;
}

/** Returns which rows of a long list to draw: the visible ones, and a few around them. `end` is the index after the last. */
export function rowWindow({ rows, rowHeight, scrolled, height, extra }: Viewport) {
  const first = Math.floor(Math.max(0, scrolled) / rowHeight) - extra;
  const end = Math.ceil((Math.max(0, scrolled) + height) / rowHeight) + extra;
  return { first: clamp(first, rows), end: clamp(end, rows) };
}

/** The row that a key moves to, from the row `at`. Undefined when the key has no meaning in lists. */
export function rowAfterKey(
  key: string,
  at: number,
  rows: number,
  page: number,
): number | undefined {
  const steps: Readonly<Record<string, number>> = {
    ArrowDown: 1,
    j: 1,
    ArrowUp: -1,
    k: -1,
    PageDown: page,
    PageUp: -page,
    Home: -Infinity,
    End: Infinity,
  };
  const step = Object.hasOwn(steps, key) ? steps[key] : undefined;
  if (step === undefined || rows === 0) return undefined;
  return clamp(at + step, rows - 1);
}

function clamp(value: number, most: number): number {
  return Math.min(Math.max(value, 0), most);
}
