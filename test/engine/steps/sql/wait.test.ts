import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { callStep, pause } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

describe('leasehold.wait and leasehold.suspend', () => {
  test('a waiting job has no lease, no place in a limit, and spends no attempt', async () => {
    await scene.configure({ concurrency: 1 });
    const job = await scene.start({ max_attempts: 1 });
    await scene.waitFor(job, { forever: true });
    expect(await callValue(db.sql, 'get_job', { job_id: job.job_id })).toMatchObject({
      state: 'waiting',
      lease: null,
      waiting_for: 'signal',
    });
    await callRow(db.sql, 'complete', await scene.start());
    await scene.signal(job);
    expect(await scene.claim()).toMatchObject({
      job_id: job.job_id,
      attempt: 1,
      fencing_token: '2',
    });
  });

  test('a job that is replaced while it runs keeps its first wait, and ends before the new job', async () => {
    const first = await scene.start({ dedup_key: 'k' });
    const next = await addJob(db.sql, {
      queue: scene.queue,
      dedup_key: 'k',
      on_duplicate: 'replace',
    });
    expect(await scene.waitFor(first, { forever: true })).toMatchObject({ outcome: 'suspended' });
    await scene.signal(first);
    const resumed = await scene.claim();
    expect(resumed.job_id).toBe(first.job_id);
    await callRow(db.sql, 'complete', resumed);
    expect(await scene.claim()).toMatchObject({ job_id: next });
  });

  test('leasehold.pause spends an attempt only without progress', async () => {
    const first = await scene.start({ max_attempts: 1 });
    await scene.save(first, 'a');
    expect((await pause(db.sql, first)).outcome).toBe('queued');
    const second = await scene.claim();
    await scene.save(second, 'b', 'begun');
    expect((await pause(db.sql, second)).outcome).toBe('dead');
    expect((await pause(db.sql, second)).outcome).toBe('dead');
  });

  test('only the first claim counts towards a rate limit', async () => {
    await scene.configure({ rate_limit_units: 2 });
    let job = await scene.start({ ordering_key: 'a' });
    for (const name of 'abc') {
      await scene.waitFor(job, { name });
      job = await scene.resumeAfterTimeout(job);
    }
    await callRow(db.sql, 'complete', job);
    await callRow(db.sql, 'complete', await scene.start({ ordering_key: 'a' }));
    await expect(scene.start({ ordering_key: 'a' })).rejects.toThrow(/nothing was due/);
  });

  describe.each([{ rate_limit_units: 2 }, { rate_limit_units: 2, key_mode: 'fair' }] as const)(
    'with %j',
    (limit) => {
      test.each(['fails', 'snoozes'])(
        'a step that %s beside an open wait starts no more often',
        async (how) => {
          await scene.configure({ ...limit, backoff_initial_ms: 0, backoff_max_ms: 0 });
          const waits = JSON.stringify([{ name: 'nap', kind: 'sleep', timeout_ms: 3_600_000 }]);
          const error = { code: 'busy', message: 'M.' };
          await addJob(db.sql, { queue: scene.queue, ordering_key: 'a' });
          for (const failures of [1, 2]) {
            const job = await scene.claim();
            await scene.value(
              'leasehold.wait($1, $2, $3, $4, false)',
              job.job_id,
              job.owner,
              job.fencing_token,
              waits,
            );
            await scene.save(job, 'send', 'retrying', '{}', failures);
            if (how === 'fails')
              await callRow(db.sql, 'fail', { ...job, error, class: 'transient' });
            else await callRow(db.sql, 'snooze', { ...job, delay_ms: 1 });
            await advanceClock(db.pool, '1 s');
          }
          await expect(scene.claim()).rejects.toThrow(/nothing was due/);
          await advanceClock(db.pool, '1 min');
          await scene.claim();
        },
      );
    },
  );

  test('a job that starts too early sleeps again, until the time of the first call', async () => {
    const job = await scene.start();
    await callStep(db.sql, job, 'wait', 'nap', 'sleep', 60_000);
    const before = await callValue<'get_job', Job | null>(db.sql, 'get_job', {
      job_id: job.job_id,
    });
    await callStep(db.sql, await scene.resumeEarly(job), 'wait', 'nap', 'sleep', 0);
    expect(await callValue(db.sql, 'get_job', { job_id: job.job_id })).toMatchObject({
      state: 'waiting',
      run_at: before?.run_at,
    });
  });

  test('leasehold.resume ends the backoff of its own attempt, but not of another', async () => {
    const first = await scene.start();
    await scene.waitFor(first);
    const job = await scene.resumeAfterTimeout(first);
    const resume = (token: number) =>
      scene.value('leasehold.resume($1, $2, 100)', job.job_id, token);
    expect(await resume(2)).toBe(false);
    await scene.waitFor(job);
    await callRow(db.sql, 'fail', {
      ...job,
      error: { code: 'busy', message: 'M.' },
      class: 'transient',
    });
    expect([await resume(1), await resume(3), await scene.wakes()]).toEqual([false, false, false]);
    expect([await resume(2), await scene.wakes()]).toEqual([true, true]);
  });

  test('a cancelled job starts no child, and ends instead of waiting', async () => {
    const job = await scene.start();
    await callValue(db.sql, 'cancel', { job_id: job.job_id, actor: 'tom' });
    expect((await scene.spawn(job, [{}])).outcome).toBe('cancel_requested');
    expect((await scene.waitFor(job)).outcome).toBe('cancelled');
    expect(await scene.signal(job)).toBe('ended');
  });

  test('a sleep of 4,000 days is refused in words that its author knows', async () => {
    const sleep = { name: 'a', kind: 'sleep', timeout_ms: 4000 * 86_400_000 };
    await expect(scene.call('wait', await scene.start(), [sleep])).rejects.toThrow(
      'A sleep or a wait can last at most ten years.',
    );
  });

  test.each([
    ['sleep', {}, /timeout_ms:/],
    ['signal', { signals: [] }, /signals:/],
    ['signal', { signals: ['a'], signal: 'b' }, /signal: is not a known/],
    ['join', { on_dead_child: 'ignore' }, /on_dead_child:/],
    ['join', {}, /no children were spawned/],
    ['question', { question: 'Q?', choices: [] }, /choices:/],
  ])('leasehold.wait rejects %s with %j', async (kind, options, problem) => {
    await expect(
      callStep(db.sql, await scene.start(), 'wait', 'a', kind, null, options),
    ).rejects.toThrow(problem);
  });
});

