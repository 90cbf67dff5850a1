import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { completeStatement, stepStatement } from '../../../../shared/transaction/commit.ts';
import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob, expireLease, toContextLease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('of two results for one step, both callers get the first', async () => {
  const job = await scene.start();
  const save = (result: string) => (sql: Sql) =>
    callStep(sql, job, 'save_step', 'a', 'done', result);
  expect(await scene.overlap(save('1'), save('2'))).toMatchObject({
    outcome: 'exists',
    result: '1',
  });
});

test('a lease that ends while its call waits for the job starts no child', async () => {
  const job = await scene.start();
  const answer = await scene.overlap(
    (sql) => scene.signal(job, { sql }),
    (sql) => scene.spawn(job, [{}], sql),
    () => expireLease(db.pool, job.job_id),
  );
  expect(answer.outcome).toBe('lease_lost');
});

test('a signal during the commit of the wait wakes the job', async () => {
  const job = await scene.start();
  await scene.overlap(
    (sql) => scene.waitFor(job, { sql }),
    (sql) => scene.signal(job, { sql }),
  );
  expect((await scene.waitFor(await scene.claim())).result).toContain('go');
});

test('a wait during the commit of the signal gets the signal', async () => {
  const job = await scene.start();
  const answer = await scene.overlap(
    (sql) => scene.signal(job, { sql }),
    (sql) => scene.waitFor(job, { sql }),
  );
  expect(answer.result).toContain('go');
});

test('a signal by key waits for the transaction that adds its job', async () => {
  const key = { queue: scene.queue, dedup_key: 'order' };
  const answer = await scene.overlap(
    (sql) => addJob(sql, key),
    (sql) => callRow(sql, 'signal_by_key', { ...key, name: 'go', autocommit: true }),
  );
  expect(answer.outcome).toBe('buffered');
});

test.each(['signal', 'timeout'])(
  'the %s comes first, and wins in later attempts too',
  async (winner) => {
    const first = await scene.start();
    await scene.waitFor(first);
    const job = await scene.resumeEarly(first);
    if (winner === 'timeout') await scene.passTimeout(job);
    // The signal that wins is sent in time, but commits after the timeout.
    const send = async (sql: Sql) => {
      await scene.signal(job, { sql });
      if (winner === 'signal') await scene.passTimeout(job);
    };
    const decide = (sql: Sql) => scene.waitFor(job, { sql });
    await (winner === 'signal' ? scene.overlap(send, decide) : scene.overlap(decide, send));
    await expireLease(db.pool, job.job_id);
    const later = await scene.claim();
    const answers = [await scene.waitFor(later), await scene.waitFor(later, { name: 'next' })];
    expect(answers.map(({ result }) => result !== null)).toEqual([
      winner === 'signal',
      winner === 'timeout',
    ]);
  },
);

test('a spawn that is repeated during its commit adds its child once', async () => {
  const job = await scene.start();
  const spawn = (sql: Sql) => scene.spawn(job, [{}], sql);
  await scene.overlap(spawn, spawn);
  await scene.claim();
  expect(await scene.wakes()).toBe(false);
});

test('the parent wakes when its last two children end at the same time', async () => {
  const [parent, first, second] = await scene.family();
  await scene.join(parent);
  await scene.overlap(
    (sql) => callRow(sql, 'complete', first),
    (sql) => callRow(sql, 'complete', second),
    async () => expect(await scene.wakes()).toBe(false),
  );
  expect(await scene.wakes()).toBe(true);
});

test.each(['join', 'child'])(
  'the parent wakes when its join overlaps the last child, and the %s commits last',
  async (last) => {
    const [parent, first, second] = await scene.family();
    await callRow(db.sql, 'complete', first);
    const join = (sql: Sql) => scene.join(parent, 'continue', sql);
    const end = (sql: Sql) => callRow(sql, 'complete', second);
    const wakeEarly = () => scene.wakes();
    await (last === 'join'
      ? scene.overlap(join, end, wakeEarly)
      : scene.overlap(end, join, wakeEarly));
    expect(await scene.wakes()).toBe(true);
  },
);

