import { beforeEach, expect, test } from 'vitest';

import { Snooze } from '../../../../shared/jobs/errors.ts';
import { claimJob, makeDue } from '../../../support/sql/lease-core.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();
beforeEach(async () => {
  const body = { max_snoozes: 2, max_attempts: 2 };
  for (const queue of ['scripted', 'pulled']) {
    await scripted.app.call('PUT', `/v1/queues/${queue}`, { body });
  }
});

test('after max_snoozes, each further snooze of a handler spends an attempt', async () => {
  const { pool } = scripted.app.database;
  scripted.behaviours.set('waits', () => {
    throw new Snooze('60 s', 'The parcel is not here yet.');
  });
  const id = await scripted.enqueue('waits');
  const outcomes: unknown[] = [];
  for (const [state, snoozes] of [
    ['scheduled', 1],
    ['scheduled', 2],
    ['retrying', 2],
  ]) {
    outcomes.push((await scripted.work()).body['outcome']);
    expect(await scripted.job(id)).toMatchObject({ state, snoozes });
    await makeDue(pool, id);
  }
  outcomes.push((await scripted.work()).body['outcome']);
  expect(outcomes).toEqual(['snoozed', 'snoozed', 'retrying', 'dead']);
  expect(await scripted.job(id)).toMatchObject({
    state: 'dead',
    snoozes: null,
    dead: {
      reason: 'attempts_used_up',
      error: {
        code: 'snooze_rejected',
        message: expect.stringContaining('was snoozed 2 times') as string,
      },
    },
  });

  const body = { jobs: [id], reason: 'The parcel is here.' };
  await scripted.app.call('POST', '/v1/jobs/retry', { body });
  expect(await scripted.job(id)).toMatchObject({ state: 'queued', snoozes: 0 });
});

test('over HTTP, a snooze beyond the limit is refused, and the worker keeps its lease', async () => {
  const { pool, sql } = scripted.app.database;
  const { body: job } = await scripted.app.call('POST', '/v1/jobs', {
    body: { queue: 'pulled', type: 'wait', payload: null },
  });
  const id = String(job['id']);
  const report = async (verb: string, fields: object): Promise<unknown> => {
    const { fencing_token: fencingToken } = await claimJob(sql, 'pulled', 'route-tests');
    const body = { fencing_token: fencingToken, ...fields };
    const answer = await scripted.app.call('POST', `/v1/leases/${id}/${verb}`, { body });
    // A repeat after a lost answer gets the same status.
    expect(await scripted.app.call('POST', `/v1/leases/${id}/${verb}`, { body })).toMatchObject({
      status: answer.status,
    });
    return { status: answer.status, ...answer.body };
  };
  for (let at = 0; at < 2; at += 1) {
    expect(await report('snooze', { delay_seconds: 60 })).toMatchObject({ outcome: 'scheduled' });
    await makeDue(pool, id);
  }
  expect(await report('snooze', { delay_seconds: 60 })).toMatchObject({
    status: 400,
    code: 'invalid_request',
    problems: [{ path: 'snoozes', message: expect.stringContaining('fail it') as string }],
  });
  expect(await scripted.job(id)).toMatchObject({ state: 'running', attempt: 1, snoozes: 2 });
});
