/** The axis of the waterfall. Time is linear while work runs. A wait that is longer than all the work is shortened. */
export interface Period {
  readonly from: number;
  readonly to: number;
}

export interface Stretch extends Period {
  readonly shortened: boolean;
  /** In percent of the axis. */
  readonly left: number;
  readonly width: number;
}

export interface Axis {
  readonly stretches: readonly Stretch[];
  readonly workMs: number;
  /** The position of a time, from 0 to 100. */
  readonly place: (ms: number) => number;
}

/** @param work the attempts, oldest first */
export function axisOf(whole: Period, work: readonly Period[]): Axis {
  const workMs = work.reduce((sum, { from, to }) => sum + Math.max(0, to - from), 0);
  const shortMs = workMs / Math.max(3, work.length);
  let end = whole.from;
  let length = 0;
  const parts = [...work.flatMap(({ from, to }) => [from, to]), whole.to].flatMap((to) => {
    if (to <= end) return [];
    const shortened = workMs > 0 && to - end > workMs;
    const part = { from: end, to, shortened, left: length, width: shortened ? shortMs : to - end };
    end = to;
    length += part.width;
    return part;
  });
  const stretches = parts.map(({ from, to, shortened, left, width }) => ({
    from,
    to,
    shortened,
    left: (100 * left) / length,
    width: (100 * width) / length,
  }));
  return {
    stretches,
    workMs,
    place(ms) {
      const part = stretches.find(({ to }) => ms <= to);
      if (part === undefined) return 100;
      return part.left + (part.width * Math.max(0, ms - part.from)) / (part.to - part.from);
    },
  };
}
