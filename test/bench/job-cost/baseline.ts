/** The schema that job-cost compares with, and the statements that its code sent. Neither ever changes. */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { QUEUE } from '../support/systems/leasehold-calls.ts';
import type { SingleCalls } from '../support/systems/leasehold-calls.ts';

export const BASELINE_COMMIT = '8c1a1e8';

/** Runs all migrations and routines of that commit. The archive holds them as one script. */
export async function installBaseline(pool: pg.Pool): Promise<void> {
  const archive = readFileSync(new URL(`schema-${BASELINE_COMMIT}.sql.gz`, import.meta.url));
  await pool.query(gunzipSync(archive).toString());
}

export function baselineCalls(client: pg.Client, owner: string): SingleCalls {
  const take = async (text: string, values: unknown[]): ReturnType<SingleCalls['claim']> => {
    const { rows } = await client.query<{ job_id: string | null; fencing_token: string }>(
      text,
      values,
    );
    const [row] = rows;
    return row?.job_id == null
      ? undefined
      : { job_id: row.job_id, fencing_token: row.fencing_token };
  };
  return {
    claim: () =>
      take('select * from leasehold.claim($1::text, $2::text, $3::uuid, $4::int, $5::int)', [
        QUEUE,
        owner,
        uuidv7(),
        null,
        null,
      ]),
    complete: async ({ job_id, fencing_token }) => {
      await client.query(
        'select * from leasehold.complete($1::uuid, $2::text, $3::bigint, $4::jsonb, $5::text)',
        [job_id, owner, fencing_token, null, null],
      );
    },
    completeAndClaim: ({ job_id, fencing_token }) =>
      take(
        'select * from leasehold.complete_and_claim($1::uuid, $2::text, $3::bigint, $4::text, $5::uuid, $6::jsonb, $7::text, $8::int, $9::int)',
        [job_id, owner, fencing_token, QUEUE, uuidv7(), null, null, null, null],
      ),
  };
}
