import { inspect } from 'node:util';
import { describe, expect, test } from 'vitest';

import { createNeonSql, parseConnectionString } from '../../../shared/database/neon.ts';
import { toPgUrl } from '../../../shared/database/pg-url.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

function thrownBy(run: () => unknown): LeaseholdError {
  try {
    run();
  } catch (error) {
    if (error instanceof LeaseholdError) return error;
    throw error;
  }
  throw new Error('nothing was thrown');
}

describe('a connection string', () => {
  test('is split into its parts, without the password', () => {
    expect(
      parseConnectionString('postgres://app:p%40ss@ep-x.neon.tech:5432/jobs?sslmode=require'),
    ).toEqual({
      user: 'app',
      host: 'ep-x.neon.tech',
      port: '5432',
      database: 'jobs',
    });
    expect(parseConnectionString('postgresql://a%20b:p@[::1]:44/d%C3%A9')).toEqual({
      user: 'a b',
      host: '[::1]',
      port: '44',
      database: 'dé',
    });
  });

  const BAD = [
    ['', 'does not start with postgres://'],
    ['hunter2', 'does not start with postgres://'],
    ['"postgres://app:hunter2@h/db"', 'does not start with postgres://'],
    ['mysql://app:hunter2@h/db', 'does not start with postgres://'],
    ['postgres:app:hunter2@h/db', 'does not start with postgres://'],
    ['postgres://app:hunter2@h:port/db', 'not a valid URL'],
    ['postgres://app:hunter2#x@h/db', 'not a valid URL'],
    ['postgres://app:hunter2@/db', 'not a valid URL'],
    ['postgres://app:hunter2%@h/db', 'invalid %-encoding in its password'],
    ['postgres://:hunter2@h/db', 'has no user'],
    ['postgres://app@h/hunter2', 'has no password'],
    ['postgres://app:hunter2@h', 'has no database'],
    ['postgres://app:hunter2@h/db/other', 'has more than a database name'],
    ['postgres://app:hunter2@h/db\n', 'contains white space'],
    ['postgres://h', 'has no user; has no password; has no database'],
  ] as const;

  test.each(BAD)('%j is refused, and the error does not repeat it', (text, rule) => {
    for (const run of [
      () => parseConnectionString(text),
      () => createNeonSql({ connectionString: text, ...NODE_PORTS }),
    ]) {
      const error = thrownBy(run);
      expect(error.code).toBe('config_invalid');
      expect(error.cause).toBeUndefined();
      expect(error.message).toContain(rule);
      expect(error.problems.map(({ path }) => path)).toContain('DATABASE_URL');
      const everything = `${inspect(error, { depth: 9, showHidden: true })} ${error.stack} ${JSON.stringify(error)}`;
      // No function in this file has this word in its name, so a match would be a leak.
      expect(everything).not.toContain('hunter2');
    }
  });

  test('a local host needs the port of its SQL endpoint', () => {
    const connectionString = 'postgres://app:hunter2@localhost/db';
    const error = thrownBy(() => createNeonSql({ connectionString, ...NODE_PORTS }));
    expect(error.code).toBe('config_invalid');
    expect(error.message).toContain('is missing the port of its SQL endpoint');
  });
});

test.each([
  ['?sslmode=verify-ca&sslrootcert=./system', '?sslrootcert=./system&sslmode=verify-full'],
  ['?sslmode=prefer&options=-c%20a%3Db', '?options=-c%20a%3Db&sslmode=verify-full'],
  [
    '?sslrootcert=system&sslmode=require&uselibpqcompat=true',
    '?uselibpqcompat=true&sslmode=verify-full',
  ],
  ['?sslmode=require&uselibpqcompat=true', '?sslmode=require&uselibpqcompat=true'],
  ['?sslmode=no-verify', '?sslmode=no-verify'],
  ['?sslmode=disable&host=/run', '?sslmode=disable&host=/run'],
])('pg gets %s as %s', (given, sent) => {
  const base = 'postgres://app:a%3F&sslmode=require@/jobs';
  expect(toPgUrl(base + given)).toBe(base + sent);
});

test.each([
  ['localhost/db?sslmode=prefer', 'disable'],
  ['127.0.0.1/db?sslmode=allow', 'disable'],
  ['localhost/db?sslmode=require', 'verify-full'],
  ['localhost/db?sslmode=prefer&sslrootcert=ca.pem', 'verify-full'],
  ['localhost/db?sslmode=prefer&host=db.example.com', 'verify-full'],
  ['db.example.com/db?sslmode=prefer', 'verify-full'],
])('TLS is optional only on this machine: %s is %s', (rest, mode) => {
  expect(new URL(toPgUrl(`postgres://app@${rest}`)).searchParams.get('sslmode')).toBe(mode);
});
