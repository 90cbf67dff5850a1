/** Webhooks to customers' endpoints, with a real receiver. `endpoint-health.test.ts` has their alerts. */
import { Webhook } from 'standardwebhooks';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { checkUrl, httpRequest } from '../../../functions/package/http-request.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { nodeOutbound } from '../../../functions/platforms/node/outbound.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { maskSecrets } from '../../../shared/lib/mask-secrets.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createWebhookApp, KEY } from './support/webhook-app.ts';

const db = await useDatabase({ clock: 'shared' });
const DAY_MS = 86_400_000;

test('each attempt reads the endpoint anew, and keeps its webhook-id', async () => {
  const { jobs, deliver, register, requests } = await createWebhookApp(db);
  register('a', '/500');
  const [job] = await jobs.enqueue([1, 2].map((body) => deliver.job({ endpoint: 'a', body })));
  await jobs.runDue();
  const secret = signingKey();
  register('a', '/200', { secrets: [secret, null], headers: { 'x-shop': 'tea' } });
  expect(await jobs.runRetries({ where: { tag: 'endpoint:a' } })).toMatchObject({ count: 2 });
  expect(await jobs.runDue()).toMatchObject({ succeeded: 2 });

  const [first, second] = requests.filter(({ body }) => body === '1');
  expect(new Webhook(KEY).verify(first.body, first.headers)).toBe(1);
  expect(new Webhook(secret).verify(second.body, second.headers)).toBe(1);
  expect(second.headers).toMatchObject({
    'webhook-id': first.headers['webhook-id'],
    'x-shop': 'tea',
  });
  expect(new Set(requests.map(({ headers }) => headers['webhook-id'])).size).toBe(2);
  expect(await jobs.get(job)).toMatchObject({ type: 'webhook.deliver', result: { status: 200 } });
});

test.for([
  [204, 'succeeded'],
  [302, 'retrying'],
  [400, 'retrying'],
  [401, 'retrying'],
  [404, 'retrying'],
  [410, 'dead'],
  [429, 'retrying'],
  [503, 'retrying'],
] as const)('after the status %i, the job is %s', async ([status, state]) => {
  const { jobs, send, register, deaths } = await createWebhookApp(db);
  const [job] = await send(register('a', `/${status}`));
  expect(await jobs.get(job)).toMatchObject({ state });
  expect(deaths).toMatchObject(state === 'dead' ? [{ status, endpoint: 'a' }] : []);
});

test(
  'a failing delivery is retried for about three days, and onDead gets the last status',
  { tags: 'slow' },
  async () => {
    const { send, register, deaths, runUntil, requests } = await createWebhookApp(db);
    await send(register('a', '/401'));
    await runUntil(2.8 * DAY_MS);
    expect(deaths).toEqual([]);
    await runUntil(0.5 * DAY_MS);
    expect(deaths).toMatchObject([{ status: 401, code: 'http_401' }]);
    expect(requests).toHaveLength(20);
  },
);

test('a new endpoint that the lookup still lacks gets its webhook', async () => {
  const { jobs, send, register, runUntil } = await createWebhookApp(db);
  const [job] = await send('a');
  register('a', '/200');
  await runUntil(20_000);
  expect(await jobs.get(job)).toMatchObject({ state: 'succeeded' });
});

test('without its endpoint, a job dies after five minutes, and can be retried later', async () => {
  const { jobs, send, register } = await createWebhookApp(db);
  const [job] = await send('a');
  await advanceClock(db.pool, '301 s');
  await jobs.runDue();
  expect(await jobs.get(job)).toMatchObject({ state: 'dead', error: { code: 'no_endpoint' } });
  register('a', '/200');
  await jobs.retry(job);
  expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
});

test('a payload cannot name a URL', async () => {
  const { jobs, deliver } = await createWebhookApp(db);
  const payload = { endpoint: 'a', url: 'https://hooks.example.com/' };
  await expect(jobs.enqueue(deliver, payload)).rejects.toThrow('payload.url: is not a known field');
});

