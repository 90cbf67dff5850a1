import {
  checkHistory,
  type HistoryOptions,
  type HistoryReport,
} from '../../../proofs/simulation/history/check-history.ts';
import type { TestDatabase } from '../../../support/database.ts';

export interface DatabasesReport {
  /** One line per broken rule. */
  readonly faults: readonly string[];
  /** The report of each database, by its name. */
  readonly reports: Readonly<Record<string, HistoryReport>>;
}

/**
 * Checks the history of each database. Also checks that each accepted job is in exactly one database, and that no
 * queue has jobs in two. Call it while no queue is moving.
 *
 * @example
 * const { faults } = await checkDatabases([cluster.home, cluster.second], { accepted, drained: true });
 */
export async function checkDatabases(
  databases: readonly Pick<TestDatabase, 'name' | 'pool'>[],
  { accepted = [], ...options }: HistoryOptions = {},
): Promise<DatabasesReport> {
  const faults = new Set<string>();
  const reports: Record<string, HistoryReport> = {};
  const places = new Map<string, string>();
  for (const { name, pool } of databases) {
    const report = await checkHistory(pool, options);
    reports[name] = report;
    for (const { rule, job, text } of report.faults) faults.add(`${name}: ${rule}: ${job} ${text}`);
    const { rows } = await pool.query<{ id: string; queue: string }>(
      'select j.id, j.queue from leasehold.jobs j',
    );
    for (const thing of rows.flatMap(({ id, queue }) => [`job ${id}`, `queue ${queue}`])) {
      const first = places.get(thing) ?? name;
      if (first !== name) faults.add(`${thing} is in ${first} and in ${name}`);
      places.set(thing, first);
    }
  }
  for (const id of accepted) {
    if (!places.has(`job ${id}`)) faults.add(`job ${id} was accepted, but is in no database`);
  }
  return { faults: [...faults], reports };
}
