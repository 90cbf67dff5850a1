import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { completeStatement, stepStatement } from '../../../../shared/transaction/commit.ts';
import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob, expireLease, toContextLease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { createStepLab } from '../../../support/sql/step-lab.ts';

const lab = await createStepLab();
const { db } = lab;

test('of two results for one step, both callers get the first', async () => {
  const job = await lab.start();
  const save = (result: string) => (sql: Sql) =>
    callStep(sql, job, 'save_step', 'a', 'done', result);
  expect(await lab.overlap(save('1'), save('2'))).toMatchObject({ outcome: 'exists', result: '1' });
});

test('a lease that ends while its call waits for the job starts no child', async () => {
  const job = await lab.start();
  const answer = await lab.overlap(
    (sql) => lab.signal(job, { sql }),
    (sql) => lab.spawn(job, [{}], sql),
    () => expireLease(db.pool, job.job_id),
  );
  expect(answer.outcome).toBe('lease_lost');
});

test('a signal during the commit of the wait wakes the job', async () => {
  const job = await lab.start();
  await lab.overlap(
    (sql) => lab.waitFor(job, { sql }),
    (sql) => lab.signal(job, { sql }),
  );
  expect((await lab.waitFor(await lab.claim())).result).toContain('go');
});

test('a wait during the commit of the signal gets the signal', async () => {
  const job = await lab.start();
  const answer = await lab.overlap(
    (sql) => lab.signal(job, { sql }),
    (sql) => lab.waitFor(job, { sql }),
  );
  expect(answer.result).toContain('go');
});

test('a signal by key waits for the transaction that adds its job', async () => {
  const key = { queue: lab.queue, dedup_key: 'order' };
  const answer = await lab.overlap(
    (sql) => addJob(sql, key),
    (sql) => callRow(sql, 'signal_by_key', { ...key, name: 'go', autocommit: true }),
  );
  expect(answer.outcome).toBe('buffered');
});

test.each(['signal', 'timeout'])(
  'the %s comes first, and wins in later attempts too',
  async (winner) => {
    const first = await lab.start();
    await lab.waitFor(first);
    const job = await lab.resumeEarly(first);
    if (winner === 'timeout') await lab.passTimeout(job);
    // The signal that wins is sent in time, but commits after the timeout.
    const send = async (sql: Sql) => {
      await lab.signal(job, { sql });
      if (winner === 'signal') await lab.passTimeout(job);
    };
    const decide = (sql: Sql) => lab.waitFor(job, { sql });
    await (winner === 'signal' ? lab.overlap(send, decide) : lab.overlap(decide, send));
    await expireLease(db.pool, job.job_id);
    const later = await lab.claim();
    const answers = [await lab.waitFor(later), await lab.waitFor(later, { name: 'next' })];
    expect(answers.map(({ result }) => result !== null)).toEqual([
      winner === 'signal',
      winner === 'timeout',
    ]);
  },
);

test('a spawn that is repeated during its commit adds its child once', async () => {
  const job = await lab.start();
  const spawn = (sql: Sql) => lab.spawn(job, [{}], sql);
  await lab.overlap(spawn, spawn);
  await lab.claim();
  expect(await lab.wakes()).toBe(false);
});

test('the parent wakes when its last two children end at the same time', async () => {
  const [parent, first, second] = await lab.family();
  await lab.join(parent);
  await lab.overlap(
    (sql) => callRow(sql, 'complete', first),
    (sql) => callRow(sql, 'complete', second),
    async () => expect(await lab.wakes()).toBe(false),
  );
  expect(await lab.wakes()).toBe(true);
});

test.each(['join', 'child'])(
  'the parent wakes when its join overlaps the last child, and the %s commits last',
  async (last) => {
    const [parent, first, second] = await lab.family();
    await callRow(db.sql, 'complete', first);
    const join = (sql: Sql) => lab.join(parent, 'continue', sql);
    const end = (sql: Sql) => callRow(sql, 'complete', second);
    const wakeEarly = () => lab.wakes();
    await (last === 'join' ? lab.overlap(join, end, wakeEarly) : lab.overlap(end, join, wakeEarly));
    expect(await lab.wakes()).toBe(true);
  },
);

