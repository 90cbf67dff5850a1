/** The audit runs after every test, so a check that finds nothing would go unnoticed. Here each one gets a fault to find. */
import { expect, test } from 'vitest';

import { callSql } from '../../shared/database/call-sql.ts';
import { auditDatabase, breaksInvariant } from '../support/audit.ts';
import { useDatabase } from '../support/fixture.ts';
import type { SqlInvariant } from '../support/sql/invariants.ts';
import { addJob, claimJob, rewriteHistory } from '../support/sql/lease-core.ts';

const { pool, sql, select } = await useDatabase();

/** Job 1 runs, and jobs 2 and 3 wait for its key. Job 4 has succeeded, and job 5 is due. */
async function createScene(): Promise<void> {
  await select(`select leasehold.configure_queue('emails', '{"concurrency": 1}')`);
  await addJob(sql, { payload: 4 });
  await callSql(sql, 'complete', await claimJob(sql));
  for (const payload of [1, 2, 3]) await addJob(sql, { payload, ordering_key: 'key' });
  await claimJob(sql);
  await addJob(sql, { payload: 5 });
}

const id = (job: number): string => `(select id from leasehold.jobs where payload = '${job}')`;
const log = (job: number, type: string, token: number, state?: string): string =>
  `insert into leasehold.job_events (job_id, type, actor, fencing_token, next_state)
   values (${id(job)}, '${type}', 'test', ${token}, ${state ? `'${state}'` : 'null'});`;
const run = (job: number): string => log(job, 'claimed', 1) + log(job, 'failed', 1, 'pending');
const remove = (job: number): string =>
  `delete from leasehold.job_state where job_id = ${id(job)};`;

test.for<[string, string]>([
  ['a token that did not grow', run(5) + run(5)],
  ['claimed while it was leased', log(1, 'claimed', 2)],
  ['without its lease', log(1, 'failed', 7, 'pending')],
  ['has ended twice', log(4, 'cancelled', 1)],
  ['neither live nor finished', remove(5)],
  ['another lease or token', log(1, 'failed', 1, 'pending')],
  ['ended while its lease went on', remove(1) + log(1, 'cancelled', 1)],
  ['claimed while its queue was at its limit', run(5)],
  ['claimed while its key was at its limit', run(2)],
  ['unblocked while its key was at its limit', log(2, 'unparked', 0)],
  ['passed an earlier job', log(3, 'unparked', 0)],
  ['stays parked', remove(1)],
  [
    'neither pending nor published',
    `insert into leasehold.outbox_pending select 0, 1, n, ${id(1)}, 'order', '1', now() from generate_series(1, 2) n`,
  ],
  [
    'got a permit',
    `set local session_replication_role = origin;
     insert into leasehold.limits (id, concurrency) values ('api', 1);
     insert into leasehold.permits select ${id(1)}, n, 'api:', 'held', 1, now(), 1 from generate_series(1, 2) n`,
  ],
])('the audit reports "%s"', async ([text, fault]) => {
  await createScene();
  await auditDatabase(pool, 'test');
  await rewriteHistory(pool, fault, []);
  const message = String(await auditDatabase(pool, 'test').catch((error: unknown) => error));
  expect(message).toContain(text);
  breaksInvariant(...(message.match(/\w+_\w+(?=:)/g) as SqlInvariant[]));
});
