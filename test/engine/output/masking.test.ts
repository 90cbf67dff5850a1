/** A real signal URL in a job's data. test/api/access/marked-data.slow.test.ts tries every call and tool of MCP with one. */
import { beforeEach, expect, test } from 'vitest';

import { createSignalUrl, createWatchToken } from '../../../shared/output/tokens.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { readPage } from '../../../shared/output/reader.ts';
import { withCli } from '../../support/with-cli.ts';
import { signToken, useApp } from '../../support/app.ts';
import { addJob, claimJob, report } from '../../api/support/pull.ts';
import { waitForStableLog } from '../../support/stable-log.ts';

const cli = await withCli(await useApp());
const { app } = cli;
const deps = { ...app.deps(), config: { ...app.deps().config, url: cli.url } };
const waiting = deps.ids.uuidv7();
const link = await createSignalUrl(deps, { job: waiting, step: 'reply', signal: 'yes' });
const { token } = await createWatchToken(deps, waiting);
const getSecret = (text: string) => /[\da-f]{32}(?=\.)/.exec(text)?.[0] ?? '';
const secret = getSecret(link);
const masked = link.replace(secret, '*'.repeat(32));
const READ = { scope: 'read' };

let logStart: string;
let id: string;
let claimed: Awaited<ReturnType<typeof claimJob>>;
beforeEach(async () => {
  await addJob(app, 'waiting', { id: waiting });
  await waitForStableLog(app.database.sql);
  logStart = String((await app.call('GET', '/v1/events')).body['next_cursor']);
  id = await addJob(app, 'mail', { payload: { link, token } });
  claimed = await claimJob(app, 'mail', {}, { scope: 'work' });
  await addOutput(claimed, [{ seq: 1, kind: 'log', name: 'info', value: { message: link } }]);
  await report(app, claimed, 'fail', {
    error: { code: 'bounced', message: link },
    class: 'permanent',
  });
});

async function addOutput({ id, fencing_token }: typeof claimed, chunks: object[]): Promise<void> {
  const body = { fencing_token, chunks };
  expect((await app.call('POST', `/v1/leases/${id}/output`, { body })).status).toBe(200);
}

function isMasked(text: string): boolean {
  return /lh_signal_\w{8}\*/.test(text) && !text.includes(secret.slice(0, 10));
}

test('only the worker, and a caller who may signal every job, get a URL that works', async () => {
  const read = async (caller: object) =>
    (await app.call('GET', `/v1/jobs/${id}`, caller)).body['payload'];
  const hidden = { link: masked, token: token.replace(getSecret(token), '*'.repeat(32)) };
  expect(claimed['payload']).toEqual({ link, token });
  expect(await read({ scope: 'read signal' })).toEqual({ link, token });
  expect(await read({ scope: 'operate work human enqueue' })).toEqual(hidden);
  expect(await read({ scope: 'read signal', queues: ['mail'] })).toEqual(hidden);
  expect((await fetch(masked, { method: 'POST' })).status).toBe(404);
  expect(await (await fetch(link, { method: 'POST' })).json()).toEqual({ outcome: 'accepted' });
});

test.for([['get', '--payload'], ['get', '--json'], ['logs']])(
  'the command %s masks it',
  async (args) => {
    expect((await cli.run([...args, id], READ)).out).toSatisfy(isMasked);
  },
);

test('the live feed masks it', async () => {
  await waitForStableLog(app.database.sql);
  const headers = { authorization: `Bearer ${await signToken('read')}` };
  const { body } = await fetch(`${cli.url}/v1/events/stream?cursor=${logStart}`, { headers });
  let text = '';
  for await (const piece of body?.pipeThrough(new TextDecoderStream()) ?? [])
    if (/lh_signal.*\n\n/.test((text += piece))) break;
  expect(text).toSatisfy(isMasked);
});

test('a preview masks it, wherever it is cut', async () => {
  const jobs = Array.from({ length: 80 }, (_, at) => ({
    type: 'cut',
    payload: ' '.repeat(at) + link,
  }));
  await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
  const { body } = await app.call(
    'GET',
    '/v1/jobs?type=cut&include=payload_preview&limit=80',
    READ,
  );
  expect(JSON.stringify(body)).toSatisfy(isMasked);
  expect(JSON.stringify(body)).not.toMatch(/lh_signal_\w{9}/);
});

test('a search does not tell the next digit', async () => {
  const find = async (word: string) =>
    (await app.call('GET', `/v1/jobs?search=${word}`, READ)).body['jobs'];
  const start = /lh_signal_\w{9}/.exec(link)?.[0] ?? '';
  expect(await find(start.slice(0, -1))).toMatchObject([{ id }]);
  expect(await find(start)).toEqual([]);
  expect(await find(secret.slice(5, 20))).toEqual([]);
});

test('a stored response is not replayed to a caller who may not see it whole', async () => {
  await addJob(app, 'people', { payload: link });
  await report(app, await claimJob(app, 'people'), 'escalate', { question: 'Well?' });
  const request = { body: { as_person: true }, headers: { 'idempotency-key': 'one' } };
  const claim = async (scope: string) =>
    (await app.call('POST', '/v1/claims', { ...request, scope })).body;
  expect(await claim('human read signal')).toMatchObject({ jobs: [{ payload: link }] });
  expect(await claim('human')).toMatchObject({ code: 'idempotency_key_reused' });
});

test('a stream masks it from every cursor, also letter by letter between other streams', async () => {
  await addJob(app, 'stream');
  const job = await claimJob(app, 'stream');
  const chunks = link.split('').flatMap((value, at) => [
    { seq: 2 * at + 1, kind: 'stream', name: 'text', value },
    { seq: 2 * at + 2, kind: 'stream', name: 'other', value: '-' },
  ]);
  for (let at = 0; at < chunks.length; at += 100) await addOutput(job, chunks.slice(at, at + 100));
  await report(app, job, 'complete', { result: link });
  for (let at = 0; at < 100; at += 1) {
    const page = await readPage(
      { sql: app.database.sql, timer: webTimer },
      { job_id: job.id, resets: 0, after: 2 * at },
    );
    const texts = page?.chunks.filter(({ stream }) => stream === 'text');
    expect(texts?.map(({ value }) => value).join('')).toBe(masked.slice(at));
  }
  const { token } = await createWatchToken(deps, job.id);
  const headers = { authorization: `Bearer ${token}`, 'last-event-id': '0_160' };
  expect(await (await fetch(`${cli.url}/v1/watch`, { headers })).text()).toSatisfy(isMasked);
});

test('a masked copy is rejected, and a retry keeps the URL whole', async () => {
  const scope = 'operate enqueue';
  const send = (method: string, path: string, body: object) =>
    app.call(method, path, { scope, body });
  const rejected = (path: string) => ({
    status: 400,
    body: { problems: [{ path, message: expect.stringContaining('masked') as string }] },
  });
  const copy = { type: 'task', payload: { link: masked } };
  expect(await send('POST', '/v1/jobs', copy)).toMatchObject(rejected('payload'));
  expect(await send('POST', '/v1/jobs/batch', { jobs: [copy] })).toMatchObject(rejected('jobs'));
  expect(await send('PATCH', '/v1/schedules/any', copy)).toMatchObject(rejected('payload'));
  expect((await send('POST', '/v1/jobs/retry', { jobs: [id], reason: masked })).status).toBe(200);
  expect((await claimJob(app, 'mail', {}, { scope: 'work' }))['payload']).toEqual({ link, token });
});
