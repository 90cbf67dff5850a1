/** The options of the parts in `use`, and how long events are stored. */
import { inspect } from 'node:util';
import { HTTP } from 'cloudevents';
import { Webhook } from 'standardwebhooks';
import { describe, expect, test } from 'vitest';

import type { Extension } from '../../../functions/app/extension.ts';
import { eventBridge } from '../../../functions/package/aws-eventbridge.ts';
import { scheduler } from '../../../functions/package/aws-scheduler.ts';
import { sns } from '../../../functions/package/aws-sns.ts';
import { nats } from '../../../functions/package/nats.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { changeDataCapture, relay } from '../../../functions/package/relay.ts';
import { OPTIONS } from '../../../functions/service/options.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { publishedEvent } from '../../proofs/brokers/support/published-event.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

const KEY = `whsec_${Buffer.alloc(32, 1).toString('base64')}`;
const OLD_KEY = `whsec_${Buffer.alloc(32, 2).toString('base64')}`;
const TARGET = { url: 'https://x.example/', secrets: [KEY] };
const NATS = { url: 'wss://nats.example.com/' };
const WAKE = { group: 'shop', roleArn: 'arn:aws:iam::123456789012:role/wake' };
const PARTS = { relay, nats, sns, eventBridge, scheduler };

/** Publishes one event. Undefined: the part has no target with these variables. */
async function publish(part: Extension | undefined, env: Record<string, string> = {}) {
  const sent: { url: string; headers: Record<string, string>; body: string }[] = [];
  const fetch = async (request: Request): Promise<Response> => {
    const headers = Object.fromEntries(request.headers);
    sent.push({ url: request.url, headers, body: await request.text() });
    return new Response(null, { status: 204 });
  };
  const publisher = part?.createPublisher?.(env, { ...NODE_PORTS, outbound: { fetch } });
  const result = await publisher?.publish(publishedEvent(), new AbortController());
  return result && { ...result, sent };
}

function getError(run: () => unknown): LeaseholdError {
  try {
    run();
  } catch (error) {
    if (error instanceof LeaseholdError && error.code === 'config_invalid') return error;
    throw error;
  }
  throw new Error('was accepted');
}

describe('the target for events', () => {
  test('gets them in the chosen format and with the chosen source, signed with each key', async () => {
    const url = 'http://127.0.0.1:8080/in?tenant=1';
    const secrets = [KEY, OLD_KEY];
    const part = relay({ url, secrets, format: 'binary', source: '/shop', allowHttp: true });
    const [request] = (await publish(part))?.sent ?? [];
    expect(request).toMatchObject({ url, headers: { 'ce-source': '/shop' } });
    for (const key of secrets) new Webhook(key).verify(request?.body ?? '', request?.headers ?? {});
  });

  test('gets a structured event from /leasehold by default', async () => {
    const { headers = {}, body = '' } = (await publish(relay(TARGET)))?.sent[0] ?? {};
    expect(headers).not.toHaveProperty('ce-source');
    expect(HTTP.toEvent({ headers, body })).toMatchObject({ source: '/leasehold' });
  });

  test('may come from the variables: then it is checked on first use, and may be none', async () => {
    const part = relay((env) =>
      env['URL'] ? { url: env['URL'], secrets: [env['KEY']] } : undefined,
    );
    expect(await publish(part)).toBeUndefined();
    await expect(publish(part, { URL: TARGET.url })).rejects.toThrow('relay.secrets must be');
    expect(await publish(part, { URL: TARGET.url, KEY })).toMatchObject({
      sent: [{ url: TARGET.url }],
    });
  });

  test('of the service is in EVENTS_URL, with one or two keys in EVENTS_SECRETS', async () => {
    const part = OPTIONS.use.find((one) => one.createPublisher);
    expect(await publish(part)).toBeUndefined();
    const env = { EVENTS_URL: TARGET.url, EVENTS_SECRETS: `${KEY} ${OLD_KEY}` };
    const [request] = (await publish(part, env))?.sent ?? [];
    expect(request?.url).toBe(TARGET.url);
    new Webhook(OLD_KEY).verify(request?.body ?? '', request?.headers ?? {});
    const unsafe = { ...env, EVENTS_URL: 'http://x.example/' };
    await expect(publish(part, unsafe)).rejects.toThrow('relay.url must be https://');
    await expect(publish(part, { ...env, WEBHOOK_SECRETS: OLD_KEY })).rejects.toThrow(
      'EVENTS_SECRETS must share no key with WEBHOOK_SECRETS',
    );
  });

  test('S4.10 needs the name of a slot with change data capture', () => {
    for (const options of [{}, { slot: 'My Slot' }]) {
      const { problems } = getError(() => changeDataCapture(options as never));
      expect(problems.map(({ path }) => path)).toEqual(['changeDataCapture.slot']);
    }
  });

  test.each([
    ['relay and nats', [relay(TARGET), nats(NATS)]],
    ['relay twice', [relay(TARGET), relay(() => TARGET)]],
    ['sns and eventBridge', [sns(() => undefined), eventBridge({ bus: 'orders' })]],
    ['nats and change data capture', [nats(NATS), changeDataCapture({ slot: 'outbox' })]],
  ])('is only one, not %s', (_name, use) => {
    const { message } = getError(() => leasehold({ jobs: [], use }));
    expect(message).toContain('use has more than one target for events: keep only one');
    expect(() => leasehold({ jobs: [], use: use.slice(1) })).not.toThrow();
  });
});

