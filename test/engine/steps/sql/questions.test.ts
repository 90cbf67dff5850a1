import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { expireLease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

async function askAndClaim({ forever = false } = {}) {
  const parent = await scene.start({ dedup_key: 'k' });
  await scene.ask(parent, db.sql, { forever });
  return { parent, question: await scene.claimAsPerson() };
}

describe('a question', () => {
  test('no worker gets a question, whatever its person does', async () => {
    const { question } = await askAndClaim({ forever: true });
    await expect(callRow(db.sql, 'send_back', { ...question, note: 'You.' })).rejects.toThrow(
      /a question, so it cannot be sent back to a worker/,
    );
    expect((await scene.kill(question)).outcome).toBe('lease_lost');
    await expireLease(db.pool, question.job_id);
    await expect(scene.claim()).rejects.toThrow(/nothing was due/);
    await callRow(db.sql, 'release', await scene.claimAsPerson());
    expect(await scene.retry(question)).toEqual([{ outcome: 'not_dead' }]);
    expect(await scene.wakes()).toBe(false);
  });

  test('an answer must be one of the choices, and then reaches the job', async () => {
    const { question } = await askAndClaim();
    for (const result of ['maybe', ['yes'], null]) {
      await expect(callRow(db.sql, 'complete_as_person', { ...question, result })).rejects.toThrow(
        /result:/,
      );
    }
    await callRow(db.sql, 'complete_as_person', { ...question, result: 'yes' });
    await scene.wakes();
    const { result } = await scene.ask(await scene.claim());
    expect(JSON.parse(result ?? '')).toEqual({ state: 'succeeded', answer: 'yes', by: 'maria' });
  });

  test('after its timeout, the job waits for the person who has the question', async () => {
    const { parent, question } = await askAndClaim();
    expect((await scene.ask(await scene.resumeAfterTimeout(parent))).outcome).toBe('suspended');
    await callRow(db.sql, 'complete_as_person', { ...question, result: 'yes' });
    await scene.wakes();
    expect((await scene.ask(await scene.claim())).result).toContain('yes');
  });

  test('after its timeout, nobody can take the question, although the job has not resumed yet', async () => {
    const parent = await scene.start();
    await scene.ask(parent);
    await scene.resumeAfterTimeout(parent);
    await expect(scene.claimAsPerson()).rejects.toThrow('no job needs a person');
  });

  test('after its timeout, the job stops waiting when the person releases the question', async () => {
    const { parent, question } = await askAndClaim();
    await scene.ask(await scene.resumeAfterTimeout(parent));
    await callRow(db.sql, 'release', question);
    expect(await scene.wakes()).toBe(true);
    expect(await scene.ask(await scene.claim())).toMatchObject({ state: 'done', result: null });
  });
});

describe('leasehold.withdraw_question and leasehold.drop_children', () => {
  const ENDS: Record<
    string,
    (parent: Awaited<ReturnType<typeof scene.claim>>) => Promise<unknown>
  > = {
    'is cancelled': (parent) =>
      callValue(db.sql, 'cancel', { job_id: parent.job_id, actor: 'tom' }),
    'stops waiting': async (parent) => await scene.ask(await scene.resumeAfterTimeout(parent)),
    'succeeds without asking again': async (parent) =>
      await callRow(db.sql, 'complete', await scene.resumeAfterTimeout(parent)),
    'is retried from the question': async (parent) => {
      await scene.kill(await scene.resumeAfterTimeout(parent));
      await scene.retry(parent, 'approve');
    },
  };

  test.each(Object.entries(ENDS))('a question is withdrawn when its job %s', async (_, end) => {
    const { parent, question } = await askAndClaim();
    await callRow(db.sql, 'release', question);
    await end(parent);
    expect(await scene.stateOf(question)).toBe('cancelled');
  });

  test('the person who has a withdrawn question learns of it', async () => {
    const { parent, question } = await askAndClaim();
    await callValue(db.sql, 'cancel', { job_id: parent.job_id, actor: 'tom' });
    expect(await callRow(db.sql, 'heartbeat', { ...question, step: 1 })).toMatchObject({
      cancel_requested: true,
    });
    expect(
      (await callRow(db.sql, 'complete_as_person', { ...question, result: 'yes' })).outcome,
    ).toBe('cancelled');
  });
});
