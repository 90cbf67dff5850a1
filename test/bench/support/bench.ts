import type { BenchServer } from './bench-database.ts';
import type { Chart } from './chart.ts';
import type { Progress } from './progress.ts';
import type { Table, Target } from '../../../infra/generate/reference/results.ts';

export type { Table, Target };

/**
 * Values by name. The command line can set each: `seconds` as `--seconds 5`, `clients` as `--clients 1,8`. From a list of words
 * it picks some: `--loads empty,mixed`.
 */
export type Parameters = Readonly<Record<string, number | readonly number[] | readonly string[]>>;

export interface BenchContext {
  readonly server: BenchServer;
  readonly progress: Progress;
  readonly short: boolean;
}

/** A named benchmark: `npm run bench -- <name>`. */
export interface Bench<P extends Parameters = Parameters> {
  readonly name: string;
  /** One line for `--help`. */
  readonly summary: string;
  readonly full: P;
  /** Parameters for a run of less than a minute, for continuous integration. */
  readonly short: P;
  run(context: BenchContext, parameters: P): Promise<BenchResult>;
}

export interface BenchResult {
  readonly tables: readonly Table[];
  /**
   * The targets with the measured values. They are reported, but a missed target is no error, because times depend on
   * the machine.
   */
  readonly targets: readonly Target[];
  readonly charts?: readonly NamedChart[];
  /** Notes that readers need to understand the figures. */
  readonly notes?: readonly string[];
}

/** Written as `<name>.svg`, or as `<name>-<suffix>.svg` if a benchmark has several charts. */
export interface NamedChart extends Chart {
  readonly suffix?: string;
}

/** Whether the target is reached. `NaN` means that nothing was measured, and reaches no target. */
export function reached({ kind, measured, bound }: Target): boolean {
  return kind === 'least' ? measured >= bound : measured <= bound;
}
