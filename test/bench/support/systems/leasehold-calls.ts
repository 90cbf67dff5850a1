/** The calls of a worker. They use the product's own functions, so the benchmarks send the same statements. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { sendPrepared } from '../../../../functions/platforms/node/pg.ts';
import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { createTypeParsers } from '../../../../shared/database/driver.ts';
import type { Sql, SqlRow, SqlValue } from '../../../../shared/lib/ports.ts';
import { claimJobs, tryClaim } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';

export const QUEUE = 'bench';
export const BATCH_SIZE = 50;
/** A claim takes at most one job per second of its lease by default, so a full batch needs a longer lease. */
export const BATCH_LEASE_SECONDS = 60;

const types = createTypeParsers(pg.types);

export type HeldJob = Pick<Lease, 'job_id' | 'fencing_token'>;

interface SingleCalls {
  claim(): Promise<HeldJob | undefined>;
  complete(job: HeldJob): Promise<void>;
}

export interface Calls extends SingleCalls {
  claimBatch(limit: number): Promise<readonly HeldJob[]>;
  completeBatch(jobs: readonly HeldJob[]): Promise<void>;
}

/** A completion that does not succeed throws, so that no benchmark counts it as a finished job. */
export function leaseholdCalls(
  client: pg.ClientBase | pg.Pool,
  owner: string,
  sql = plainSql(client),
): Calls {
  return {
    claim: () => tryClaim(sql, { queue: QUEUE, owner, claim_id: uuidv7() }),
    complete: async (job) => {
      expectSuccess(await callRow(sql, 'complete', { ...job, owner }));
    },
    claimBatch: (limit) =>
      claimJobs(sql, {
        queue: QUEUE,
        owner,
        claim_id: uuidv7(),
        limit,
        lease_seconds: BATCH_LEASE_SECONDS,
      }),
    completeBatch: async (jobs) => {
      const reports = jobs.map(({ job_id, fencing_token }) => ({ job_id, fencing_token }));
      const ends = await callSql(sql, 'complete_batch', { owner, reports });
      for (const end of ends) expectSuccess(end);
    },
  };
}

/** Sends each call as one unnamed statement, without retries or time limits. */
export function plainSql(client: pg.ClientBase | pg.Pool): Sql {
  return {
    query: async <Row extends SqlRow>(text: string, values: readonly SqlValue[]) =>
      (await client.query<Row>({ text, values: [...values], types })).rows,
  };
}

/** Prepares frequent statements, as Leasehold does on a direct connection, and as graphile-worker does. */
export function directSql(client: pg.ClientBase): Sql {
  return {
    query: async <Row extends SqlRow>(text: string, values: readonly SqlValue[]) =>
      (await sendPrepared(client, { text, values: [...values], types })).rows as Row[],
  };
}

function expectSuccess({ outcome }: { readonly outcome: string | null }): void {
  if (outcome !== 'succeeded') throw new Error(`A completion was answered with ${outcome}.`);
}
