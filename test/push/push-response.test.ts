import { describe, expect, test } from 'vitest';

import type { Ending } from '../../shared/worker/ending.ts';
import { toPushEnding } from '../../shared/worker/push.ts';

const NOW = Date.parse('2026-11-30T08:49:37.000Z');

function judge(
  status: number,
  headers: Readonly<Record<string, string>> = {},
  body: { text: string; whole: boolean } = { text: '', whole: true },
): Ending {
  return toPushEnding({ status, headers: new Headers(headers), body }, NOW);
}

describe('the status of a push response decides what happens to the attempt', () => {
  test.each([200, 201, 202, 204, 299])('%i completes the job', (status) => {
    expect(judge(status)).toEqual({ kind: 'returned', value: { status } });
  });

  test.each([408, 425, 429, 500, 502, 503, 504, 599])(
    'S1.8 %i is a temporary failure',
    (status) => {
      expect(judge(status)).toMatchObject({
        kind: 'failed',
        failureClass: 'transient',
        error: { code: `http_${status}` },
      });
    },
  );

  test.each([400, 401, 403, 404, 409, 410, 413, 422])(
    'S1.8 %i is a permanent failure',
    (status) => {
      expect(judge(status)).toMatchObject({
        kind: 'failed',
        failureClass: 'permanent',
        error: { code: `http_${status}` },
      });
    },
  );

  test.each([0, 300, 301, 302, 303, 304, 307, 308])(
    'a redirect (%i) is a failed attempt that is retried',
    (status) => {
      expect(judge(status, { location: 'http://169.254.169.254/' })).toMatchObject({
        kind: 'failed',
        failureClass: 'transient',
        error: { code: 'http_redirect' },
      });
    },
  );

  test('only 202 with Leasehold-Async: 1 passes the lease to the receiver', () => {
    expect(judge(202, { 'leasehold-async': '1' })).toEqual({ kind: 'handed_over' });
    expect(judge(202, { 'leasehold-async': '0' })).toMatchObject({ kind: 'returned' });
    expect(judge(200, { 'leasehold-async': '1' })).toMatchObject({ kind: 'returned' });
    expect(judge(500, { 'leasehold-async': '1' })).toMatchObject({ kind: 'failed' });
  });
});

describe('Retry-After in a push response', () => {
  test.each([429, 503, 302])('is respected with %i', (status) => {
    expect(judge(status, { 'retry-after': '2' })).toMatchObject({ retryAfterMs: 2000 });
    expect(judge(status, { 'retry-after': 'Mon, 30 Nov 2026 08:51:37 GMT' })).toMatchObject({
      retryAfterMs: 120_000,
    });
    expect(judge(status, { 'retry-after': '99999999999' })).toMatchObject({
      retryAfterMs: 30 * 86_400_000,
    });
  });

  test('is ignored when it is invalid, and the usual backoff applies', () => {
    expect(judge(503, { 'retry-after': 'soon' })).not.toHaveProperty('retryAfterMs');
    expect(judge(503)).not.toHaveProperty('retryAfterMs');
  });

  test('does not retry a permanent failure', () => {
    expect(judge(404, { 'retry-after': '2' })).not.toHaveProperty('retryAfterMs');
  });
});

describe('only a short part of a response is stored', () => {
  const JSON_TYPE = { 'content-type': 'application/json' };

  test('JSON is stored as JSON, and text as text', () => {
    expect(judge(200, JSON_TYPE, { text: '{"id":7}', whole: true })).toMatchObject({
      value: { status: 200, body: { id: 7 } },
    });
    expect(judge(200, {}, { text: '{"id":7}', whole: true })).toMatchObject({
      value: { body: '{"id":7}' },
    });
  });

  test('JSON that cannot be stored exactly is stored as text', () => {
    for (const text of ['{"id":9007199254740993}', '{bad', '{"a":1,"a":2}']) {
      expect(judge(200, JSON_TYPE, { text, whole: true })).toMatchObject({ value: { body: text } });
    }
  });

  test('a shortened response is marked as such', () => {
    expect(judge(200, JSON_TYPE, { text: '[1,2', whole: false })).toMatchObject({
      value: { status: 200, body: '[1,2', cut: true },
    });
  });

  test('an empty body is stored as none', () => {
    expect(judge(200, {}, { text: '', whole: false })).toEqual({
      kind: 'returned',
      value: { status: 200 },
    });
  });

  test('a failure keeps its first 1,000 characters, without characters that Postgres cannot store', () => {
    const verdict = judge(500, {}, { text: `a\u0000b${'x'.repeat(4000)}`, whole: true });
    if (verdict.kind !== 'failed') throw new Error(verdict.kind);
    const response = verdict.error['response'] as string;
    expect(response).toMatch(/^abx+…$/);
    expect(response.length).toBeLessThanOrEqual(1000);
  });
});
