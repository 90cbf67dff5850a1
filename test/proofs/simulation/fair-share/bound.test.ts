/** The bound of docs/reference/keys.md#fairness-bound. FAIR_SHARE_SEEDS=200 runs more seeds. */
import { expect, onTestFinished, test } from 'vitest';
import type { Fault } from '../routine-faults.ts';
import { runTenants } from './run-tenants.ts';
import { createSimulatedDatabase } from './tenants.ts';

const SEEDS = Number(process.env['FAIR_SHARE_SEEDS'] ?? 12);
const timeout = SEEDS * 10_000;

test(
  'while a job waits for its turn, no tenant starts more jobs than it has places',
  { timeout },
  async () => {
    const db = await createSimulatedDatabase();
    onTestFinished(() => db.drop());
    const seen = new Set<string>();
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const turns = await runTenants(db, seed);
      expect(turns.violations).toEqual([]);
      for (const what of turns.seen) seen.add(what);
    }
    const wanted = [
      'failed',
      'dead',
      'escalated',
      'snoozed',
      'released',
      'suspended',
      'restart',
      'restart_after_step',
      'bound_reached',
    ];
    expect(wanted.filter((what) => !seen.has(what))).toEqual([]);
  },
);

const BROKEN: Readonly<Record<string, Fault>> = {
  'the next job of a tenant keeps its old due time': {
    routine: 'next_parked',
    from: 'greatest(n.run_at,',
    to: 'coalesce(n.run_at,',
  },
  'a tenant gets one place too many': {
    routine: 'unpark',
    from: 'coalesce(q.key_concurrency, 1)',
    to: 'q.key_concurrency + 1',
  },
  'a lent place is never taken back': {
    routine: 'last_borrower',
    from: 'placed.run_at > p_start',
    to: 'false',
  },
  'a job that begins to wait keeps its place': {
    routine: 'requeue',
    from: 'r.run_at > clock_timestamp()',
    to: 'false',
  },
  'a dead job does not pass its place on': {
    routine: 'bury',
    from: 'perform leasehold.leave_keys(r, p_actor);',
    to: '',
  },
  'a retry goes to the head of the queue': {
    routine: 'requeue',
    from: 'stopped_at, r.run_at',
    to: "stopped_at, r.run_at - interval '1 hour'",
  },
  'a claim takes the newest job': {
    routine: 'lock_oldest',
    from: 'order by s.run_at',
    to: 'order by s.run_at desc',
  },
  'a claim under a limit takes the newest job': {
    routine: 'next_pending_job',
    from: 'order by s.run_at',
    to: 'order by s.run_at desc',
  },
  'a batch of completions does not pass its places on': {
    routine: 'complete_batch',
    from: 'where k.key is not null',
    to: 'where false',
  },
};

test.each(Object.entries(BROKEN))('the bound is violated if %s', { timeout }, async (_, fault) => {
  const db = await createSimulatedDatabase([fault]);
  onTestFinished(() => db.drop());
  let violations: string[] = [];
  for (let seed = 1; seed <= SEEDS && violations.length === 0; seed += 1)
    ({ violations } = await runTenants(db, seed));
  expect(violations).not.toEqual([]);
});
