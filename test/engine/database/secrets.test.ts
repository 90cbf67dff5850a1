import { inspect } from 'node:util';
import { describe, expect, test, vi } from 'vitest';

import { createRedactor } from '../../../shared/database/errors.ts';
import { createNeonSql } from '../../../shared/database/neon.ts';
import { errorFields } from '../../../shared/lib/errors.ts';
import type { LogFields } from '../../../shared/lib/ports.ts';
import { ManualClock } from '../../support/manual-clock.ts';

/** The same password, as written in the URL and as the server knows it. */
const ENCODED = 'hunter%402%25%C3%A9x';
const PASSWORD = 'hunter@2%éx';
const CONNECTION_STRING = `postgres://app:${ENCODED}@ep-x.eu-central-1.aws.neon.tech/jobs`;

interface Failure {
  readonly error: unknown;
  readonly logged: readonly unknown[];
}

async function failWith(answer: (init: RequestInit) => Promise<Response>): Promise<Failure> {
  const time = new ManualClock();
  const logged: unknown[] = [];
  const record = (event: string, fields?: LogFields): void => void logged.push([event, fields]);
  vi.stubGlobal('fetch', (_url: string, init: RequestInit) => answer(init));
  const sql = createNeonSql({
    connectionString: CONNECTION_STRING,
    clock: time,
    timer: time.timer,
    random: { next: () => 0 },
    log: { info: record, warn: record, error: record },
  });
  const failed = sql.query('select 1', []).then(
    () => undefined,
    (error: unknown) => error,
  );
  return { error: await time.runUntil(failed), logged };
}

function everything(value: unknown): string {
  const stack = value instanceof Error ? `${value.stack} ${everything(value.cause)}` : '';
  return `${inspect(value, { depth: 20, showHidden: true, maxStringLength: null })} ${JSON.stringify(value)} ${stack}`;
}

const header = (init: RequestInit): string =>
  new Headers(init.headers).get('neon-connection-string') ?? '';

describe('errors and logs never contain the connection string or the password', () => {
  test.each<[string, (init: RequestInit) => Promise<Response>]>([
    [
      'fetch repeats the header in its error',
      (init) => Promise.reject(new TypeError(`"${header(init)}" is an invalid header value`)),
    ],
    [
      'fetch repeats it in a cause',
      (init) => Promise.reject(new TypeError('fetch failed', { cause: new Error(header(init)) })),
    ],
    [
      'fetch throws an object that contains it',
      (init) => Promise.reject(Object.assign(new Error('x'), { url: header(init), init })),
    ],
    ['fetch throws a text', (init) => Promise.reject(header(init) as never)],
    [
      'an error page repeats it',
      async (init) => new Response(`<p>${header(init)}</p>`, { status: 502 }),
    ],
    [
      'the reason for a refusal repeats it',
      async () => Response.json({ message: PASSWORD }, { status: 402 }),
    ],
    ['an error page repeats the password', async () => new Response(PASSWORD, { status: 500 })],
    [
      'a Postgres error repeats the password',
      async () =>
        Response.json(
          {
            code: '28P01',
            severity: 'FATAL',
            message: `bad ${PASSWORD}`,
            detail: PASSWORD,
            hint: ENCODED,
            where: PASSWORD,
          },
          { status: 400 },
        ),
    ],
    [
      'a long text is cut in the middle of it',
      async () => new Response('x'.repeat(460) + PASSWORD.repeat(3), { status: 404 }),
    ],
    [
      'an error of our own SQL repeats it',
      async () =>
        Response.json(
          { code: 'LH001', severity: 'ERROR', message: `queue: not ${PASSWORD}` },
          { status: 400 },
        ),
    ],
  ])('%s', async (_name, answer) => {
    const { error, logged } = await failWith(answer);
    expect(error).toBeInstanceOf(Error);
    const output = everything(error) + everything(logged);
    expect(output).not.toContain('hunter');
    expect(output).not.toContain('postgres://');
    expect(output).not.toContain('postgresql://');
  });

  test('a createRedactor finds a password in every encoding', () => {
    const redact = createRedactor('postgres://app:p@ss "1@h/db');
    expect(
      redact('p@ss "1 and p%40ss%20%221 and {"p":"p@ss \\"1"} and postgresql://x:y@z/w?q'),
    ).toBe('[redacted] and [redacted] and {"p":"[redacted]"} and [redacted]');
    expect(createRedactor('postgres://app:a%25@h/db')('a%2525')).toBe('[redacted]');
    expect(redact('nothing to hide')).toBe('nothing to hide');
  });

  test.for(['e', 'acted'])('the short password "%s" leaves the rest readable', (password) => {
    const redact = createRedactor(`postgres://app:${password}@h/db`);
    expect(redact(`refused: password=${password}`)).toBe('refused: password=[redacted]');
  });
});

test.for([
  { status: 402, isOutage: false },
  { status: 403, isOutage: false },
  { status: 400, isOutage: true },
  { status: 429, isOutage: true },
  { status: 503, isOutage: true },
])(
  "the provider's reason for status $status reaches the log, without the rest of the body",
  async ({ status, isOutage }) => {
    const message =
      'Your account or project has exceeded the quota. Upgrade your plan to increase limits.';
    const { error, logged } = await failWith(async () =>
      Response.json({ detail: 'private', message }, { status }),
    );
    const withReason = { cause: expect.stringContaining(message) as string };
    expect(errorFields(error)).toMatchObject(withReason);
    expect(logged).toMatchObject(isOutage ? [['database_unavailable', withReason]] : []);
    expect(everything([error, logged])).not.toContain('private');
  },
);
