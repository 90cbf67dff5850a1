import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { eventTypes, expireLease } from '../../../support/sql/lease-core.ts';
import { callStep, pause } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

describe('leasehold.save_step, with leasehold.enter_step, leasehold.write_step and leasehold.to_step_result', () => {
  test.each(['done', 'failed'])(
    'a step that is %s keeps its bytes in every attempt',
    async (state) => {
      const result = '{"b": 1.0,  "a": "\\u0000", "n": 12345678901234567890}';
      const first = await scene.start();
      expect(await scene.save(first, 'a', state, result)).toEqual({
        outcome: 'saved',
        state,
        result: null,
      });
      await expireLease(db.pool, first.job_id);
      const second = await scene.claim();
      for (const other of ['done', 'failed', 'retrying', 'begun']) {
        expect(await scene.save(second, 'a', other)).toEqual({ outcome: 'exists', state, result });
      }
      const loaded = await callSql(db.sql, 'load_steps', second);
      expect(loaded).toMatchObject([{ result }]);
      expect((await scene.waitFor(second, { name: 'a' })).outcome).toBe('step_changed');
    },
  );

  test.each(['has expired', 'was taken over', 'is from before a sleep'])(
    'S1.4 a lease that %s records nothing and starts no child',
    async (how) => {
      const old = await scene.start();
      if (how === 'is from before a sleep') {
        await callStep(db.sql, old, 'wait', 'nap', 'sleep', 60_000);
        await scene.resumeAfterTimeout(old);
      } else {
        await expireLease(db.pool, old.job_id);
        if (how === 'was taken over') await scene.claim();
      }
      const before = await scene.snapshot(old);
      expect((await scene.save(old, 'a')).outcome).toBe('lease_lost');
      expect((await scene.spawn(old, [{}])).outcome).toBe('lease_lost');
      expect((await callStep(db.sql, old, 'next_iteration', 'copy', 1, '1')).outcome).toBe(
        'lease_lost',
      );
      await scene.ask(old);
      await pause(db.sql, old);
      expect(await scene.snapshot(old)).toEqual(before);
    },
  );

  test('a rejection that comes again leaves the next run of its step alone', async () => {
    const job = await scene.start();
    const reject = () => scene.save(job, 'a', 'rejected', '{}', 1);
    await scene.save(job, 'a');
    expect((await reject()).state).toBe('retrying');
    for (const state of ['begun', 'done']) {
      await scene.save(job, 'a', state, '1', 1);
      await reject();
      expect(await scene.steps(job)).toEqual([`a ${state}`]);
    }
  });

  test('a step that backs off loses what it has streamed, and the others keep theirs', async () => {
    const job = await scene.start();
    const chunks = ['a', 'b', 'c'].map((step, index) => ({
      seq: index + 1,
      kind: 'stream',
      name: 'text',
      value: 'Hi',
      step,
    }));
    await callRow(db.sql, 'append_output', { ...job, chunks });
    await scene.save(job, 'a');
    await callRow(db.sql, 'save_step', { ...job, name: 'b', state: 'retrying', backoff_ms: 1000 });
    expect(await db.select('select step from leasehold.output_chunks order by step')).toEqual([
      'a',
      'c',
    ]);
  });

  test('calls that come again or late change nothing', async () => {
    const job = await scene.start();
    const calls = [
      () => scene.save(job, 'a', 'begun'),
      () => callStep(db.sql, job, 'save_step', 'a', 'retrying', null, 1),
      () => scene.save(job, 'a', 'begun', '{}', 1),
      () => scene.save(job, 'a'),
      () => scene.save(job, 'copy/0/inner/0/read'),
      () => callStep(db.sql, job, 'next_iteration', 'copy/0/inner', 1, null),
      () => callStep(db.sql, job, 'wait', 'copy/0/nap', 'sleep', 0),
      () => callStep(db.sql, job, 'next_iteration', 'copy', 1, '500'),
      () => callStep(db.sql, job, 'next_iteration', 'copy', 2, '1000'),
      () => scene.spawn(job, [{}]),
      () => scene.ask(job),
    ];
    for (const [index, call] of calls.entries()) {
      await call();
      const before = await scene.snapshot(job);
      for (const late of calls.slice(0, index + 1)) await late();
      expect(await scene.snapshot(job)).toEqual(before);
    }
    expect(await scene.steps(job)).toEqual(['a done', 'copy open', 'parts done', 'approve open']);
  });

  test.each([
    ['done', 'retrying'],
    ['begun', 'dead'],
    ['retrying', 'dead'],
  ])(
    'only progress gives back the attempts and leasehold.retry_for: after %s, the job is %s',
    async (state, outcome) => {
      const { job_id: jobId } = await scene.start({ max_attempts: 2, retry_for_seconds: 40 });
      await expireLease(db.pool, jobId);
      const last = await scene.claim();
      await advanceClock(db.pool, '11 s');
      await scene.save(last, 'a', state);
      const error = { code: 'busy', message: 'M.' };
      expect(await callRow(db.sql, 'fail', { ...last, error, class: 'transient' })).toMatchObject({
        outcome,
      });
    },
  );

  test('a job has at most 10,000 steps, and leasehold.next_iteration makes room again', async () => {
    const job = await scene.start();
    await db.pool.query(
      `insert into leasehold.steps (job_id, name, kind, state, fencing_token, started_at)
       select $1, 'copy/0/' || i, 'step', 'done', 1, now() from generate_series(1, 9999) i`,
      [job.job_id],
    );
    expect((await scene.save(job, 'copy/0/last', 'begun')).outcome).toBe('saved');
    expect((await scene.save(job, 'more')).outcome).toBe('too_many_steps');
    expect((await scene.save(job, 'copy/0/last')).outcome).toBe('saved');
    await callStep(db.sql, job, 'next_iteration', 'copy', 1, '1');
    expect((await scene.save(job, 'more')).outcome).toBe('saved');
  });

  test('a job with many steps keeps to the limit of bytes, and gets back what a retry frees', async () => {
    const job = await scene.start();
    const large = JSON.stringify('x'.repeat(2 ** 22 - 100));
    for (let n = 0; n < 110; n += 1) await scene.save(job, `small ${n}`);
    for (const name of '12345678')
      expect((await scene.save(job, name, 'done', large)).outcome).toBe('saved');
    expect((await scene.save(job, '9', 'done', large)).outcome).toBe('too_many_steps');
    await callStep(db.sql, job, 'save_step', '8', 'rejected', '{}', 1);
    expect((await scene.save(job, '9', 'done', large)).outcome).toBe('saved');
  });

  test('a result has at most 4 MiB, all results 32 MiB, and a name 500 characters', async () => {
    const job = await scene.start();
    const large = JSON.stringify('x'.repeat(2 ** 22 - 2));
    await expect(scene.save(job, 'a', 'done', `${large} `)).rejects.toThrow(
      /result: must be at most/,
    );
    for (const name of '12345678')
      expect((await scene.save(job, name, 'done', large)).outcome).toBe('saved');
    expect((await scene.save(job, 'e')).outcome).toBe('too_many_steps');
    for (const name of ['', 'k'.repeat(501), 'a\u0001'])
      await expect(scene.save(job, name)).rejects.toThrow(/name: must be 1 to/);
  });
});

