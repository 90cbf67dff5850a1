import { expect, test } from 'vitest';

import type { Claim } from '../../../../shared/api/claims.ts';
import { useApp } from '../../../support/app.ts';
import type { CallOptions } from '../../../support/app.ts';
import { addJob, claimJob, claimJobs, readJob } from '../../support/pull.ts';
import { startJob } from '../../support/steps.ts';

const app = await useApp();

const post = (path: string, body: object, options?: CallOptions) =>
  app.call('POST', `/v1/${path}`, { body, ...options });

// Both have the same name, like a person and the agent that works with their sign-in.
const PERSON = { scope: 'human' };
const WORKER = { scope: 'enqueue work operate read' };

async function take(id: string) {
  const { jobs } = (await post('claims', { as_person: true, job_id: id }, PERSON)).body as Claim;
  return { fencing_token: jobs[0]?.fencing_token };
}

test('a worker neither gets nor answers a question, even with the fencing token of the person', async () => {
  const id = await (await startJob(app, 'asking')).ask();
  expect(await claimJobs(app, 'asking')).toEqual([]);
  expect((await post('claims', { as_person: true }, WORKER)).status).toBe(403);
  expect((await post('claims', { queues: ['asking'], job_id: id }, WORKER)).status).toBe(400);
  const lease = await take(id);
  const answer = { ...lease, result: 'yes' };
  const path = `leases/${id}/complete`;
  expect((await post(path, answer, WORKER)).status).toBe(409);
  expect(
    (await post('leases/complete', { reports: [{ id, ...answer }] }, WORKER)).body['jobs'],
  ).toEqual([{ id, outcome: 'lease_lost' }]);
  expect((await post(`leases/${id}/fail`, lease, WORKER)).status).toBe(409);
  expect((await post(`leases/${id}/send-back`, { ...lease, note: 'n' }, PERSON)).status).toBe(400);
  expect((await post(path, { ...lease, result: 'maybe' }, PERSON)).status).toBe(400);
  expect((await post(`leases/${id}/heartbeat`, { ...lease, step: 1 }, PERSON)).status).toBe(200);
  expect((await post(path, answer, PERSON)).body).toEqual({ outcome: 'succeeded' });
});

test('S2.8 a person cannot claim, report or cancel the jobs of workers', async () => {
  const id = await addJob(app, 'mixed');
  expect((await post('claims', { queues: ['mixed'] }, PERSON)).status).toBe(403);
  expect(await take(id)).toEqual({});
  const job = await claimJob(app, 'mixed');
  expect(await take(id)).toEqual({});
  for (const [verb, body] of Object.entries({
    complete: {},
    release: {},
    heartbeat: { step: 1 },
    'send-back': { note: 'n' },
  })) {
    expect(
      (await post(`leases/${id}/${verb}`, { fencing_token: job.fencing_token, ...body }, PERSON))
        .status,
    ).toBe(409);
  }
  expect((await post('jobs/cancel', { job: id }, PERSON)).status).toBe(403);
  expect(await readJob(app, id)).toMatchObject({ state: 'running', cancel_requested: null });
});

test('S2.8 a person cancels only the job that they have claimed, and may repeat that', async () => {
  const id = await (await startJob(app, 'cancelled')).ask();
  const cancel = async (body = {}, who = {}) =>
    (await post('jobs/cancel', { job: id, ...body }, { ...PERSON, ...who })).status;
  expect(await cancel()).toBe(403);
  await take(id);
  expect(await cancel({}, { actor: 'eve' })).toBe(403);
  expect([await cancel(), await cancel()]).toEqual([200, 200]);
});

test('S1.12 a person says whether an uncertain step has happened', async () => {
  const job = await startJob(app, 'uncertain');
  await job.begin('charge');
  const step = { name: 'charge', happened: true, result: { id: 'ch_1' } };
  const settle = async (body: object, who = PERSON) =>
    (await post(`jobs/${job.id}/resolve-step`, body, who)).body['code'];
  expect(await settle(step, WORKER)).toBe('job_running');
  await job.escalate();
  expect((await job.read()).steps).toMatchObject([{ state: 'uncertain' }]);
  expect(await settle(step)).toBe('forbidden');
  await take(job.id);
  expect(await settle({ ...step, name: 'other' })).toBe('not_found');
  expect([await settle(step), await settle(step)]).toEqual([undefined, undefined]);
  expect(await settle({ name: 'charge', happened: false })).toBe('step_known');
  expect((await job.read()).steps).toMatchObject([{ state: 'done', result_json: '{"id":"ch_1"}' }]);
});

test('metrics count the new events, and leave people out of the times of workers', async () => {
  const id = await (await startJob(app, 'measured')).ask();
  await post(`leases/${id}/complete`, { ...(await take(id)), result: 'yes' });
  const { rows } = await app.database.pool.query(
    `select leasehold.recent_transitions(now() - interval '1 hour', 1000) #> '{queues,measured}' as recent`,
  );
  expect(rows).toMatchObject([
    { recent: { transitions: { claimed: 2, suspended: 1 }, claim_ms: { count: 1 }, run_ms: null } },
  ]);
});