test('the parent wakes when its last child ends during the wake-up for another child', async () => {
  const [parent, first, second] = await lab.family();
  await lab.join(parent);
  await callRow(db.sql, 'complete', first);
  await lab.overlap(
    (sql) => sql.query('select leasehold.wake_parents()', []),
    (sql) => callRow(sql, 'complete', second),
    () => lab.wakes(),
  );
  expect(await lab.wakes()).toBe(true);
});

test('signals and children reach a job while it dies, and while it is retried', async () => {
  const [parent, first, second] = await lab.family();
  const report = (child: typeof first) => async (sql: Sql) => {
    await callRow(db.sql, 'complete', child);
    await lab.wakes();
    await lab.signal(parent, { sql });
  };
  await lab.overlap((sql) => lab.kill(parent, sql), report(first));
  await lab.overlap((sql) => lab.retry(parent, null, sql), report(second));
  const job = await lab.claim();
  for (const name of 'ab') expect((await lab.waitFor(job, { name })).state).toBe('done');
  expect((await lab.join(job)).state).toBe('done');
});

test('a step that arrives during the end of its iteration is refused', async () => {
  const job = await lab.start();
  await lab.overlap(
    (sql) => callStep(sql, job, 'next_iteration', 'copy', 1, '1'),
    (sql) => callStep(sql, job, 'save_step', 'copy/0/read', 'done'),
  );
  expect(await lab.steps(job)).toEqual(['copy open']);
});

test('the rows of a step exist once, although its transaction is repeated during and after the commit', async () => {
  await db.pool.query('create table bookings (id int)');
  const job = await lab.start();
  const book = async (sql: Sql) => {
    await sql.query('insert into bookings values (1)', []);
    await callStep(sql, job, 'save_step', 'book', 'done', null, 0, 0, true);
  };
  await expect(lab.overlap(book, book)).rejects.toMatchObject({ code: 'LH005' });
  await expireLease(db.pool, job.job_id);
  await expect(lab.inTransaction(book)).rejects.toMatchObject({ code: 'LH004' });
  expect(await lab.value('select count(*)::int from bookings')).toBe(1);
});

test('a question that is locked when its job ends is withdrawn by the next claim', async () => {
  const parent = await lab.start();
  await lab.ask(parent);
  const question = await lab.claimAsPerson();
  await lab.overlap(
    (sql) => callRow(sql, 'release', question),
    (sql) => callValue(sql, 'cancel', { job_id: parent.job_id, actor: 'tom' }),
  );
  await expect(lab.claimAsPerson()).rejects.toThrow(/no job needs a person/);
  expect(await lab.stateOf(question)).toBe('cancelled');
});

test('an answer that commits during the timeout is not lost', async () => {
  const parent = await lab.start();
  await lab.ask(parent);
  const job = await lab.resumeEarly(parent);
  await lab.overlap(
    async (sql) => {
      await callRow(sql, 'complete_as_person', {
        ...(await lab.claimAsPerson(sql)),
        result: 'yes',
      });
      await lab.passTimeout(job);
    },
    (sql) => lab.ask(job, sql),
  );
  await lab.wakes();
  expect((await lab.ask(await lab.claim())).result).toContain('yes');
});

test('leasehold.require_job: a transaction in the wrong database fails with the remedy', async () => {
  const job = { ...(await lab.start()), job_id: uuidv7() };
  const remedy = /open the transaction in the database of its queue/;
  for (const { text, values } of [
    completeStatement(toContextLease(job)),
    stepStatement(toContextLease(job), 'book'),
  ]) {
    await expect(db.pool.query(text, [...values])).rejects.toThrow(remedy);
  }
});
