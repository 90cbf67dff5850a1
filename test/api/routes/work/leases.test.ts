import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';
import { makeDue } from '../../../support/sql/lease-core.ts';
import { readClock } from '../../../support/clock.ts';
import { useApp } from '../../../support/app.ts';
import {
  addJob,
  claimJob,
  claimJobs,
  readJob,
  report,
  withoutHandlers,
} from '../../support/pull.ts';

const handler = defineJob({
  queue: 'handled',
  type: 'task',
  schema: z.unknown(),
  run: () => undefined,
});
const app = await useApp({ jobs: [handler] });

const ERROR = { code: 'timeout', message: 'No answer.', port: 443 };

describe('reporting about a leased job over HTTP', () => {
  test('heartbeat: a higher step renews the lease', async () => {
    await addJob(app, 'beat');
    const job = await claimJob(app, 'beat', { lease_seconds: 20 });
    const beat = await report(app, job, 'heartbeat', {
      step: 1,
      progress: '1 of 3',
      lease_seconds: 120,
    });
    expect(beat).toMatchObject({ status: 200, body: { outcome: 'held', cancel_requested: false } });
    expect(beat.body['lease_remaining_ms']).toBeGreaterThan(100_000);
    expect(await readJob(app, job.id)).toMatchObject({ lease: { progress: '1 of 3' } });
  });

  test('complete: stores the result', async () => {
    await addJob(app, 'done');
    const job = await claimJob(app, 'done');
    const end = await report(app, job, 'complete', { result: { sent: [1, 'é'] } });
    expect(end).toMatchObject({ status: 200, body: { outcome: 'succeeded' } });
    expect(await readJob(app, job.id)).toMatchObject({
      state: 'succeeded',
      result: { sent: [1, 'é'] },
      finished_by: 'route-tests',
    });
    // A repeat after a lost answer returns the same outcome.
    expect((await report(app, job, 'complete', {})).body).toMatchObject({ outcome: 'succeeded' });
  });

  test('S1.16 complete: wakes the dispatcher for the next job with the same ordering key', async () => {
    const completeTwice = async (
      queue: string,
      ordering_key: string,
      next = {},
    ): Promise<[string[], number]> => {
      await addJob(app, queue, { ordering_key });
      await addJob(app, queue, { ordering_key, ...next });
      const job = await claimJob(withoutHandlers(app), queue);
      await app.backgroundDone();
      const [pokes, wakes] = [app.launched.length, app.wakes.length];
      // A repeat after a lost answer wakes it again, because the first wake-up may be lost too.
      for (let time = 0; time < 2; time += 1) {
        expect((await report(app, job, 'complete')).status).toBe(200);
        await app.backgroundDone();
      }
      return [app.launched.slice(pokes).map(({ task }) => task), app.wakes.length - wakes];
    };
    expect(await completeTwice('handled', 'now')).toEqual([[], 2]);
    expect(await claimJobs(withoutHandlers(app), 'handled')).toHaveLength(1);
    // The next job is due later, and only the database knows when.
    expect(await completeTwice('handled', 'later', { delay_seconds: 3600 })).toEqual([[], 2]);
    expect(await completeTwice('pulled', 'now')).toEqual([[], 0]);
  });

  test('complete: stores why a result could not be sent', async () => {
    await addJob(app, 'too-big');
    const job = await claimJob(app, 'too-big');
    await report(app, job, 'complete', { result_problem: 'It is 3 GiB.' });
    expect(await readJob(app, job.id)).toMatchObject({
      state: 'succeeded',
      result: null,
      result_problem: 'It is 3 GiB.',
    });
  });

  test('S1.8 fail: the class decides about a retry, and the whole error is stored', async () => {
    await addJob(app, 'fails');
    const first = await claimJob(app, 'fails');
    const retry = await report(app, first, 'fail', { error: ERROR, class: 'transient' });
    expect(retry).toMatchObject({ status: 200, body: { outcome: 'retrying' } });
    expect(Date.parse(String(retry.body['run_at']))).toBeGreaterThan(0);
    expect(await readJob(app, first.id)).toMatchObject({
      state: 'retrying',
      attempts: [{ outcome: 'failed', failure_class: 'transient', error: ERROR }],
    });
    await addJob(app, 'fails for good');
    const final = await claimJob(app, 'fails for good');
    expect(
      (await report(app, final, 'fail', { error: ERROR, class: 'permanent' })).body,
    ).toMatchObject({ outcome: 'dead' });
    expect(await readJob(app, final.id)).toMatchObject({
      state: 'dead',
      dead: { reason: 'permanent_failure', error: ERROR },
    });
  });

  test('every report accepts any text, and stores what it can', async () => {
    const odd = `\u0000a\ud800${'b'.repeat(20_000)}`;
    const text = expect.stringMatching(/^a\ufffdb+…$/) as string;
    const id = await addJob(app, 'odd texts', { max_errors: 10 });
    const beating = await claimJob(app, 'odd texts');
    expect(await report(app, beating, 'heartbeat', { step: 1, progress: odd })).toMatchObject({
      status: 200,
    });
    expect(await readJob(app, id)).toMatchObject({ lease: { progress: text } });
    await report(app, beating, 'release', { reason: odd });
    const reports = [
      ['snooze', { reason: odd, delay_seconds: 1 }],
      ['fail', { error: { code: odd, message: odd, output: { [odd]: [odd, 2 ** 60] } } }],
      ['fail', { error: odd }],
      ['fail', {}],
      ['escalate', { question: odd }],
    ] as const;
    for (const [verb, fields] of reports) {
      await makeDue(app.database.pool, id);
      const job = await claimJob(app, 'odd texts');
      expect(await report(app, job, verb, fields)).toMatchObject({ status: 200 });
    }
    expect(await readJob(app, id)).toMatchObject({
      attempts: [
        { outcome: 'released' },
        { outcome: 'snoozed' },
        { outcome: 'failed', error: { code: text, message: text } },
        { outcome: 'failed', error: { code: 'unknown', message: text } },
        { outcome: 'failed', error: { code: 'unknown' } },
        { outcome: 'escalated', error: { message: text } },
      ],
    });
  });

  test('S1.9 fail: retry_after_seconds delays the next attempt', async () => {
    await addJob(app, 'asked-to-wait');
    const job = await claimJob(app, 'asked-to-wait');
    const before = await readClock(app.database.pool);
    const { body } = await report(app, job, 'fail', {
      error: ERROR,
      class: 'transient',
      retry_after_seconds: 900,
    });
    expect(Date.parse(String(body['run_at']))).toBeGreaterThanOrEqual(before + 900_000);
  });

  test('release and snooze: the job returns now or later, without spending an attempt', async () => {
    await addJob(app, 'back');
    const first = await claimJob(app, 'back', {}, { actor: 'agent-1' });
    const back = await report(app, first, 'release', { reason: 'not mine' }, { actor: 'agent-1' });
    expect(back).toMatchObject({ status: 200, body: { outcome: 'queued' } });
    const second = await claimJob(app, 'back', {}, { actor: 'agent-2' });
    expect(second).toMatchObject({ id: first.id, attempt: 1, fencing_token: '2' });
    const later = await report(app, second, 'snooze', { delay_seconds: 60 }, { actor: 'agent-2' });
    expect(later.body).toMatchObject({ outcome: 'scheduled' });
    expect(await readJob(app, first.id)).toMatchObject({
      state: 'scheduled',
      waiting_for: 'snooze',
      attempt: 0,
      attempts: [{ outcome: 'released' }, { outcome: 'snoozed' }],
    });
    expect(await claimJobs(app, 'back')).toEqual([]);
  });

  test('heartbeat: says that the job was cancelled', async () => {
    await addJob(app, 'called-off');
    const job = await claimJob(app, 'called-off');
    const asked = await app.call('POST', '/v1/jobs/cancel', {
      body: { job: job.id, reason: 'ordered twice' },
    });
    expect(asked).toMatchObject({ status: 200, body: { outcome: 'cancel_requested' } });
    const beat = await report(app, job, 'heartbeat', { step: 1 });
    expect(beat.body).toMatchObject({ outcome: 'held', cancel_requested: true });
    expect((await report(app, job, 'complete', { result: 1 })).body).toMatchObject({
      outcome: 'cancelled',
    });
    expect(await readJob(app, job.id)).toMatchObject({
      state: 'cancelled',
      reason: 'ordered twice',
    });
  });
});

