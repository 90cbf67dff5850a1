/**
 * Events as the AWS documentation shows them. Each must be recognized, and a wake-up must never be treated as a
 * request.
 */
import { describe, expect, test } from 'vitest';

import { httpEvent, toRequest } from '../../../functions/platforms/aws/http.ts';
import { parseWorkEvent } from '../../../functions/platforms/aws/platform.ts';
import { apiGatewayEvent, functionUrlEvent } from '../support/lambda/http-events.ts';
import type { HttpCall } from '../support/lambda/http-events.ts';

/** A rule on an event bus, or an EventBridge schedule without its own input. */
const SCHEDULED = {
  version: '0',
  id: '53dc4d37-cffa-4f76-80c9-8b7d4a4d2eaa',
  'detail-type': 'Scheduled Event',
  source: 'aws.events',
  account: '123456789012',
  time: '2026-12-01T12:00:00Z',
  region: 'eu-west-1',
  resources: ['arn:aws:events:eu-west-1:123456789012:rule/leasehold'],
  detail: {},
};

describe('C.1 events are recognized by their shape', () => {
  test.each([
    ['a function URL', functionUrlEvent({ method: 'GET', path: '/v1/health' })],
    ['an HTTP API', apiGatewayEvent({ method: 'POST', path: '/v1/jobs', body: '{}' }, '$default')],
    ['a stage of an HTTP API', apiGatewayEvent({ method: 'GET', path: '/v1/jobs' }, 'production')],
  ])('%s sends a request', (_name, event) => {
    expect([httpEvent.safeParse(event).success, parseWorkEvent(event)]).toEqual([true, undefined]);
  });

  test.each([
    ['the schedules of the stack', { leasehold: 'tick' }],
    ['a rule on an event bus', SCHEDULED],
    ['a schedule without an input', { ...SCHEDULED, source: 'aws.scheduler', detail: '{}' }],
  ])('%s start a tick', (_name, event) => {
    expect(httpEvent.safeParse(event).success).toBe(false);
    expect(parseWorkEvent(event)).toMatchObject({ leasehold: 'tick', depth: 1 });
  });

  test.each<[string, unknown]>([
    ['nothing', undefined],
    ['null', null],
    ['a text', 'leasehold'],
    ['a list', []],
    ['an empty object', {}],
    ['a message of SQS', { Records: [{ messageId: '1', body: '{}', eventSource: 'aws:sqs' }] }],
    ['another event of a bus', { ...SCHEDULED, 'detail-type': 'Object Created', source: 'aws.s3' }],
    ['a REST API (payload format 1.0)', { version: '1.0', httpMethod: 'GET', path: '/v1/health' }],
    ['a load balancer', { httpMethod: 'GET', path: '/', requestContext: { elb: {} } }],
    ['a dispatcher that would wait long', { leasehold: 'wake', delay_ms: 60_000 }],
    ['work without a queue', { leasehold: 'work' }],
    ['an unknown action', { leasehold: 'dance' }],
  ])('%s is refused', (_name, event) => {
    expect([httpEvent.safeParse(event).success, parseWorkEvent(event)]).toEqual([false, undefined]);
  });
});

describe('C.1 a request arrives as it was sent', () => {
  const requestOf = (event: unknown): Request | undefined => toRequest(httpEvent.parse(event));
  const call: HttpCall = { method: 'GET', path: '/v1/queues/a%20b%2Fc' };

  test.each([
    ['a function URL leaves the path encoded', functionUrlEvent(call), '/v1/queues/a%20b%2Fc'],
    [
      'an HTTP API decodes the path, so special characters are encoded again',
      apiGatewayEvent({ method: 'GET', path: '/v1/queues/a%20b%3F%23%C3%A9' }, '$default'),
      '/v1/queues/a%20b%3F%23%C3%A9',
    ],
    [
      'a stage is not part of the path',
      apiGatewayEvent({ method: 'GET', path: '/v1/jobs' }, 'production'),
      '/v1/jobs',
    ],
    ['a stage without a path becomes /', apiGatewayEvent({ method: 'GET', path: '' }, 'v1'), '/'],
    [
      'a path that only looks like a stage is kept',
      functionUrlEvent({ method: 'GET', path: '/v1/health' }),
      '/v1/health',
    ],
    [
      'a percent sign that encodes nothing is kept',
      { ...functionUrlEvent(call), rawPath: '/v1/queues/100%' },
      '/v1/queues/100%25',
    ],
  ])('%s', (_name, event, path) => {
    expect(new URL(requestOf(event)?.url ?? '').pathname).toBe(path);
  });

  test('headers keep their bytes, also those that are not ASCII', () => {
    const headers = { 'x-name': 'Zoë 山田', cookie: 'a=1; b=2' };
    const sent = requestOf(functionUrlEvent({ method: 'GET', path: '/', headers }))?.headers;
    expect(Buffer.from(sent?.get('x-name') ?? '', 'latin1').toString()).toBe('Zoë 山田');
    expect(sent?.get('cookie')).toBe('a=1; b=2');
  });

  test.each([
    ['GET', true],
    ['PATCH', true],
    ['TRACE', false],
    ['CONNECT', false],
    ['NOT A METHOD', false],
  ])('%s can be converted to a request: %s', (method, can) => {
    expect(requestOf(functionUrlEvent({ method, path: '/v1/health' })) !== undefined).toBe(can);
  });
});
