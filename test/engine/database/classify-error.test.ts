import { describe, expect, test } from 'vitest';

import { classifyError, DatabaseFailure } from '../../../shared/database/errors.ts';

function postgresError(code: string): Error {
  return Object.assign(new Error('from Postgres'), { code, severity: 'ERROR' });
}

describe('whether a failed statement may have run', () => {
  test.each(['40001', '40P01', '55P03'])('%s: rolled back, so it is retried', (code) => {
    expect(classifyError(postgresError(code), { httpStatus: 400 })).toEqual({
      kind: 'retryable',
      sqlState: code,
    });
  });

  test.each(['25006', '53300', '53100', '53200'])(
    '%s: not run, and temporary, so it is retried',
    (code) => {
      expect(classifyError(postgresError(code)).kind).toBe('retryable');
    },
  );

  test.each(['08006', '08P01', '57P01', '57P02', '57P03', '57P05', '40003', '58000'])(
    '%s: may have been committed',
    (code) => {
      expect(classifyError(postgresError(code), { httpStatus: 400 })).toEqual({
        kind: 'unknown',
        sqlState: code,
      });
    },
  );

  test.each(['23505', '42P01', '22P02', '40002', 'LH001', 'P0001', '57014', '3D000', '28P01'])(
    '%s: failed permanently',
    (code) => {
      expect(classifyError(postgresError(code), { httpStatus: 400 })).toEqual({
        kind: 'definite',
        sqlState: code,
      });
    },
  );

  test('57014 after our own timeout: may have been committed', () => {
    expect(classifyError(postgresError('57014'), { abortedByUs: true }).kind).toBe('unknown');
    expect(classifyError(postgresError('23505'), { abortedByUs: true }).kind).toBe('definite');
  });

  test.each([413, 401, 403, 404, 405, 302])(
    'HTTP %i: refused before it reached the database',
    (httpStatus) => {
      expect(classifyError(new Error('Server error'), { httpStatus }).kind).toBe('definite');
    },
  );

  test.each([200, 400, 408, 425, 429, 500, 502, 503, 504])(
    'HTTP %i without a SQLSTATE: may have been committed',
    (httpStatus) => {
      expect(classifyError(new Error('Server error'), { httpStatus })).toEqual({
        kind: 'unknown',
        sqlState: undefined,
      });
    },
  );

  test('HTTP 507: the statement ran, and a retry would get the same answer', () => {
    expect(classifyError(new Error('Server error'), { httpStatus: 507 }).kind).toBe(
      'response_too_large',
    );
  });

  test.each([
    new TypeError('terminated'),
    new SyntaxError('Unexpected end of JSON input'),
    new DOMException('timed out', 'TimeoutError'),
    Object.assign(new Error('x'), { code: '', severity: '' }),
    Object.assign(new Error('x'), { code: '08P01' }),
    Object.assign(new Error('x'), { code: '23505', severity: '' }),
    Object.assign(new Error('write'), { code: 'EPIPE' }),
    Object.assign(new Error('connect'), { code: 'ECONNREFUSED' }),
    'text',
    null,
    undefined,
  ])('%s: may have been committed, and has no SQLSTATE', (error) => {
    expect(classifyError(error)).toEqual({ kind: 'unknown', sqlState: undefined });
  });
});

test('the message says why no address of the host answered', () => {
  const refused = new AggregateError([new Error('connect ECONNREFUSED ::1:5432')]);
  const { message } = new DatabaseFailure(refused, { redact: (text) => text });
  expect(message).toBe('connect ECONNREFUSED ::1:5432');
});
