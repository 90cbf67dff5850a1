/** Each way to run jobs, once as a loop in the server and once as a loop in the client. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import {
  BATCH_SIZE,
  QUEUE,
  BATCH_LEASE_SECONDS,
  type Calls,
  type HeldJob,
} from '../support/systems/leasehold-calls.ts';

export const OWNER = 'bench';

export interface Loop {
  readonly name: string;
  readonly jobsPerClaim: number;
  /** PL/pgSQL that makes one claim per id in `p_ids`, and commits after each call. */
  readonly inServer: string;
  inClient(calls: Calls, claims: number): Promise<void>;
}

export const TWO_CALLS: Loop = {
  name: 'claim, complete',
  jobsPerClaim: 1,
  inServer: `
    foreach v_id in array p_ids loop
      select job_id, fencing_token into strict v_job, v_token from leasehold.claim('${QUEUE}', '${OWNER}', v_id);
      commit;
      perform from leasehold.complete(v_job, '${OWNER}', v_token);
      commit;
    end loop;`,
  inClient: async (calls, claims) => {
    for (let done = 0; done < claims; done += 1)
      await calls.complete(expectJob(await calls.claim()));
  },
};

export const BATCHES: Loop = {
  name: `batches of ${BATCH_SIZE}`,
  jobsPerClaim: BATCH_SIZE,
  inServer: `
    foreach v_id in array p_ids loop
      select jsonb_agg(jsonb_build_object('job_id', job_id, 'fencing_token', fencing_token)) into v_reports
      from leasehold.claim('${QUEUE}', '${OWNER}', v_id, p_limit => ${BATCH_SIZE}, p_lease_seconds => ${BATCH_LEASE_SECONDS});
      commit;
      perform from leasehold.complete_batch('${OWNER}', v_reports);
      commit;
    end loop;`,
  inClient: async (calls, claims) => {
    for (let done = 0; done < claims; done += 1)
      await calls.completeBatch(await calls.claimBatch(BATCH_SIZE));
  },
};

/** Stores the loop as a procedure, so that its plans last between rounds. Gives a function that calls it. */
export async function createServerLoop(
  client: pg.Client,
  { name, inServer }: Loop,
): Promise<(claims: number) => Promise<unknown>> {
  await client.query(`
    create procedure public."${name}"(p_ids uuid[]) language plpgsql as $$
    declare v_id uuid; v_job uuid; v_token bigint; v_reports jsonb;
    begin ${inServer} end $$`);
  return (claims) =>
    client.query(`call public."${name}"($1)`, [Array.from({ length: claims }, () => uuidv7())]);
}

function expectJob(job: HeldJob | undefined): HeldJob {
  if (job === undefined) throw new Error('A claim found no job, although jobs were due.');
  return job;
}
