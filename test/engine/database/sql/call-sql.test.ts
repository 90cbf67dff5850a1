import { randomUUID } from 'node:crypto';
import { describe, expect, test, vi } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('callSql', () => {
  test('gives an undefined argument its default, and passes null as null', async () => {
    await addJob(db.sql, { queue: 'defaults' });
    const request = { queue: 'defaults', owner: 'w', claim_id: randomUUID() };
    await expect(callSql(db.sql, 'claim', { ...request, limit: null })).rejects.toThrow('limit');
    expect(await callSql(db.sql, 'claim', { ...request, limit: undefined })).toMatchObject([
      { queue: 'defaults', fencing_token: '1', created_at: expect.any(Date) as Date },
    ]);
  });

  test.each([[`'); --`], [[1, 'a']], [{ a: null }], [false], [null]])(
    'sends %j as JSON',
    async (result) => {
      await addJob(db.sql, { queue: 'json' });
      const { job_id: jobId, owner, fencing_token: fencingToken } = await claimJob(db.sql, 'json');
      const report = { job_id: jobId, owner, fencing_token: fencingToken, result };
      await callSql(db.sql, 'complete', report);
      const { rows } = await db.pool.query(
        'select result = $2::jsonb as is_same from leasehold.finished_jobs where job_id = $1',
        [jobId, JSON.stringify(result)],
      );
      expect(rows).toEqual([{ is_same: true }]);
    },
  );

  test('names a plain result after its routine', async () => {
    expect(await callSql(db.sql, 'has_due', { queue: 'none' })).toEqual([{ has_due: false }]);
  });

  test('builds its text from the catalogue alone, and passes the options on', async () => {
    const query = vi.fn<Sql['query']>(async () => []);
    const sql = { query } as Sql;
    const options = { signal: new AbortController().signal };
    const hostile = { actor: 'x', limit: 1, queue: 'q', 'x => 1); --': 1 };
    await callSql(sql, 'reap', { queue: 'q', limit: 1, actor: 'x' }, options);
    await callSql(sql, 'reap', hostile, options);
    const text: unknown = expect.stringContaining(
      'reap(p_queue => $1, p_limit => $2, p_actor => $3)',
    );
    expect(query.mock.calls).toEqual(Array(2).fill([text, ['q', 1, 'x'], options]));
  });
});
