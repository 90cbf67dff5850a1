import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import type { ApiClient } from '../../../shared/client/connection.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { tryClaimAsPerson } from '../../support/sql/lease-core.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import type { Ledger } from './ledger.ts';
import type { Library } from './previous-release.ts';
import { codeOf, messageOf, SQL_QUEUE, untilKept } from './produce.ts';
import type { Receiver } from './receiver.ts';

const OLD_CLAIM = `select job_id, fencing_token from leasehold.claim($1::text, 'script', $2::uuid, 60)`;
export const NEW_CLAIM = `select job_id, fencing_token, rehearsal from leasehold.claim($1::text, 'script', $2::uuid, 60, p_rehearsal => 1)`;
const IDLE_MS = 100;
const LOOK_AGAIN_MS = 500;

/** Log events that a pull worker may write: the ends of jobs that cannot be done. */
const EXPECTED = ['job_failed', 'job_dead', 'job_escalated'];

/** Runs a pull worker with the client of one release, until `signal`. */
export async function pullJobs(options: {
  readonly work: Library['work'];
  readonly client: ReturnType<Library['createClient']>;
  readonly queue: string;
  readonly handler: (job: { readonly id: string }) => void;
  readonly ledger: Ledger;
  readonly signal: AbortSignal;
}): Promise<void> {
  const { work, client, queue, handler, ledger, signal } = options;
  const note = (event: string, fields: object = {}): void => {
    const isRepeated = event === 'report_failed' && 'again' in fields && fields.again === true;
    if (isRepeated) ledger.retry(event);
    else if (!EXPECTED.includes(event)) {
      ledger.fault(
        `${ledger.phase}: a pull worker of ${queue} logged ${event} ${JSON.stringify(fields)}`,
      );
    }
  };
  while (!signal.aborted) {
    try {
      await work(client, queue, handler, {
        signal,
        concurrency: 2,
        wait: '1 s',
        stopTimeout: '2 s',
        logger: { info: () => undefined, warn: note, error: note },
      });
    } catch (error) {
      ledger.fault(`a pull worker gave up with ${codeOf(error)}: ${messageOf(error)}`);
      await pause(LOOK_AGAIN_MS);
    }
  }
}

/** Claims and completes jobs with statements that were prepared before the upgrade. */
export async function pullPrepared(
  pool: pg.Pool,
  ledger: Ledger,
  receiver: Receiver,
  signal: AbortSignal,
  claim = OLD_CLAIM,
): Promise<void> {
  const client = await pool.connect();
  try {
    while (!signal.aborted) {
      const claimId = uuidv7();
      let taken: { job_id: string; fencing_token: string } | undefined;
      await untilKept(ledger, 'claim in SQL', async () => {
        const { rows } = await client.query<{ job_id: string; fencing_token: string }>({
          name: 'take',
          text: claim,
          values: [SQL_QUEUE, claimId],
        });
        [taken] = rows;
      });
      const job = taken;
      if (job === undefined) {
        await pause(IDLE_MS);
        continue;
      }
      receiver.record(job.job_id);
      await untilKept(ledger, 'complete in SQL', async () => {
        await client.query({
          name: 'done',
          text: `select outcome from leasehold.complete($1::uuid, 'script', $2::bigint, '{}')`,
          values: [job.job_id, job.fencing_token],
        });
      });
    }
  } finally {
    client.release();
  }
}

/** A person who completes every job that needs one. */
export async function helpOut(pool: pg.Pool, signal: AbortSignal): Promise<void> {
  const sql = createPgSql(pool, NODE_PORTS);
  const owner = 'maria';
  while (!signal.aborted) {
    const held = await tryClaimAsPerson(sql, { owner, claim_id: uuidv7() });
    if (held === undefined) {
      await pause(IDLE_MS);
      continue;
    }
    const { job_id: jobId, fencing_token: fencingToken } = held;
    await callRow(sql, 'complete_as_person', { job_id: jobId, owner, fencing_token: fencingToken });
  }
}

/** Reads what the dashboard of the old release reads, through any Worker. The old client must understand every answer. */
export async function readAround(
  api: ApiClient,
  ledger: Ledger,
  recent: () => Iterable<string>,
  signal: AbortSignal,
): Promise<void> {
  const reads: Readonly<Record<string, () => Promise<unknown>>> = {
    'single jobs': async () => {
      for (const id of recent()) await api.getJob({ id });
    },
    jobs: () => api.listJobs({ limit: 20 }),
    queues: () => api.listQueues({}),
    'dead jobs': () => api.listDeadJobs({ limit: 20 }),
    schedules: () => api.listSchedules({}),
    'outbox events': () => api.listEvents({ limit: 20 }),
  };
  while (!signal.aborted) {
    for (const [name, read] of Object.entries(reads)) {
      try {
        await ledger.timed('a read over HTTP', read);
      } catch (error) {
        ledger.fault(
          `${ledger.phase}: reading ${name} failed with ${codeOf(error)}: ${messageOf(error)}`,
        );
      }
    }
    await pause(LOOK_AGAIN_MS, undefined, { signal }).catch(() => undefined);
  }
}