describe('S1.3 a lost lease has its own error code', () => {
  const CALLS = [
    ['heartbeat', { step: 2 }],
    ['complete', {}],
    ['fail', { error: ERROR }],
    ['release', {}],
    ['snooze', { delay_seconds: 5 }],
  ] as const;

  test.each(CALLS)(
    '%s with another owner, fencing token or job: 409 lease_lost',
    async (verb, fields) => {
      await addJob(app, 'mine');
      const job = await claimJob(app, 'mine');
      for (const call of [
        report(app, job, verb, fields, { actor: 'somebody-else' }),
        report(app, { ...job, fencing_token: '2' }, verb, fields),
        report(app, { ...job, id: webIds.uuidv7() }, verb, fields),
      ]) {
        expect(await call).toMatchObject({ status: 409, body: { code: 'lease_lost' } });
      }
      expect((await report(app, job, 'complete')).status).toBe(200);
    },
  );

  test('S2.8 the body cannot name another owner', async () => {
    await addJob(app, 'forged');
    const job = await claimJob(app, 'forged', {}, { actor: 'owner' });
    const forged = await report(app, job, 'complete', { owner: 'owner' }, { actor: 'thief' });
    expect(forged).toMatchObject({ status: 400, body: { problems: [{ path: 'owner' }] } });
  });
});
