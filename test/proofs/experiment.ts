import type pg from 'pg';

import type { Sql } from '../../shared/lib/ports.ts';

/** What an experiment can use. */
export interface Lab {
  /** `postgres://user:password@host:port` of a superuser, for more databases. */
  readonly server: string;
  readonly pool: pg.Pool;
  /** The database for the operations of shared/, over direct connections. */
  readonly sql: Sql;
  /** Whether to run the short form, for continuous integration. */
  readonly short: boolean;
  /** Options as `--name value` from the command line. */
  readonly options: Readonly<Record<string, string>>;
  print(line: string): void;
  /** Shows a progress line. A terminal overwrites it; elsewhere it is left out. */
  progress(line: string): void;
}

export interface Experiment {
  readonly name: string;
  readonly summary: string;
  /**
   * Prints its results and returns the faults. An empty list means that everything holds, and
   * undefined that this machine can't run the proof.
   */
  run(lab: Lab): Promise<readonly string[] | undefined>;
}
