interface Chart {
  readonly from: string;
  readonly step_seconds: number;
  readonly done_before: number | null;
  readonly series: Readonly<Record<string, readonly unknown[]> & { done: readonly number[] }>;
}

/**
 * Drops the steps of the series before the first job, so that the charts of a new app are not blank. If jobs ran in the range
 * before, all steps stay, because the gap may be an outage.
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
