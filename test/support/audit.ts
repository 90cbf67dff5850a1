/**
 * Checks the invariants when a test ends, so that each test also finds faults that its author wasn't looking for
 * (docs/internals/testing.md#the-audit). The rules for the database are in `sql/invariants.ts`.
 */
import type pg from 'pg';
import { beforeEach } from 'vitest';

import { Worker } from '../../shared/worker/worker.ts';
import { FIND_FAULTS } from './sql/invariants.ts';
import type { SqlInvariant } from './sql/invariants.ts';

/** What the current test, and what any test of the current file, has said that it breaks. */
const excused = { test: new Set<SqlInvariant>(), file: new Set<SqlInvariant>() };

/**
 * Says that this test breaks these invariants on purpose, such as by editing a table. The audit still checks the others. Call it
 * in the test, in a hook, or in the helper that does the damage.
 */
export function breaksInvariant(...rules: SqlInvariant[]): void {
  for (const rule of rules) for (const set of Object.values(excused)) set.add(rule);
}

/**
 * Throws if the database breaks an invariant.
 *
 * @param scope whose rows the database holds
 */
export async function auditDatabase(pool: pg.Pool, scope: keyof typeof excused): Promise<void> {
  // Tests of migrations and of other schemas drop or rename ours.
  if ((await pool.query(`select where to_regclass('leasehold.job_events') is null`)).rowCount)
    return;
  // The name keeps the plan, which takes far longer to make than to run.
  const { rows } = await pool.query<{ rule: SqlInvariant; text: string; id: string }>({
    name: 'audit',
    text: FIND_FAULTS,
  });
  const faults = rows.filter(({ rule }) => !excused[scope].has(rule));
  if (faults.length === 0) return;
  const found = faults.map(({ rule, id, text }) => `${rule}: ${id} ${text}.`).join(' ');
  throw new Error(`Audit: ${found} If the test does that on purpose, call breaksInvariant.`);
}

/** The workers that were woken during the current test. */
const workers = new Set<Worker>();
const wake = Reflect.get(Worker.prototype, 'wake');
Worker.prototype.wake = function (this: Worker, ...args) {
  workers.add(this);
  wake.apply(this, args);
};

/** Audits the workers after each test of this file. `file-setup.ts` calls it. */
export function useAudit(): void {
  excused.file.clear();
  beforeEach(({ onTestFinished }) => {
    excused.test.clear();
    workers.clear();
    onTestFinished(() => {
      const leaks = [...workers].flatMap((worker) => worker.findLeaks());
      if (leaks.length > 0) throw new Error(`Audit: an idle worker counts ${leaks.join(', ')}.`);
    });
  });
}
