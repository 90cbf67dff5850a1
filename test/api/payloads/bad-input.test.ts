/** Reports and texts for people are cleaned. Other bad input gets a message that names the field. */
import { beforeEach, describe, expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { addJob, claimJob, report } from '../support/pull.ts';
import { startJob } from '../support/steps.ts';
import { toPublishArgs } from '../../engine/outbox/support/outbox.ts';
import { callTool } from './support/call-tool.ts';
import { NO_GRACE } from '../../support/clock.ts';

const app = await useApp();
const { pool } = app.database;

const any = defineJob({ type: 'any', schema: unchecked<object>() });
const asking = defineJob({
  type: 'asking',
  run: async (_job, { askPerson }) => await askPerson('ok', `a\0b${'c'.repeat(5000)}`),
});
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  jobs = leasehold({ jobs: [any, asking], database: pool, logger: app.log, ...NO_GRACE });
});

const read = async (id: string) => (await app.call('GET', `/v1/jobs/${id}`)).body;

async function held(queue = 'reports') {
  await addJob(app, queue);
  const { id, fencing_token } = await claimJob(app, queue);
  return { id, fencing_token };
}

describe.each([
  ['is too deep', '['.repeat(61) + ']'.repeat(61), 'deeper than 60'],
  ['has U+0000', '{"a":"\\u0000","b":"\\u0000"}', 'U+0000'],
  ['has a number that would be rounded', '9007199254740993', 'rounded'],
])('a result that %s is left out, and the job is done', (_case, result, why) => {
  const done = {
    state: 'succeeded',
    result: null,
    result_problem: expect.stringContaining(why) as string,
  };

  test('over HTTP', async () => {
    const { id, fencing_token } = await held();
    const body = `{"fencing_token":"${fencing_token}","result":${result}}`;
    expect((await app.call('POST', `/v1/leases/${id}/complete`, { body })).status).toBe(200);
    expect(await read(id)).toMatchObject(done);
  });

  test('in a batch, whose other results are kept', async () => {
    const [good, bad] = [await held(), await held()];
    const reports = [
      { ...good, result: 1 },
      { ...bad, result: 'HERE' },
    ];
    const body = JSON.stringify({ reports }).replace('"HERE"', result);
    await app.call('POST', '/v1/leases/complete', { body });
    expect([await read(good.id), await read(bad.id)]).toMatchObject([{ result: 1 }, done]);
  });
});

test.each([[JSON.parse('['.repeat(61) + ']'.repeat(61))], ['\0']])(
  'an agent’s result is left out too (%#)',
  async (result) => {
    const { id, fencing_token } = await held();
    await callTool(app, 'complete', { job_id: id, fencing_token, result });
    expect(await read(id)).toMatchObject({ state: 'succeeded', result: null });
  },
);

test('the result that a person gives a step is input, so it is never dropped', async () => {
  const job = await startJob(app, 'uncertain');
  const body = { name: 'pay', happened: true, result: '\0' };
  const response = await app.call('POST', `/v1/jobs/${job.id}/resolve-step`, { body });
  expect(response.body).toMatchObject({ code: 'invalid_json', problems: [{ path: 'result' }] });
});

describe('a text for people is cleaned and shortened', () => {
  const ODD = `a\0b\u001b${'c'.repeat(5000)}`;

  test('the reason of a cancel', async () => {
    const { id } = await jobs.enqueue(any, {});
    expect((await jobs.cancel(id, { reason: 'a\0b' })).outcome).toBe('cancelled');
    expect(await read(id)).toMatchObject({ reason: 'ab' });
  });

  test('a question', async () => {
    await jobs.enqueue(asking);
    await jobs.runDue();
    const { body } = await app.call('GET', '/v1/escalations');
    expect(JSON.stringify(body)).toContain(`ab${'c'.repeat(3997)}…`);
  });

  test('a note, and the reason of a retry', async () => {
    const job = await held('dead');
    await report(app, job, 'fail', { class: 'permanent' });
    const noted = await app.call('PATCH', `/v1/dead-jobs/${job.id}`, { body: { note: ODD } });
    expect(noted.body).toMatchObject({ dead: { note: `ab\u001b${'c'.repeat(3996)}…` } });
    const body = { jobs: [job.id], reason: ODD };
    expect((await app.call('POST', '/v1/jobs/retry', { body })).body).toMatchObject({
      count: 1,
    });
  });
});

test('an id that is no UUID belongs to no job', async () => {
  expect(await jobs.get('abc')).toBeUndefined();
  expect((await jobs.cancel('abc')).outcome).toBe('not_found');
  expect((await jobs.sendSignal('abc', 'paid')).outcome).toBe('not_found');
});

const event = { aggregateType: 'order', aggregateId: '1', type: 'placed' };
const publish = (fields: object) =>
  jobs.transaction(pool, (tx) => jobs.publish(...toPublishArgs({ ...event, ...fields }, tx)));
const key = { queue: 'any', dedupKey: 'k' };

test.each<[string, () => Promise<unknown>]>([
  ['payload', () => publish({ payload: { text: '\\\ud800' } })],
  ['id', () => jobs.enqueue(any, {}, { id: 'abc' })],
  ['maxAttempts', () => jobs.enqueue(any, {}, { maxAttempts: 1.5 })],
  ['runAt', () => jobs.enqueue(any, {}, { runAt: new Date(Number.NaN) })],
  ['tags', () => jobs.enqueue(any, {}, { tags: ['\0'] })],
  ['dedup_key', () => jobs.transaction(pool, (tx) => jobs.enqueue(any, {}, { dedupKey: '', tx }))],
  ['name', () => jobs.sendSignal(key, '\0')],
  ['id', () => jobs.sendSignal(key, 'paid', null, { id: 'abc' })],
  ['aggregateId', () => publish({ aggregateId: '\0' })],
  ['occurredAt', () => publish({ occurredAt: 'soon' })],
])('a bad %s is invalid_request, and the message names it (%#)', async (field, call) => {
  await expect(call()).rejects.toMatchObject({
    code: 'invalid_request',
    message: expect.stringContaining(`${field}: `) as string,
  });
});

test('a text that only looks like an escape is stored', async () => {
  expect(await jobs.enqueue(any, { text: '\\u0000 😀' })).toMatchObject({ outcome: 'created' });
});

test('a job without the step does not stop the retry of the others', async () => {
  const [withStep, without] = [await startJob(app, 'bulk'), await startJob(app, 'bulk')];
  await withStep.save('pay', 1);
  await withStep.die();
  await without.die();
  const body = { jobs: [withStep.id, without.id], reason: 'fixed', from_step: 'pay' };
  expect((await app.call('POST', '/v1/jobs/retry', { body })).body).toMatchObject({
    count: 1,
    results: [{ outcome: 'retried' }, { outcome: 'no_such_step' }],
  });
});

test('in a transaction, a wrong version of an event has the same code as over HTTP', async () => {
  await expect(publish({ version: 7 })).rejects.toMatchObject({ code: 'version_conflict' });
});