describe('signals, and leasehold.decide_wait', () => {
  test('a signal wakes the job, also if the answers of both calls were lost', async () => {
    const job = await scene.start();
    const input = {
      job_id: job.job_id,
      name: 'go',
      payload: '7',
      signal_id: uuidv7(),
      actor: 'ada',
      autocommit: true,
    };
    await scene.waitFor(job);
    expect(await scene.wakes()).toBe(false);
    expect((await callRow(db.sql, 'signal', input)).outcome).toBe('woken');
    expect(await scene.waitFor(job)).toMatchObject({ outcome: 'suspended', result: null });
    const { result } = await scene.waitFor(await scene.claim());
    expect(JSON.parse(result ?? '')).toMatchObject({ signal: 'go', payload: 7, by: 'ada' });
    expect((await callRow(db.sql, 'signal', input)).outcome).toBe('woken');
  });

  test('a signal that is sent after the timeout loses, and is kept for a later wait', async () => {
    const job = await scene.start();
    await scene.waitFor(job);
    await scene.passTimeout(job);
    expect(await scene.signal(job)).toBe('buffered');
    const resumed = await scene.claim();
    expect(await scene.waitFor(resumed)).toMatchObject({ state: 'done', result: null });
    expect((await scene.waitFor(resumed, { name: 'later' })).result).toContain('go');
  });

  test('a signal that is sent in time wins, although the job resumes after the timeout', async () => {
    const job = await scene.start();
    await scene.waitFor(job);
    await scene.signal(job);
    expect((await scene.waitFor(await scene.resumeAfterTimeout(job))).result).toContain('go');
  });

  test('1,000 other signals do not keep out one that comes before its wait', async () => {
    const job = await scene.start();
    await db.pool.query(`select leasehold.signal($1, 'other') from generate_series(1, 1000)`, [
      job.job_id,
    ]);
    await expect(scene.signal(job, { name: 'other' })).rejects.toThrow(
      /has 1000 unconsumed signals/,
    );
    expect(await scene.signal(job)).toBe('buffered');
    expect((await scene.waitFor(job)).result).toContain('go');
  });

  test('each signal is taken once, in the order of arrival', async () => {
    const job = await scene.start();
    const ids = [uuidv7(), uuidv7()].toReversed();
    for (const id of ids) await scene.signal(job, { id });
    for (const id of ids) {
      expect((await scene.waitFor(job, { name: id })).result).toContain(id);
      await scene.signal(job, { id });
    }
    expect((await scene.waitFor(job)).outcome).toBe('suspended');
  });

  test('a signal by key finds no job before it exists, and a repeat never reaches the next job', async () => {
    const input = {
      queue: scene.queue,
      dedup_key: 'order',
      name: 'go',
      signal_id: uuidv7(),
      actor: 'ada',
    };
    expect(await callRow(db.sql, 'signal_by_key', input)).toEqual({
      outcome: 'not_found',
      is_due: null,
      job_id: null,
      queue: null,
    });
    const job = await scene.start({ dedup_key: 'order' });
    const first = await callRow(db.sql, 'signal_by_key', input);
    expect(first).toMatchObject({ outcome: 'buffered', job_id: job.job_id });
    await callRow(db.sql, 'complete', job);
    await scene.start({ dedup_key: 'order' });
    expect(await callRow(db.sql, 'signal_by_key', input)).toEqual(first);
  });

  test('a signal shortens neither a lease nor a backoff', async () => {
    const first = await scene.start();
    await scene.waitFor(first);
    const job = await scene.resumeAfterTimeout(first);
    expect(await scene.signal(job)).toBe('buffered');
    const error = { code: 'busy', message: 'M.' };
    expect((await callRow(db.sql, 'fail', { ...job, error, class: 'transient' })).outcome).toBe(
      'retrying',
    );
    expect(await scene.signal(job)).toBe('buffered');
  });
});

test.for([
  { kind: 'question', name: 'ask', options: { question: 'Ship it?' } },
  { kind: 'join', name: 'parts/joined', options: {} },
])(
  'a cancel that commits during a $kind stops the handler, and is not its result',
  async (wait) => {
    const job = await scene.start();
    const { job_id, owner, fencing_token } = job;
    await scene.spawn(job, [{ queue: 'parts' }]);
    const tx = await db.pool.connect();
    try {
      // This holds the wait after it has looked for a cancel.
      await tx.query('begin; lock table leasehold.steps in share mode');
      const waiting = callRow(db.sql, 'wait', { job_id, owner, fencing_token, waits: [wait] });
      await untilBlocked(db.pool);
      await tx.query(`select leasehold.cancel_at_commit($1, 'shop')`, [job_id]);
      // A claim ends the child of a cancelled job.
      await tx.query(`select from leasehold.claim('parts', 'other', gen_random_uuid()); commit`);
      expect(await waiting).toMatchObject({ state: 'done', cancel_requested: true });
    } finally {
      await tx.query('rollback');
      tx.release();
    }
  },
);
