/**
 * The kinds of change that we detect in a job type's stats, and their severity. This file has no imports, because it is bundled
 * into the dashboard.
 */

export const CHANGES = [
  'not_finishing',
  'less_success',
  'stopped',
  'slower',
  'fewer',
  'more',
  'faster',
] as const;
export type Change = (typeof CHANGES)[number];

interface Figures {
  readonly added_per_hour: number;
  readonly success_rate: number | null;
  readonly run_p50_ms: number | null;
}

const KINDS: Record<Change, readonly [rank: number, figure: keyof Figures]> = {
  not_finishing: [5, 'success_rate'],
  less_success: [5, 'success_rate'],
  stopped: [4, 'added_per_hour'],
  slower: [3, 'run_p50_ms'],
  fewer: [2, 'added_per_hour'],
  more: [1, 'added_per_hour'],
  faster: [0, 'run_p50_ms'],
};

/**
 * Returns a severity score, where higher is worse. The kind of change matters most. The size of the change breaks ties by adding
 * between 0 and 1.
 */
export function getSeverity(
  change: Change,
  { before, after }: Record<'before' | 'after', Figures>,
): number {
  const [rank, figure] = KINDS[change];
  const values = [before[figure] ?? 0, after[figure] ?? 0];
  return 2 * rank + 1 - Math.min(...values) / Math.max(...values);
}
