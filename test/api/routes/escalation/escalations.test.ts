import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { PermanentError } from '../../../../shared/jobs/errors.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';
import { useApp } from '../../../support/app.ts';
import type { Answer, CallOptions } from '../../../support/app.ts';
import { addJob, claimJob, claimJobs, readJob, report } from '../../support/pull.ts';

const notes: (string | null)[] = [];
const needsNote = defineJob({
  queue: 'handled',
  type: 'task',
  schema: z.unknown(),
  run: (_job, { note }) => {
    notes.push(note);
    if (note === null) throw new PermanentError('Nobody told me how.', { code: 'no_address' });
  },
});

const app = await useApp({ jobs: [needsNote] });

const FAILED = { error: { code: 'no_answer', message: 'The shop did not answer.' } };

const configureQueue = (queue: string, settings: object = {}): Promise<Answer> =>
  app.call('PUT', `/v1/queues/${queue}`, {
    body: { on_exhausted: 'escalate', backoff_initial_ms: 0, ...settings },
  });

interface Lease {
  readonly id: string;
  readonly fencing_token: string;
}

const claimAsPerson = (wanted: object, options: CallOptions): Promise<Answer> =>
  app.call('POST', '/v1/claims', { body: { as_person: true, ...wanted }, ...options });

async function claimLease(wanted: object, options: CallOptions = {}): Promise<Lease | null> {
  const answer = await claimAsPerson(wanted, { actor: 'maria', ...options });
  expect(answer.status).toBe(200);
  return (answer.body['jobs'] as Lease[])[0] ?? null;
}

async function holdJob(id: string, actor = 'maria'): Promise<Lease> {
  const job = await claimLease({ job_id: id }, { actor });
  if (job === null) throw new Error('the job was not free');
  return job;
}

const settle = (job: Lease, verb: string, body: object = {}, actor = 'maria'): Promise<Answer> =>
  app.call('POST', `/v1/leases/${job.id}/${verb}`, {
    body: { fencing_token: job.fencing_token, ...body },
    actor,
  });

/** Adds a job that fails permanently and then needs a person. Returns its id. */
async function addEscalatedJob(queue: string, fields = {}): Promise<string> {
  await configureQueue(queue);
  const id = await addJob(app, queue, fields);
  const job = await claimJob(app, queue);
  const { body } = await report(app, job, 'fail', { ...FAILED, class: 'permanent' });
  expect(body).toMatchObject({ outcome: 'escalated' });
  return id;
}

