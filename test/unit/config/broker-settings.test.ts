import { describe, expect, test } from 'vitest';

import { choosePublisher } from '../../../functions/extension.ts';
import type { Extension } from '../../../functions/extension.ts';
import { eventBridge } from '../../../functions/package/aws-eventbridge.ts';
import { sns } from '../../../functions/package/aws-sns.ts';
import { nats } from '../../../functions/package/nats.ts';
import { relay } from '../../../functions/package/relay.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { FieldProblem } from '../../../shared/lib/errors.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import { parseHttpTarget, parseNatsTarget } from '../../../shared/outbox/settings.ts';
import { publishedEvent } from '../../broker/support/published-event.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

const KEY = `whsec_${Buffer.alloc(32, 1).toString('base64')}`;
const NATS = 'wss://nats.example.com/';
const BUS = 'arn:aws:events:eu-central-1:123456789012:event-bus/orders';
const TOPIC = 'arn:aws:sns:eu-central-1:123456789012:orders.fifo';

const HTTP = { LEASEHOLD_OUTBOX_TARGET_URL: 'https://x.example', LEASEHOLD_OUTBOX_SECRETS: KEY };

function choose(
  variables: Record<string, string>,
  use: Extension[] = [relay, nats, sns, eventBridge],
) {
  const config = parseConfig(variables);
  return choosePublisher(variables, { ...NODE_PORTS, outbound: webOutbound, config, use });
}

function problems(run: () => unknown): readonly FieldProblem[] {
  try {
    run();
  } catch (error) {
    if (error instanceof LeaseholdError) return error.problems;
    throw error;
  }
  return [];
}

