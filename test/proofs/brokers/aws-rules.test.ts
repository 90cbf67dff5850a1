/** The extensions `eventBridge` and `sns` against the rules of their services. */
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest';

import type { Extension } from '../../../functions/app/extension.ts';
import { eventBridge } from '../../../functions/package/aws-eventbridge.ts';
import { sns } from '../../../functions/package/aws-sns.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { startAwsService } from './support/aws-service.ts';
import type { WireAnswer, WireRequest } from './support/aws-service.ts';
import { publishedEvent } from './support/published-event.ts';

const db = await useDatabase();
const getProblems = async () => (await readProblems(db.sql)).problems;

/** The buses that exist, as `region/name`. */
let buses: Set<string>;
let checkFails: WireAnswer | 'hang' | undefined;
let maxMessageBytes: number;
let arrived: number;
let checks: number;
beforeEach(() => {
  buses = new Set(['eu-central-1/default', 'eu-central-1/orders', 'us-east-1/far']);
  [checkFails, maxMessageBytes, arrived, checks] = [undefined, 262_144, 0, 0];
});

const json = (status: number, body: object) => ({ status, body: JSON.stringify(body) });
const regionOf = ({ headers }: WireRequest) => headers.authorization?.split('/')[2];

/**
 * `PutEvents` acknowledges an event for a bus that doesn't exist, and drops it
 * (https://docs.amazonaws.cn/en_us/eventbridge/latest/userguide/eb-putevents.html).
 */
function answerAsEventBridge(request: WireRequest) {
  const { Name, Entries } = JSON.parse(request.body);
  const name = (Name ?? Entries[0].EventBusName).replace(/^arn:.*:event-bus\//, '');
  const exists = buses.has(`${regionOf(request)}/${name}`);
  if (request.headers['x-amz-target'] === 'AWSEvents.PutEvents') {
    if (exists) arrived += 1;
    return json(200, { FailedEntryCount: 0, Entries: [{ EventId: 'e-1' }] });
  }
  checks += 1;
  return (
    checkFails ??
    (exists ? json(200, { Name }) : json(400, { __type: 'ResourceNotFoundException' }))
  );
}

/**
 * SNS answers `InvalidParameter` for a topic in another region
 * (https://github.com/mozilla/security/issues/8), and for a message above the topic's
 * `MaximumMessageSize` (https://github.com/wellcomecollection/platform/issues/1460).
 */
function answerAsSns(request: WireRequest) {
  const form = new URLSearchParams(request.body);
  const invalid = (what: string) => ({
    status: 400,
    body: `<ErrorResponse><Error><Code>InvalidParameter</Code><Message>Invalid parameter: ${what}</Message></Error></ErrorResponse>`,
  });
  if (form.get('TopicArn')?.split(':')[3] !== regionOf(request)) return invalid('TopicArn');
  if (Buffer.byteLength(form.get('Message')!) > maxMessageBytes) return invalid('Message too long');
  return { status: 200, body: '<PublishResponse><PublishResult/></PublishResponse>' };
}

const service = await startAwsService((request) =>
  request.headers['x-amz-target'] ? answerAsEventBridge(request) : answerAsSns(request),
);
vi.stubEnv('AWS_ENDPOINT_URL', service.endpoint);
vi.stubEnv('AWS_REGION', 'eu-central-1');
vi.stubEnv('AWS_ACCESS_KEY_ID', 'key');
vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'secret');
afterAll(async () => {
  vi.unstubAllEnvs();
  await service.close();
});

function start(part: Extension) {
  const clock = new ManualClock(Date.now());
  const publisher = part.createPublisher!(
    {},
    { ...NODE_PORTS, clock, sql: db.sql, outbound: webOutbound },
  )!;
  const send = (fields = {}) =>
    publisher.publish(publishedEvent(fields), { signal: AbortSignal.timeout(15_000) });
  return {
    clock,
    send,
    sendMany: () => Promise.all(Array.from({ length: 20 }, () => send())),
  };
}
const PUBLISHED = { outcome: 'published' };
const HELD = { outcome: 'failed', error: { code: 'eventbridge_no_bus' } };
const DENIED = json(400, { __type: 'AccessDeniedException' });
const THROTTLED = json(400, { __type: 'ThrottlingException' });