describe('S2.4 after the third failure a job needs a person', () => {
  test('no worker gets it a fourth time, and a person takes and completes it', async () => {
    await configureQueue('thrice');
    const id = await addJob(app, 'thrice');
    for (const outcome of ['retrying', 'retrying', 'escalated']) {
      const job = await claimJob(app, 'thrice', {}, { actor: 'agent-7' });
      const answer = await report(
        app,
        job,
        'fail',
        { ...FAILED, class: 'transient' },
        { actor: 'agent-7' },
      );
      expect(answer.body['outcome']).toBe(outcome);
    }
    expect(await claimJobs(app, 'thrice')).toEqual([]);
    const { body } = await app.call('GET', '/v1/escalations?queue=thrice');
    expect(body).toMatchObject({
      jobs: [{ id, state: 'escalated', dead: null, escalated: { reason: 'failures_used_up' } }],
      next_cursor: null,
    });
    expect((await app.call('GET', '/v1/jobs?queue=thrice&state=escalated')).body).toMatchObject({
      jobs: [{ id }],
    });

    const job = await holdJob(id);
    expect(job).toMatchObject({ id, payload: { n: 1 }, attempt: 4 });
    const done = await settle(job, 'complete', { result: { paid: true } });
    expect(done).toMatchObject({ status: 200, body: { outcome: 'succeeded' } });
    expect(await readJob(app, id)).toMatchObject({
      state: 'succeeded',
      finished_by: 'maria',
      result: { paid: true },
    });
  });

  test('sent back with a note: a poke wakes the handler, and its next attempt reads the note', async () => {
    await configureQueue('handled');
    const id = await addJob(app, 'handled');
    const first = await app.call('POST', '/v1/work', { body: { queue: 'handled' } });
    expect(first.body).toMatchObject({ outcome: 'escalated', job_id: id });
    app.launched.length = 0;
    const sent = await settle(await holdJob(id), 'send-back', { note: 'Use the invoice address.' });
    expect(sent).toMatchObject({ status: 200, body: { outcome: 'queued' } });
    await app.backgroundDone();
    expect(app.launched).toMatchObject([{ queue: 'handled' }]);
    const second = await app.call('POST', '/v1/work', { body: { queue: 'handled' } });
    expect(second.body).toMatchObject({ outcome: 'succeeded', job_id: id, attempt: 1 });
    expect(notes).toEqual([null, 'Use the invoice address.']);
    expect(await readJob(app, id)).toMatchObject({ state: 'succeeded' });
  });

  test('a pull worker gets the note with the job', { tags: 'slow' }, async () => {
    const id = await addEscalatedJob('pulled');
    await settle(await holdJob(id), 'send-back', { note: 'Ask the bank first.' });
    expect(await claimJob(app, 'pulled')).toMatchObject({
      id,
      note: 'Ask the bank first.',
      manual_retries: 1,
    });
    expect((await readJob(app, id))['note']).toBe('Ask the bank first.');
  });

  test('released: the next person can take it, and the first cannot decide any more', async () => {
    const id = await addEscalatedJob('let-go');
    const job = await holdJob(id);
    expect((await settle(job, 'release')).body).toEqual({ outcome: 'escalated' });
    const next = await holdJob(id, 'tom');
    expect(await settle(job, 'complete')).toMatchObject({
      status: 409,
      body: { code: 'lease_lost' },
    });
    expect((await settle(next, 'complete', {}, 'tom')).status).toBe(200);
  });

  test('a call that waits for the end of the job returns when it needs a person', async () => {
    const id = await addEscalatedJob('polled');
    expect((await app.call('GET', `/v1/jobs/${id}?wait=20`)).body['state']).toBe('escalated');
  });

  test('the job can get an owner and a note, like a dead job', async () => {
    const id = await addEscalatedJob('noted');
    const path = `/v1/dead-jobs/${id}`;
    const noted = await app.call('PATCH', path, { body: { owner: 'tom', note: 'asked' } });
    expect(noted).toMatchObject({
      status: 200,
      body: { state: 'escalated', escalated: { owner: 'tom', note: 'asked' } },
    });
    expect((await app.call('POST', '/v1/jobs/cancel', { body: { job: id } })).body['outcome']).toBe(
      'cancelled',
    );
  });
});

describe('a worker asks a person', () => {
  test('S2.4 and the person reads the question', async () => {
    const id = await addJob(app, 'asking');
    const job = await claimJob(app, 'asking');
    const question = 'Which of the two addresses counts?';
    expect(await report(app, job, 'escalate', { question })).toMatchObject({
      status: 200,
      body: { outcome: 'escalated', more_due: false },
    });
    expect((await readJob(app, id))['escalated']).toMatchObject({
      reason: 'asked_for_human',
      error: { message: question },
    });
    const late = await report(app, job, 'heartbeat', { step: 1 });
    expect(late).toMatchObject({ status: 409, body: { code: 'lease_lost' } });
  });
});

