/** The ways in which a job type can change, and how bad each is. The dashboard imports this file, so it imports nothing. */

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

/** Higher is worse. The kind of change counts first, and then how far its figure has moved, which adds up to 1. */
export function getSeverity(
  change: Change,
  { before, after }: Record<'before' | 'after', Figures>,
): number {
  const [rank, figure] = KINDS[change];
  const values = [before[figure] ?? 0, after[figure] ?? 0];
  return 2 * rank + 1 - Math.min(...values) / Math.max(...values);
}