test('the parent wakes when its last child ends during the wake-up for another child', async () => {
  const [parent, first, second] = await scene.family();
  await scene.join(parent);
  await callRow(db.sql, 'complete', first);
  await scene.overlap(
    (sql) => sql.query('select leasehold.wake_parents()', []),
    (sql) => callRow(sql, 'complete', second),
    () => scene.wakes(),
  );
  expect(await scene.wakes()).toBe(true);
});

test('signals and children reach a job while it dies, and while it is retried', async () => {
  const [parent, first, second] = await scene.family();
  const report = (child: typeof first) => async (sql: Sql) => {
    await callRow(db.sql, 'complete', child);
    await scene.wakes();
    await scene.signal(parent, { sql });
  };
  await scene.overlap((sql) => scene.kill(parent, sql), report(first));
  await scene.overlap((sql) => scene.retry(parent, null, sql), report(second));
  const job = await scene.claim();
  for (const name of 'ab') expect((await scene.waitFor(job, { name })).state).toBe('done');
  expect((await scene.join(job)).state).toBe('done');
});

test('a step that arrives during the end of its iteration is refused', async () => {
  const job = await scene.start();
  await scene.overlap(
    (sql) => callStep(sql, job, 'next_iteration', 'copy', 1, '1'),
    (sql) => callStep(sql, job, 'save_step', 'copy/0/read', 'done'),
  );
  expect(await scene.steps(job)).toEqual(['copy open']);
});

test('the rows of a step exist once, although its transaction is repeated during and after the commit', async () => {
  await db.pool.query('create table bookings (id int)');
  const job = await scene.start();
  const book = async (sql: Sql) => {
    await sql.query('insert into bookings values (1)', []);
    await callStep(sql, job, 'save_step', 'book', 'done', null, 0, 0, true);
  };
  await expect(scene.overlap(book, book)).rejects.toMatchObject({ code: 'LH005' });
  await expireLease(db.pool, job.job_id);
  await expect(scene.inTransaction(book)).rejects.toMatchObject({ code: 'LH004' });
  expect(await scene.value('select count(*)::int from bookings')).toBe(1);
});

test('a question that is locked when its job ends is withdrawn by the next claim', async () => {
  const parent = await scene.start();
  await scene.ask(parent);
  const question = await scene.claimAsPerson();
  await scene.overlap(
    (sql) => callRow(sql, 'release', question),
    (sql) => callValue(sql, 'cancel', { job_id: parent.job_id, actor: 'tom' }),
  );
  await expect(scene.claimAsPerson()).rejects.toThrow(/no job needs a person/);
  expect(await scene.stateOf(question)).toBe('cancelled');
});

test('an answer that commits during the timeout is not lost', async () => {
  const parent = await scene.start();
  await scene.ask(parent);
  const job = await scene.resumeEarly(parent);
  await scene.overlap(
    async (sql) => {
      await callRow(sql, 'complete_as_person', {
        ...(await scene.claimAsPerson(sql)),
        result: 'yes',
      });
      await scene.passTimeout(job);
    },
    (sql) => scene.ask(job, sql),
  );
  await scene.wakes();
  expect((await scene.ask(await scene.claim())).result).toContain('yes');
});

test('leasehold.require_job: a transaction in the wrong database fails with the remedy', async () => {
  const job = { ...(await scene.start()), job_id: uuidv7() };
  const remedy = /open the transaction in the database that holds its queue/;
  for (const { text, values } of [
    completeStatement(toContextLease(job)),
    stepStatement(toContextLease(job), 'book'),
  ]) {
    await expect(db.pool.query(text, [...values])).rejects.toThrow(remedy);
  }
});
