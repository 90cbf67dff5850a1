import { describe, expect, test } from 'vitest';

import { SCHEMA_VERSION } from '../../../shared/database/schema.ts';
import { useApp } from '../../support/app.ts';

const app = await useApp({ changesSchema: true });

test('health needs no token and no query', async () => {
  const before = app.http.endpoint.requests;
  const answer = await app.call('GET', '/v1/health', { scope: null });
  expect(answer).toMatchObject({ status: 200, body: { status: 'ok' } });
  expect((await app.call('HEAD', '/v1/health', { scope: null })).status).toBe(200);
  expect(app.http.endpoint.requests).toBe(before);
});

describe('the readiness check', () => {
  test('answers ready when the database and the schema are right', async () => {
    const { status, body } = await app.call('GET', '/v1/ready', { scope: 'read' });
    expect(status).toBe(200);
    expect(body).toMatchObject({ status: 'ready', schema_version: body['code_schema_version'] });
  });

  test('is 503 with Retry-After when the database refuses a query', async () => {
    app.http.endpoint.faults.next({ kind: 'sql_error', code: '42501' });
    const { status, headers } = await app.call('GET', '/v1/ready');
    expect(status).toBe(503);
    expect(Number(headers.get('retry-after'))).toBeGreaterThan(0);
    expect((await app.call('GET', '/v1/ready')).status).toBe(200);
  });
});

describe('the schema check', () => {
  const NEWEST = 'where routines_hash is not null';
  const CURRENT = `update leasehold.migrations set version = ${SCHEMA_VERSION}, oldest_code = 1 ${NEWEST}`;

  async function withSchema(
    change: string,
    work: () => Promise<void>,
    undo = CURRENT,
  ): Promise<void> {
    await app.database.pool.query(change);
    try {
      await work();
    } finally {
      await app.database.pool.query(undo);
    }
  }

  const list = async (): Promise<{ status: number; code: unknown; detail: string }> => {
    const deps = app.deps({ schema: { verified: false } });
    const answer = await app.callApp({ deps }, await app.request('GET', '/v1/jobs'));
    return {
      status: answer.status,
      code: answer.body['code'],
      detail: String(answer.body['detail']),
    };
  };

  test('says what to do when the schema is missing', async () => {
    await withSchema(
      'alter schema leasehold rename to hidden',
      async () => {
        const { status, code, detail } = await list();
        expect([status, code]).toEqual([503, 'schema_mismatch']);
        expect(detail).toContain('npx leasehold migrate');
      },
      'alter schema hidden rename to leasehold',
    );
  });

  test('refuses a schema that is too new for this code', async () => {
    await withSchema(
      `update leasehold.migrations set version = 99, oldest_code = 98 ${NEWEST}`,
      async () => {
        const { status, code, detail } = await list();
        expect([status, code]).toEqual([503, 'schema_mismatch']);
        expect(detail).toContain('deploy the newer code');
      },
    );
  });

  test('accepts a newer schema that still supports this code', async () => {
    await withSchema(`update leasehold.migrations set version = 99 ${NEWEST}`, async () => {
      expect((await list()).status).toBe(200);
    });
  });

  test('asks for a migration when the schema is too old', async () => {
    await withSchema(
      `update leasehold.migrations set version = 0, oldest_code = 0 ${NEWEST}`,
      async () => {
        expect((await list()).detail).toContain('npx leasehold migrate');
      },
    );
  });

  test('runs once per process, and again only after a failure', async () => {
    const deps = app.deps({ schema: { verified: false } });
    const call = async (): Promise<number> =>
      (await app.callApp({ deps }, await app.request('GET', '/v1/jobs'))).status;
    app.http.endpoint.faults.next(
      { kind: 'sql_error', code: '42883' },
      { match: /schema_version/ },
    );
    expect(await call()).toBe(503);
    const before = app.http.endpoint.requests;
    expect(await call()).toBe(200);
    expect(await call()).toBe(200);
    expect(app.http.endpoint.requests - before).toBe(3);
  });
});
