import type pg from 'pg';
import { expect } from 'vitest';

import type { Sql } from '../../../shared/lib/ports.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
import type { Answer, Overrides } from '../../support/app.ts';
import type { ScriptedWork } from './scripted-work.ts';

/** Adds jobs with these behaviours, in order, and waits for the background work. */
export async function addJobs(at: ScriptedWork, behaviours: readonly string[]): Promise<string[]> {
  const ids = [];
  for (const behaviour of behaviours) ids.push(await at.enqueue(behaviour));
  await at.app.backgroundDone();
  at.app.launched.length = 0;
  return ids;
}

export const fine = (count: number): string[] => Array.from({ length: count }, () => 'fine');

/** Calls `POST /v1/work`, and counts its database queries. */
export async function workOnce(
  at: ScriptedWork,
  overrides: Overrides = {},
): Promise<{ readonly body: Answer['body']; readonly roundTrips: number }> {
  const before = at.app.http.endpoint.requests;
  const { status, body } = await at.work(overrides);
  expect(status).toBe(200);
  const roundTrips = at.app.http.endpoint.requests - before;
  await at.app.backgroundDone();
  return { body, roundTrips };
}

/** The number of jobs that are running. */
export async function countRunning(at: ScriptedWork): Promise<number> {
  const { rows } = await at.app.database.pool.query<{ running: number }>(
    'select count(*)::int as running from leasehold.job_state where lane = 0',
  );
  return rows[0]?.running ?? Number.NaN;
}

/** Lets the lease of one job end. The other running jobs renew theirs first. */
export async function expireOneLease(pool: pg.Pool, jobId: string): Promise<void> {
  await pool.query(
    `select leasehold.heartbeat(job_id, owner, fencing_token, 1, p_lease_seconds => 600)
     from leasehold.job_state where lane = leasehold.lane('leased') and job_id <> $1`,
    [jobId],
  );
  await expireLease(pool, jobId);
}

/** The database port of the app, with a callback after each statement of one routine, before the answer is returned. */
export function afterStatement(
  at: Pick<ScriptedWork, 'app'>,
  routine: string,
  happens: () => unknown,
): Sql {
  const { sql } = at.app.deps();
  return {
    query: async (text, values, options) => {
      const rows = await sql.query<never>(text, values, options);
      if (text.includes(`leasehold.${routine}(`)) await happens();
      return rows;
    },
  };
}