test('no secret of an endpoint reaches the database or the log', async () => {
  const { jobs, send, register, log, errors } = await createWebhookApp(db);
  const secrets = [
    KEY.slice('whsec_'.length),
    'token/one+1',
    'query-token',
    'line\nbreak',
    'no-key',
  ];
  const headers = { authorization: 'Bearer token/one+1' };
  const [echoed] = await send(
    register('ok', '/200?token=query-token', { headers }),
    register('refusing', '/401/path-token?token=query-token', { headers }),
    register('wrong header', '/200', { headers: { authorization: 'line\nbreak' } }),
    register('wrong key', '/200', { secrets: ['no-key'] }),
  );
  expect((await jobs.get(echoed))?.result?.body).toContain('"authorization":"***"');
  expect(errors.map(String).toSorted()).toEqual([
    expect.stringContaining('endpoint().headers must'),
    expect.stringContaining('endpoint().secrets must'),
  ]);
  const stored = await db.select(
    `select e::text from leasehold.job_events e union all select j::text from leasehold.jobs j
     union all select s::text from leasehold.job_state s`,
  );
  const all = JSON.stringify([stored, log.lines, errors.map(String)]);
  expect(
    [...secrets, 'path-token'].filter((secret) => all.includes(secret) || all.includes('break')),
  ).toEqual([]);
});

test.for([
  ['as it is', 'got ab/cd+efgh.', 'got ***.'],
  ['in JSON', String.raw`"ab\/cd\u002Befgh"`, '"***"'],
  ['in a URL', '?t=ab%2Fcd%2befgh', '?t=***'],
  ['in HTML', '<p>ab&#x2F;cd&#43;efgh</p>', '<p>***</p>'],
  ['in JSON within JSON', String.raw`"ab\\\/cd\\u002Befgh"`, '"***"'],
  ['in a URL within a URL', '?t=ab%252Fcd%252befgh', '?t=***'],
  ['in HTML that was escaped twice', 'ab&amp;#x2F;cd&amp;#43;efgh', '***'],
  ['after the receiver has decoded it', 'at pâté-token', 'at ***'],
  ['where the text is cut off', 'got ab/cd+', 'got ***'],
  ['as a word, if it is short', 'v2 of dev2', '*** of dev2'],
  ['and other text stays', String.raw`a\/b %41`, String.raw`a\/b %41`],
])('a secret is masked %s', ([, text, masked]) => {
  expect(maskSecrets(text, ['ab/cd+efgh', 'p%C3%A2t%C3%A9-token', 'v2', ''])).toBe(masked);
});

describe('private addresses', () => {
  const options = { allowedHosts: 'public' } as const;

  test.for([
    ['https://hooks.example.com/in', 'allowed'],
    ['http://hooks.example.com/in', 'must be https'],
    ['https://10.0.0.5/', 'private or reserved'],
    ['https://0x7f.1/', 'private or reserved'],
    ['https://db.internal/', 'public host name'],
    ['hooks.example.com', 'must be a URL'],
    ['https://hooks.example,com/', 'valid host name'],
    ['https://hooks..example.com/', 'valid host name'],
    ['https://my_shop.bücher.example.com.', 'allowed'],
    ['https://[2a01:4f8::2]:8080/?job=a', 'allowed'],
    ['https://[64:ff9b::93.184.215.14]/', 'allowed'],
    ['https://[64:ff9b::10.0.0.1]/', 'private or reserved'],
    ['https://[64:ff9b::1]/', 'private or reserved'],
  ])('checkUrl judges %s', ([url, problem]) => {
    const check = checkUrl(url, options);
    expect(check.ok ? 'allowed' : check.message).toContain(problem);
  });

  test('a delivery reaches none, by its address or by a name', async () => {
    const { jobs, send, register, requests } = await createWebhookApp(db, { options });
    vi.spyOn(nodeOutbound, 'lookup').mockResolvedValue(['127.0.0.1']);
    const fetch = vi.spyOn(nodeOutbound, 'fetch').mockRejectedValue(new Error('Not allowed.'));
    await send(register('a', '/200'), register('b', '', { url: 'https://hooks.example.com/' }));
    const dead = { state: 'dead', error: { code: 'target_rejected' } };
    expect((await jobs.list({ type: 'webhook.deliver' })).jobs).toMatchObject([dead, dead]);
    expect([requests, fetch.mock.calls]).toEqual([[], []]);
  });
});

