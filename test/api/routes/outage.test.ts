import { afterAll, describe, expect, test } from 'vitest';

import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import { createHttpSql } from '../../support/http-sql.ts';
import { useApp } from '../../support/app.ts';
import type { Answer } from '../../support/app.ts';

const app = await useApp();
// No jitter, so that the pauses between retries take no time.
const http = await createHttpSql(app.database, {
  ports: { random: { next: () => 0 }, log: app.log },
});
afterAll(() => http.close());

async function enqueue(): Promise<Answer> {
  const body = { queue: 'q', type: 't', payload: 1 };
  const deps = app.deps({ sql: http.sql });
  return await app.callApp({ deps }, await app.request('POST', '/v1/jobs', { body }));
}

describe('an unavailable database', () => {
  test.each(['25006', '57P03', '53300'])(
    '%s: 503 with Retry-After, few log lines, and recovery without a restart',
    async (code) => {
      const before = http.endpoint.requests;
      http.endpoint.faults.next({ kind: 'sql_error', code }, { times: 1000 });
      const { status, headers, body } = await enqueue();
      expect(status).toBe(503);
      expect(body['code']).toBe('database_unavailable');
      expect(Number(headers.get('retry-after'))).toBeGreaterThan(0);
      expect(http.endpoint.requests - before).toBeLessThan(10);
      expect(app.log.lines.length).toBeLessThan(5);
      http.endpoint.faults.clear();
      expect((await enqueue()).status).toBe(201);
    },
  );

  test('a poll of the dispatcher fails, and the next one works', async () => {
    const deps = app.deps({ sql: http.sql });
    http.endpoint.faults.next({ kind: 'sql_error', code: '57P03' }, { times: 1000 });
    await expect(dispatch(deps)).rejects.toMatchObject({ code: 'database_unavailable' });
    http.endpoint.faults.clear();
    await expect(dispatch(deps)).resolves.toBeUndefined();
  });
});

test('a job is stored once when the answer of the database is lost, and the caller sees no difference', async () => {
  http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /enqueue/ });
  const { status, body } = await enqueue();
  expect([200, 201]).toContain(status);
  const { rows } = await app.database.pool.query('select 1 from leasehold.jobs where id = $1', [
    body['id'],
  ]);
  expect(rows).toHaveLength(1);
});
