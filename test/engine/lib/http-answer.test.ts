import { describe, expect, test } from 'vitest';

import { toPublishOutcome } from '../../../shared/outbox/publish.ts';

const NOW = Date.UTC(2030, 0, 1);

function outcomeOf(status: number, text = '', headers: Record<string, string> = {}): unknown {
  return toPublishOutcome({ status, headers: new Headers(headers), text }, NOW);
}

describe('how the answer of the receiver decides about an event', () => {
  test.each([200, 201, 202, 204, 299])('%i: the event is published', (status) => {
    expect(outcomeOf(status, 'anything')).toEqual({ outcome: 'published' });
  });

  test.each([400, 413, 415, 422])(
    'S4.7 %i: the event is rejected, with the text of the answer',
    (status) => {
      expect(outcomeOf(status, ' schema version 9 is unknown\n')).toEqual({
        outcome: 'rejected',
        error: {
          code: `http_${status}`,
          message: `The receiver responded with ${status}: schema version 9 is unknown`,
        },
      });
    },
  );

  test.each([401, 403, 404, 405, 409, 410, 500, 502, 503, 504])(
    '%i: the event is sent again',
    (status) => {
      expect(outcomeOf(status)).toEqual({
        outcome: 'failed',
        error: { code: `http_${status}`, message: `The receiver responded with ${status}.` },
      });
    },
  );

  test('429: the receiver asks for a pause, even without Retry-After', () => {
    expect(outcomeOf(429)).toMatchObject({ outcome: 'failed', retryAfterMs: 1000 });
  });

  test('429: the other ways to say "wait" count too', () => {
    expect(outcomeOf(429, '', { 'retry-after-ms': '8000' })).toMatchObject({ retryAfterMs: 8000 });
  });

  test.each([0, 301, 302, 307, 308])(
    '%i: the redirect is not followed, and the event is sent again',
    (status) => {
      expect(outcomeOf(status)).toMatchObject({
        outcome: 'failed',
        error: { code: 'http_redirect' },
      });
    },
  );

  test.each([
    ['2', 2000],
    ['2, 3', 3000],
    ['Tue, 01 Jan 2030 00:02:00 GMT', 120_000],
    ['Mon, 31 Dec 2029 23:00:00 GMT', 0],
  ])('Retry-After %s sets the next attempt', (value, retryAfterMs) => {
    expect(outcomeOf(429, '', { 'retry-after': value })).toMatchObject({ retryAfterMs });
  });

  test.each(['soon', '', '-1'])('Retry-After "%s" is ignored', (value) => {
    expect(outcomeOf(503, '', { 'retry-after': value })).not.toHaveProperty('retryAfterMs');
  });

  test('the text of the answer is shortened, and can be stored', () => {
    const outcome = outcomeOf(500, `${'x'.repeat(5000)}\u0000\ud800`) as {
      error: { message: string };
    };
    expect(outcome.error.message.length).toBeLessThan(1100);
    expect(outcome.error.message).not.toContain('\u0000');
    expect(outcome.error.message.isWellFormed()).toBe(true);
  });
});
