import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { TABLES } from '../support/tables.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('a plain job touches none of the tables of steps', async () => {
  const { queue } = scene;
  await scene.configure({ backoff_initial_ms: 0 });
  const locked = await scene.inTransaction(async (sql) => {
    const take = () => claimJob(sql, queue);
    for (let i = 0; i < 4; i += 1) await addJob(sql, { queue });
    const job = await take();
    await callRow(sql, 'heartbeat', { ...job, step: 1 });
    await callRow(sql, 'release', job);
    await callRow(sql, 'fail', {
      ...(await take()),
      error: { code: 'busy', message: 'M.' },
      class: 'transient',
    });
    await scene.kill(await take(), sql);
    await callRow(sql, 'complete', await take());
    await callSql(sql, 'complete_batch', { owner: job.owner, reports: [await take()] });
    await callValue(sql, 'cancel', { job_id: await addJob(sql, { queue }), actor: 'tom' });
    // A transaction keeps a lock on each table that it has read or written.
    return await sql.query<{ relname: string }>(
      'select relname from pg_locks join pg_class c on c.oid = relation where pid = pg_backend_pid()',
      [],
    );
  });
  expect(locked).toContainEqual({ relname: 'job_state' });
  expect(locked.filter(({ relname }) => TABLES.includes(relname))).toEqual([]);
});

test('steps without an undo touch none of the tables of sagas', async () => {
  const locked = await scene.inTransaction(async (sql) => {
    await addJob(sql, { queue: scene.queue });
    const job = await claimJob(sql, scene.queue);
    await callStep(sql, job, 'save_step', 'a', 'done', '1');
    await callRow(sql, 'complete', job);
    return await sql.query(
      `select distinct relname from pg_locks join pg_class c on c.oid = relation
       where pid = pg_backend_pid() and relname in ('steps', 'undos', 'rollbacks')`,
      [],
    );
  });
  expect(locked).toEqual([{ relname: 'steps' }]);
});