test('eventBridge takes only a Classic bus', () => {
  const arn = 'arn:aws:events:eu-west-1:123456789012';
  expect(() => eventBridge({ bus: `${arn}:event-bus/orders` })).not.toThrow();
  expect(() => eventBridge({ bus: `${arn}:event-busv2/orders/a1` })).toThrow('Classic');
});

test.each<[string, unknown]>([
  ['relay', undefined],
  ['relay.url', { ...TARGET, url: undefined }],
  ['relay.url', { ...TARGET, url: 'ftp://x', allowHttp: true }],
  ['relay.url', { ...TARGET, url: 'https://u:hush@x.example' }],
  ['relay.url', { ...TARGET, url: 'http://x.example/hush' }],
  ['relay.allowHttp', { ...TARGET, allowHttp: 'false' }],
  ['relay.secrets', { ...TARGET, secrets: [] }],
  ['relay.secrets', { ...TARGET, secrets: KEY }],
  ['relay.secrets', { ...TARGET, secrets: [KEY, 'whsec_hush'] }],
  ['relay.secrets', { ...TARGET, secrets: [KEY, KEY, KEY] }],
  ['relay.secret', { ...TARGET, secret: 'hush' }],
  ['relay.format', { ...TARGET, format: 'batch' }],
  ['relay.source', { ...TARGET, source: 'with space' }],
  ['nats.url', { url: 'nats://nats.example.com', allowHttp: true }],
  ['nats.url', { url: 'ws://nats.example.com' }],
  ['nats.url', { url: 'wss://user:hush@nats.example.com' }],
  ['nats.prefix', { ...NATS, prefix: 'a..b' }],
  ['nats.prefix', { ...NATS, prefix: 'a.>' }],
  ['nats.credentials', { ...NATS, credentials: 'hush' }],
  ['nats.credentials', { ...NATS, token: 'hush', credentials: '-----BEGIN NATS USER JWT-----' }],
  ['sns.topic', { topic: 'orders' }],
  ['eventBridge.bus', { bus: 'a bus' }],
  ['scheduler.group', { ...WAKE, group: 'a/b' }],
  ['scheduler.group', { ...WAKE, group: '' }],
  ['scheduler.roleArn', { ...WAKE, roleArn: 'role' }],
  ['scheduler.roleArn', { group: 'shop' }],
  ['scheduler.deadLetterArn', { ...WAKE, deadLetterArn: 'queue' }],
])('a wrong %s is rejected at once, by name and without a secret (%#)', (path, options) => {
  const create = PARTS[path.split('.')[0] as keyof typeof PARTS];
  const error = getError(() => create(options as never));
  expect(error.problems.map((problem) => problem.path)).toEqual([path]);
  const shown = inspect(error, { depth: 10, showHidden: true });
  for (const secret of ['hush', KEY]) expect(shown).not.toContain(secret);
});

describe('how long events are stored', () => {
  test('has defaults, and limits', () => {
    const defaults = { payloadDays: 30, eventDays: 90, inboxDays: 90 };
    expect(parseConfig({}).eventRetention).toEqual(defaults);
    const eventRetention = { payloadDays: 1, eventDays: 36_500, inboxDays: 1 };
    expect(parseConfig({}, { eventRetention })).toMatchObject({ eventRetention });
  });

  test.each([
    ['payloadDays', 0],
    ['eventDays', 1],
    ['eventDays', 20],
    ['inboxDays', 36_501],
    ['days', 7],
  ])('%s must not be %i', (field, days) => {
    const { problems } = getError(() => leasehold({ jobs: [], eventRetention: { [field]: days } }));
    expect(problems.map(({ path }) => path)).toEqual([`eventRetention.${field}`]);
  });
});
