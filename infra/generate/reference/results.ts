/** The parts of a stored benchmark result that the docs use. */

export interface StoredResult {
  readonly bench: string;
  /** An ISO 8601 timestamp. */
  readonly startedAt: string;
  readonly machine: {
    readonly processors: number;
    readonly model: string;
    readonly loadAtStart: number;
  };
  readonly versions: { readonly leasehold: string };
  readonly tables: readonly Table[];
  readonly targets: readonly (Target & { readonly reached: boolean })[];
  readonly notes: readonly string[];
}

export interface Table {
  readonly title: string;
  readonly columns: readonly string[];
  readonly rows: readonly (readonly (string | number | null)[])[];
}

export interface Target {
  /** Describes the measurement, such as `jobs per second with 8 clients: Leasehold ÷ pg-boss`. */
  readonly name: string;
  readonly measured: number;
  readonly bound: number;
  /** Whether `bound` is a minimum (`least`) or a maximum (`most`). */
  readonly kind: 'least' | 'most';
  readonly unit?: string;
}