describe('EventBridge', () => {
  test.each(['orders', 'arn:aws:events:us-east-1:123456789012:event-bus/far'])(
    'the bus %s gets all events, after one check',
    async (bus) => {
      const { sendMany } = start(eventBridge({ bus }));
      await sendMany();
      await sendMany();
      expect([arrived, checks]).toEqual([40, 1]);
    },
  );

  test('the default bus always exists, so it needs no permission to check it', async () => {
    expect(await start(eventBridge({ bus: 'default' })).send()).toEqual(PUBLISHED);
    expect([arrived, checks]).toEqual([1, 0]);
  });

  test('events wait for a missing bus, even if a later check fails', async () => {
    const { send, sendMany } = start(eventBridge({ bus: 'new' }));
    for (const outcome of await sendMany()) expect(outcome).toMatchObject(HELD);
    checkFails = THROTTLED;
    expect(await send()).toMatchObject(HELD);
    checkFails = undefined;
    buses.add('eu-central-1/new');
    expect([await send(), arrived]).toEqual([PUBLISHED, 1]);
  });

  test('a bus that is deleted is noticed within a minute', async () => {
    const { clock, send } = start(eventBridge({ bus: 'orders' }));
    await send();
    buses.clear();
    clock.jump(60_000);
    expect(await send()).toMatchObject(HELD);
  });

  test('a function that may only put events still sends them, and names the permission', async () => {
    checkFails = DENIED;
    const { clock, send, sendMany } = start(eventBridge({ bus: 'orders' }));
    await sendMany();
    await sendMany();
    expect([arrived, checks]).toEqual([40, 1]);
    expect(await getProblems()).toMatchObject([
      { kind: 'missing_permission', severity: 'warning', permission: 'events:DescribeEventBus' },
    ]);
    checkFails = undefined;
    clock.jump(60_000);
    await send();
    expect(await getProblems()).toEqual([]);
  });

  test('the problem ends a day after the app last needed the permission', async () => {
    checkFails = DENIED;
    await start(eventBridge({ bus: 'orders' })).send();
    const { at, check_at } = await readProblems(db.sql);
    expect((Date.parse(check_at!) - Date.parse(at)) / 3_600_000).toBeCloseTo(24);
    await advanceClock(db.pool, '24 hours');
    expect(await getProblems()).toEqual([]);
  });

  test.each([
    ['is throttled', THROTTLED],
    ['gets no answer', 'hang'],
  ] as const)('if the check %s, events are sent', async (_, fault) => {
    checkFails = fault;
    const { send } = start(eventBridge({ bus: 'orders' }));
    expect([await send(), arrived]).toEqual([PUBLISHED, 1]);
    expect(await getProblems()).toEqual([]);
  });
});

describe('SNS', () => {
  const topicIn = (region: string) => sns({ topic: `arn:aws:sns:${region}:123456789012:orders` });
  const large = { payloadJson: JSON.stringify('x'.repeat(262_000)) };

  test.each(['eu-central-1', 'us-east-1'])('a topic in %s gets its events', async (region) => {
    expect(await start(topicIn(region)).send()).toEqual(PUBLISHED);
  });

  test('an event that is too large names the limit, and fits once the topic allows more', async () => {
    const { send } = start(topicIn('eu-central-1'));
    expect(await send(large)).toMatchObject({
      outcome: 'rejected',
      error: { code: 'sns_too_large', message: expect.stringContaining('256 KiB') },
    });
    maxMessageBytes = 1_048_576;
    expect(await send(large)).toEqual(PUBLISHED);
  });
});