describe('S2.8 the token says who a person is', () => {
  test('S2.4 only the scope human can take these jobs', async () => {
    const id = await addEscalatedJob('scoped');
    const others = { scope: 'enqueue work operate read' };
    const claim = await claimAsPerson({ job_id: id }, others);
    expect(claim).toMatchObject({ status: 403, body: { code: 'forbidden' } });
    expect(await claimLease({ queues: ['scoped'] }, { scope: 'human' })).toMatchObject({ id });
  });

  test('only the person who took a job can decide about it', async () => {
    const id = await addEscalatedJob('mine');
    const job = await holdJob(id);
    for (const [verb, body] of [
      ['complete', {}],
      ['send-back', { note: 'n' }],
      ['release', {}],
    ] as const) {
      const answer = await settle(job, verb, body, 'eve');
      expect(answer).toMatchObject({ status: 409, body: { code: 'lease_lost' } });
    }
    expect((await settle(job, 'complete', { owner: 'eve' })).status).toBe(400);
  });

  test('a token for certain queues shows and takes only jobs of those queues', async () => {
    const hidden = await addEscalatedJob('hidden');
    const seen = await addEscalatedJob('seen');
    const some = { queues: ['seen', 'handled'] };
    const { body } = await app.call('GET', '/v1/escalations', some);
    expect((body['jobs'] as { id: string }[]).map(({ id }) => id)).toEqual([seen]);
    expect((await app.call('GET', '/v1/escalations?queue=hidden', some)).status).toBe(403);
    const claim = async (wanted: object): Promise<Answer> => await claimAsPerson(wanted, some);
    expect((await claim({ job_id: hidden })).status).toBe(404);
    expect((await claim({ queues: ['hidden'] })).status).toBe(403);
    expect((await claim({})).body['jobs']).toMatchObject([{ id: seen }]);
    expect((await claim({})).body['jobs']).toEqual([]);
    const token = await holdJob(hidden);
    const foreign = await app.call('POST', `/v1/leases/${hidden}/complete`, {
      body: { fencing_token: token.fencing_token },
      actor: 'maria',
      ...some,
    });
    expect(foreign.status).toBe(404);
  });
});

describe('taking a job as a person', () => {
  test('a repeated claim returns the same lease, and each answer has a claim id', async () => {
    const id = await addEscalatedJob('repeated');
    const claim_id = webIds.uuidv7();
    const first = await claimLease({ queues: ['repeated'], claim_id });
    expect(await claimLease({ queues: ['repeated'], claim_id })).toMatchObject({
      ...first,
      run_remaining_ms: expect.any(Number) as number,
      lease_remaining_ms: expect.any(Number) as number,
    });
    const { body } = await claimAsPerson({ job_id: id }, { actor: 'tom' });
    expect(body).toEqual({ claim_id: expect.any(String) as string, jobs: [] });
    const stolen = await claimAsPerson({ claim_id, queues: ['repeated'] }, { actor: 'tom' });
    expect(stolen.body['jobs']).toEqual([]);
  });

  test.each([
    ['claims', { lease_seconds: 0 }, 'lease_seconds'],
    ['claims', { lease_seconds: 86_401 }, 'lease_seconds'],
    ['send-back', {}, 'note'],
    ['send-back', { note: '' }, 'note'],
    ['claims', { as_person: false, queues: ['q'], lease_seconds: 3601 }, 'lease_seconds'],
  ])('%s names the invalid field: %#', async (verb, fields, path) => {
    const body =
      verb === 'claims' ? { as_person: true, ...fields } : { fencing_token: '1', ...fields };
    const at = verb === 'claims' ? verb : `leases/${webIds.uuidv7()}/${verb}`;
    const answer = await app.call('POST', `/v1/${at}`, { body });
    expect(answer).toMatchObject({ status: 400, body: { problems: [{ path }] } });
  });

  test('accepts the longest lease and the longest note', async () => {
    const id = await addEscalatedJob('edges');
    const job = await claimLease({ job_id: id, lease_seconds: 86_400 });
    if (job === null) throw new Error('the job was not free');
    expect((await settle(job, 'send-back', { note: 'x'.repeat(4000) })).status).toBe(200);
    expect((await claimJob(app, 'edges'))['note']).toHaveLength(4000);
  });

  test('refuses to send back a job whose dedup key is in use, and keeps the lease', async () => {
    const id = await addEscalatedJob('dedup', { dedup_key: 'order-7' });
    const clash = await addJob(app, 'dedup', { dedup_key: 'order-7' });
    const job = await holdJob(id);
    expect(await settle(job, 'send-back', { note: 'n' })).toMatchObject({
      status: 409,
      body: { code: 'dedup_key_taken', clash },
    });
    expect((await settle(job, 'complete')).status).toBe(200);
  });
});
