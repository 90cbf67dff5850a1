/** What a benchmark stores about its run, as far as the pages use it. */

export interface Table {
  readonly title: string;
  readonly columns: readonly string[];
  readonly rows: readonly (readonly (string | number | null)[])[];
}

export interface Target {
  /** What is measured: `jobs per second with 8 clients: Leasehold ÷ pg-boss`. */
  readonly name: string;
  readonly measured: number;
  readonly bound: number;
  /** `least`: the value must be at least the bound. `most`: it must be at most the bound. */
  readonly kind: 'least' | 'most';
  readonly unit?: string;
}