describe('slots', { tags: 'slow' }, () => {
  test("20 hanging endpoints hold two slots each, and none of the app's", async () => {
    const own = defineJob({ type: 'own', run: () => 'done' });
    const app = await createWebhookApp(db, { jobs: [own] });
    const { jobs, deliver, register, requests } = app;
    const hanging = Array.from({ length: 20 }, (_, at) => register(`hanging ${at}`, '/hangs'));
    await jobs.enqueue(
      [1, 2, 3].flatMap(() => hanging.map((endpoint) => deliver.job({ endpoint }))),
    );
    const running = await jobs.start({ concurrency: 1 });
    onTestFinished(() => running.stop({ timeout: '1 s' }));
    await expect.poll(() => requests).toHaveLength(40);

    const healthy = await jobs.enqueue(deliver, { endpoint: register('healthy', '/200') });
    expect(await jobs.result(healthy)).toMatchObject({ status: 200 });
    expect(await jobs.result(await jobs.enqueue(own))).toBe('done');
    expect(await jobs.count(deliver)).toMatchObject({ running: 40, queued: 20, succeeded: 1 });
  });

  test("an endpoint that doesn't respond in time is to blame, not the app", async () => {
    const app = await createWebhookApp(db, { definition: { timeout: '1 s' } });
    const [job] = await app.send(app.register('a', '/hangs'));
    expect(await app.jobs.get(job)).toMatchObject({ error: { code: 'http_timeout' } });
    expect(app.errors).toEqual([]);
  });

  test('with an orderingKey, an endpoint gets its events in order, and a dead one blocks none', async () => {
    const app = await createWebhookApp(db, {
      definition: { orderingKey: ({ endpoint }) => endpoint, tags: ['mine'] },
    });
    const { jobs, deliver, register, requests } = app;
    register('a', '/500');
    const [first] = await jobs.enqueue([1, 2].map((body) => deliver.job({ endpoint: 'a', body })));
    await jobs.runDue();
    register('a', '/410');
    await advanceClock(db.pool, '1 min');
    await jobs.runDue();
    expect(requests.map(({ body }) => body)).toEqual(['1', '1', '2']);
    expect(await jobs.get(first)).toMatchObject({ tags: ['endpoint:a', 'mine'] });
  });
});

describe('settings', () => {
  const deliver = httpRequest({ allowedHosts: 'public', endpoint: () => undefined });
  const readSettings = async (more: object) => {
    const jobs = leasehold({ jobs: [deliver], database: db.pool, ...more });
    await jobs.runDue();
    return (await jobs.queues.get(deliver))?.settings;
  };

  test("the app's defaults shorten no retries", async () => {
    const defaults = {
      maxAttempts: 3,
      retryFor: '1 hour',
      backoff: '1 s',
      onExhausted: 'escalate',
    };
    expect(await readSettings({ defaults })).toMatchObject({
      maxAttempts: 20,
      retryFor: '604800 seconds',
      backoff: { initial: '15000 ms' },
      onExhausted: 'dead',
      deadRetention: '30 days',
      keyMode: 'fair',
      keyConcurrency: 2,
    });
  });

  test("the queue's own settings, and a default for deadRetention, apply", async () => {
    const queues = { 'webhook.deliver': { maxAttempts: 5, keyConcurrency: 8 } };
    expect(await readSettings({ queues, defaults: { deadRetention: '2 days' } })).toMatchObject({
      maxAttempts: 5,
      keyConcurrency: 8,
      deadRetention: '2 days',
    });
  });

  test('a wrong setup is refused with its cause', async () => {
    const other = defineJob({ type: 'other', queue: 'webhook.deliver', run: () => undefined });
    expect(() => leasehold({ jobs: [deliver, other] })).toThrow('give it its own queue');
    const withKeys = { allowedHosts: 'public', endpoint: () => undefined, secrets: [KEY] } as const;
    expect(() => httpRequest(withKeys)).toThrow('httpRequest.secrets is not a known option');
    const late = httpRequest(() => withKeys);
    await expect(runOnce(late, { url: 'https://hooks.example.com/' })).rejects.toThrow(
      'as an object, not a function',
    );
  });
});

test('runRetries ends only the backoffs that match', async () => {
  const { jobs, deliver, send, register } = await createWebhookApp(db);
  await send(register('a', '/500'), register('b', '/500'));
  await jobs.enqueue(deliver, { endpoint: 'a' }, { delay: '1 hour' });
  const where = { tag: 'endpoint:a' };
  expect(await jobs.runRetries({ where }, { dryRun: true })).toMatchObject({ count: 1 });
  expect(await jobs.count(deliver)).toMatchObject({ retrying: 2 });
  expect(await jobs.runRetries({ where })).toEqual({ count: 1, results: [] });
  expect(await jobs.count(deliver)).toMatchObject({ queued: 1, retrying: 1, scheduled: 1 });
  await expect(jobs.runRetries({ where: { state: 'dead' } })).rejects.toThrow('use retryMany');
  await expect(jobs.runRetries({ where: {} })).rejects.toThrow('The filter is empty');
});