describe('a step with a check, as leasehold.get_job shows it', () => {
  test.each([
    [true, 'done'],
    [false, 'retrying'],
  ])(
    'S1.12 it is uncertain after a crash, until a person decides (happened: %s)',
    async (happened, state) => {
      const job = await scene.start();
      const steps = async () =>
        (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: job.job_id }))?.steps;
      const decision = {
        job_id: job.job_id,
        name: 'charge',
        happened,
        result: JSON.stringify('seen'),
        actor: 'maria',
      };
      await scene.save(job, 'charge', 'begun');
      expect(await steps()).toMatchObject([{ state: 'running' }]);
      expect(await callValue(db.sql, 'resolve_step', decision)).toBe('running');
      await expireLease(db.pool, job.job_id);
      expect(await steps()).toMatchObject([{ state: 'uncertain' }]);
      expect(await callValue(db.sql, 'resolve_step', decision)).toBe('resolved');
      expect(await callValue(db.sql, 'resolve_step', decision)).toBe('resolved');
      expect(await callValue(db.sql, 'resolve_step', { ...decision, happened: !happened })).toBe(
        'known',
      );
      expect(await callValue(db.sql, 'resolve_step', { ...decision, name: 'other' })).toBe(
        'not_found',
      );
      expect(await steps()).toMatchObject([{ state }]);
      expect(await eventTypes(db.pool, job.job_id)).toEqual([
        'created',
        'claimed',
        'step',
        'step_resolved',
      ]);
    },
  );
});

describe('the steps of a job that a person retries', () => {
  test.each([
    [null, [], ['a done', 'b done', 'charge begun', 'parts done']],
    [null, ['caught'], ['a done', 'caught failed', 'b done', 'charge begun', 'parts done']],
    [
      null,
      ['caught', 'charge'],
      ['a done', 'caught failed', 'b done', 'charge failed', 'parts done'],
    ],
    ['b', [], ['a done', 'charge begun']],
    ['b', ['caught', 'charge'], ['a done', 'caught failed', 'charge begun']],
  ])(
    'a retry from the step %s keeps the errors of %j, and each step that may have happened',
    async (from, names, left) => {
      const job = await scene.start();
      await scene.save(job, 'a');
      await scene.save(job, 'caught', 'failed');
      await scene.save(job, 'b');
      await scene.save(job, 'charge', 'begun');
      await scene.save(job, 'charge', 'failed');
      await scene.spawn(job, [{}]);
      await callRow(db.sql, 'keep_errors', { ...job, names });
      await callRow(db.sql, 'fail', { ...job, error: {}, class: 'permanent' });
      await expect(scene.retry(job, 'typo')).rejects.toThrow(/from_step: the job has no step/);
      await scene.retry(job, from);
      expect(await scene.steps(job)).toEqual(left);
      expect(
        await scene.value('select state from leasehold.children where parent_id = $1', job.job_id),
      ).toBe(from === null ? 'open' : 'detached');
    },
  );

  test('a person can send a job back from a step, but cannot record one', async () => {
    await scene.configure({ on_exhausted: 'escalate' });
    const job = await scene.start();
    for (const name of 'abc') await scene.save(job, name);
    await scene.kill(job);
    const lease = await scene.claimAsPerson();
    expect((await scene.save(lease, 'd')).outcome).toBe('lease_lost');
    await callRow(db.sql, 'send_back', { ...lease, note: 'Again.', from_step: 'b' });
    expect(await scene.steps(job)).toEqual(['a done']);
  });
});