describe('the target for events', () => {
  test('is none by default, and with an empty variable', () => {
    expect(choose({})).toBeUndefined();
    expect(choose({ LEASEHOLD_OUTBOX_NATS_URL: '' }, [])).toBeUndefined();
  });

  test('is a URL with key, format and source', () => {
    const variables = {
      ...HTTP,
      LEASEHOLD_OUTBOX_TARGET_URL: 'http://127.0.0.1:8080/in?tenant=1',
      LEASEHOLD_OUTBOX_FORMAT: 'binary',
      LEASEHOLD_OUTBOX_SOURCE: 'https://shop.example.com/orders',
    };
    const target = parseHttpTarget(variables, parseConfig({ LEASEHOLD_PUSH_ALLOW_HTTP: 'on' }));
    expect(target).toMatchObject({ format: 'binary', source: 'https://shop.example.com/orders' });
    expect(target.url.href).toBe('http://127.0.0.1:8080/in?tenant=1');
    expect(target.keys.map((key) => key.reveal())).toEqual([KEY]);
  });

  test('is NATS, without showing its credentials', () => {
    const variables = { LEASEHOLD_OUTBOX_NATS_URL: NATS, LEASEHOLD_OUTBOX_NATS_TOKEN: 'hush' };
    const target = parseNatsTarget(variables, parseConfig({}));
    expect(target).toMatchObject({ prefix: 'events', source: '/leasehold' });
    expect(JSON.stringify(target)).not.toContain('hush');
  });

  test.each([
    ['LEASEHOLD_OUTBOX_TARGET_URL', 'https://x.example', 'relay', 'relay'],
    ['LEASEHOLD_OUTBOX_NATS_URL', NATS, 'nats', 'nats'],
    ['LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS', BUS, 'eventBridge', 'aws-eventbridge'],
    ['LEASEHOLD_OUTBOX_SNS_TOPIC_ARN', TOPIC, 'sns', 'aws-sns'],
    ['LEASEHOLD_OUTBOX_CDC', 'on', 'relay', 'relay'],
  ])('%s needs its extension', (path, value, name, subPath) => {
    const variables = { LEASEHOLD_OUTBOX_SECRETS: KEY, [path]: value };
    const message = `needs this option of leasehold(): use: [${name}], with ${name} from 'leasehold/${subPath}'`;
    const other = name === 'relay' ? nats : relay;
    expect(problems(() => choose(variables, [{}, other]))).toEqual([{ path, message }]);
    expect(choose(variables)).toBeDefined();
  });

  test('S4.10 is none with change data capture: the relay only marks events as published', async () => {
    const publisher = choose({ LEASEHOLD_OUTBOX_CDC: 'on' });
    const { signal } = new AbortController();
    expect(await publisher?.publish(publishedEvent(), { signal })).toEqual({
      outcome: 'published',
    });
  });

  test.each<[Record<string, string>, string]>([
    [{ ...HTTP, LEASEHOLD_OUTBOX_TARGET_URL: 'ftp://x' }, 'LEASEHOLD_OUTBOX_TARGET_URL'],
    [
      { ...HTTP, LEASEHOLD_OUTBOX_TARGET_URL: 'https://u:hush@x.example' },
      'LEASEHOLD_OUTBOX_TARGET_URL',
    ],
    [{ ...HTTP, LEASEHOLD_OUTBOX_TARGET_URL: 'http://x.example' }, 'LEASEHOLD_OUTBOX_TARGET_URL'],
    [{ ...HTTP, LEASEHOLD_OUTBOX_SECRETS: '' }, 'LEASEHOLD_OUTBOX_SECRETS'],
    [{ ...HTTP, LEASEHOLD_OUTBOX_SECRETS: 'hush' }, 'LEASEHOLD_OUTBOX_SECRETS'],
    [{ ...HTTP, LEASEHOLD_OUTBOX_FORMAT: 'batch' }, 'LEASEHOLD_OUTBOX_FORMAT'],
    [{ ...HTTP, LEASEHOLD_OUTBOX_SOURCE: 'with space' }, 'LEASEHOLD_OUTBOX_SOURCE'],
    [{ LEASEHOLD_OUTBOX_CDC: 'yes' }, 'LEASEHOLD_OUTBOX_CDC'],
    [{ LEASEHOLD_OUTBOX_CDC: 'on', LEASEHOLD_OUTBOX_NATS_URL: NATS }, 'LEASEHOLD_OUTBOX_CDC'],
    [{ LEASEHOLD_OUTBOX_NATS_URL: 'nats://nats.example.com' }, 'LEASEHOLD_OUTBOX_NATS_URL'],
    [{ LEASEHOLD_OUTBOX_NATS_URL: 'ws://nats.example.com' }, 'LEASEHOLD_OUTBOX_NATS_URL'],
    [
      { LEASEHOLD_OUTBOX_NATS_URL: 'wss://user:hush@nats.example.com' },
      'LEASEHOLD_OUTBOX_NATS_URL',
    ],
    [
      { LEASEHOLD_OUTBOX_NATS_URL: NATS, LEASEHOLD_OUTBOX_NATS_PREFIX: 'a..b' },
      'LEASEHOLD_OUTBOX_NATS_PREFIX',
    ],
    [
      { LEASEHOLD_OUTBOX_NATS_URL: NATS, LEASEHOLD_OUTBOX_NATS_PREFIX: 'a.>' },
      'LEASEHOLD_OUTBOX_NATS_PREFIX',
    ],
    [
      { LEASEHOLD_OUTBOX_NATS_URL: NATS, LEASEHOLD_OUTBOX_NATS_CREDS: 'hush' },
      'LEASEHOLD_OUTBOX_NATS_CREDS',
    ],
    [
      {
        LEASEHOLD_OUTBOX_NATS_URL: NATS,
        LEASEHOLD_OUTBOX_NATS_TOKEN: 'hush',
        LEASEHOLD_OUTBOX_NATS_CREDS: '-----BEGIN NATS USER JWT-----',
      },
      'LEASEHOLD_OUTBOX_NATS_CREDS',
    ],
    [
      { LEASEHOLD_OUTBOX_NATS_URL: NATS, LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS: BUS },
      'LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS',
    ],
    [{ LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS: 'a bus' }, 'LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS'],
    [{ LEASEHOLD_OUTBOX_SNS_TOPIC_ARN: 'orders' }, 'LEASEHOLD_OUTBOX_SNS_TOPIC_ARN'],
    [
      {
        LEASEHOLD_OUTBOX_TARGET_URL: 'https://consumer.example/',
        LEASEHOLD_OUTBOX_SECRETS: KEY,
        LEASEHOLD_OUTBOX_SNS_TOPIC_ARN: TOPIC,
      },
      'LEASEHOLD_OUTBOX_SNS_TOPIC_ARN',
    ],
  ])('%j is rejected by name, without repeating its value', (variables, path) => {
    const found = problems(() => choose(variables));
    expect(found.map((problem) => problem.path)).toEqual([path]);
    expect(JSON.stringify(found)).not.toContain('hush');
  });
});
