/** The schema that job-cost compares with, and the statements that its code sent. Neither ever changes. */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { QUEUE } from '../support/systems/leasehold-calls.ts';
import type { HeldJob, SingleCalls } from '../support/systems/leasehold-calls.ts';

export const BASELINE_COMMIT = '8c1a1e8';

/** Runs all migrations and routines of that commit. The archive holds them as one script. */
export async function installBaseline(pool: pg.Pool): Promise<void> {
  const archive = readFileSync(new URL(`schema-${BASELINE_COMMIT}.sql.gz`, import.meta.url));
  await pool.query(gunzipSync(archive).toString());
}

export function baselineCalls(client: pg.Client, owner: string): SingleCalls {
  return {
    claim: async () => {
      const { rows } = await client.query<HeldJob>(
        'select * from leasehold.claim($1::text, $2::text, $3::uuid, $4::int, $5::int)',
        [QUEUE, owner, uuidv7(), null, null],
      );
      return rows[0];
    },
    complete: async ({ job_id, fencing_token }) => {
      await client.query(
        'select * from leasehold.complete($1::uuid, $2::text, $3::bigint, $4::jsonb, $5::text)',
        [job_id, owner, fencing_token, null, null],
      );
    },
  };
}
