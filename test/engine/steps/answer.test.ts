/** `jobs.answer`: the app answers a question from its own code. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { startApp } from '../../support/node-app.ts';
import { advanceAllClocks } from '../../support/clock.ts';

const refund = defineJob({
  type: 'refund',
  run: (_job, ctx) =>
    ctx.askPerson('yes/no', 'Refund?', { choices: ['yes', 'no'], timeout: '1 day' }),
});
const { jobs, db, select } = await startApp([refund]);

async function ask(): Promise<string> {
  const { id } = await jobs.enqueue(refund);
  for await (const { waitingFor } of jobs.watch(id)) if (waitingFor === 'question') break;
  return id;
}

test('of two answers one counts, and a repeat gets the same outcome', async () => {
  const id = await ask();
  const answerTwice = () =>
    Promise.all(
      ['yes', 'no'].map(
        async (answer) => (await jobs.answer(id, 'yes/no', answer, { by: 'ada' })).outcome,
      ),
    );
  const outcomes = await answerTwice();
  expect(outcomes.toSorted()).toEqual(['answered', 'taken']);
  const answer = outcomes[0] === 'answered' ? 'yes' : 'no';
  expect(await jobs.result(id)).toEqual({ answer, by: 'ada' });
  expect(await answerTwice()).toEqual(outcomes);
});

test('a question that a list has found can be answered', async () => {
  const id = await ask();
  const open = await jobs.list({ type: 'leasehold.question', state: 'escalated' });
  for (const question of open.jobs) await jobs.answer(question, 'yes/no', 'no', { by: 'ada' });
  expect(await jobs.result(id)).toEqual({ answer: 'no', by: 'ada' });
});

test('the escalated jobs of a type include those that ask, until they have their answer', async () => {
  const ids = [await ask(), await ask()];
  const first = await jobs.list(refund, { state: 'escalated', limit: 1 });
  const second = await jobs.list({
    type: refund,
    state: 'escalated',
    limit: 1,
    cursor: first.nextCursor,
  });
  const open = [...second.jobs, ...first.jobs];
  expect(open).toMatchObject(ids.map((id) => ({ id, state: 'waiting' })));
  for (const job of open) expect((await jobs.answer(job, 'yes/no', 'no')).count).toBe(1);
  const left = await jobs.list(refund, { state: 'escalated' });
  expect(left.jobs.filter(({ id }) => ids.includes(id))).toEqual([]);
});

test('a wrong answer leaves the question open, and only its holder can answer a taken one', async () => {
  const id = await ask();
  await expect(jobs.answer(id, 'yes/no', 'maybe')).rejects.toMatchObject({
    code: 'invalid_request',
  });
  expect((await jobs.answer(id, 'other', 'yes')).outcome).toBe('not_found');
  await select(`select leasehold.claim_as_person('maria', gen_random_uuid())`);
  expect((await jobs.answer(id, 'yes/no', 'yes')).outcome).toBe('taken');
  expect((await jobs.answer(id, 'yes/no', 'yes', { by: 'maria' })).outcome).toBe('answered');
});

test('an answer after a cancel or after the time-out finds no question', async () => {
  const [cancelled, late] = [await ask(), await ask()];
  await jobs.cancel(cancelled);
  await advanceAllClocks(db.pool, '25 hours');
  for (const id of [cancelled, late])
    expect((await jobs.answer(id, 'yes/no', 'yes')).outcome).toBe('not_found');
});
