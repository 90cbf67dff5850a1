interface Chart {
  readonly from: string;
  readonly step_seconds: number;
  readonly done_before: number | null;
  readonly series: Readonly<Record<string, readonly unknown[]> & { done: readonly number[] }>;
}

/**
 * Trims the empty time buckets before the first job, so that a new app's charts aren't mostly blank. Nothing is trimmed if jobs
 * ran in the previous period, because the gap could be an outage.
 */
export function fitToData<Stats extends Chart>(stats: Stats): Stats {
  const all = Object.entries(stats.series);
  const first = stats.series.done.findIndex((_, step) => all.some(([, values]) => values[step]));
  if (first <= 0 || stats.done_before) return stats;
  return {
    ...stats,
    from: new Date(Date.parse(stats.from) + first * stats.step_seconds * 1000).toISOString(),
    series: Object.fromEntries(all.map(([name, values]) => [name, values.slice(first)])),
  };
}
