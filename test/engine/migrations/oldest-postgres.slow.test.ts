/** The oldest Postgres that we support runs the migrations, the SQL functions, and the driver over TCP. */
import { chmodSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { OLDEST_POSTGRES } from '../../../functions/platforms/node/migrations/sql.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { JobHistory } from '../../../shared/api/history.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { append, pendingCount, relay } from '../outbox/support/outbox.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { advanceClock, installTestClock, useRealDate } from '../../support/clock.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

/** Where Debian installs it. */
const BINARIES = `/usr/lib/postgresql/${OLDEST_POSTGRES}`;
const found = existsSync(join(BINARIES, 'bin/postgres'));
const reason = found ? '' : ` (left out: install the package postgresql-${OLDEST_POSTGRES})`;

useRealDate();

describe.runIf(found)(`Postgres ${OLDEST_POSTGRES}${reason}`, () => {
  let folder: string;
  let postgres: Postgres;
  let pool: pg.Pool;
  let sql: Sql;
  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'leasehold-oldest-'));
    chmodSync(folder, 0o755); // Postgres may run as another user
    postgres = await startPostgres({ dataDir: folder, binaries: BINARIES });
    const { host, port, user, password } = postgres;
    const connectionString = `postgres://${user}:${password}@${host}:${port}/postgres`;
    pool = new pg.Pool({ connectionString });
    await installTestClock(pool);
    await migrate({ connectionString });
    sql = createPgSql(pool, NODE_PORTS);
  });
  afterAll(async () => {
    await pool.end();
    await postgres.stop();
    rmSync(folder, { recursive: true, force: true });
    rmSync(postgres.cluster, { recursive: true, force: true });
  });

  async function historyOf(jobId: string): Promise<readonly string[] | undefined> {
    const history: JobHistory | null = await callValue(sql, 'job_history', {
      job_id: jobId,
      after: null,
      limit: 10,
    });
    return history?.events.map(({ type }) => type);
  }

  test('runs jobs that succeed and jobs that fail', async () => {
    const { rows } = await pool.query<{ server_version: string }>('show server_version');
    expect(rows[0]?.server_version).toMatch(new RegExp(`^${OLDEST_POSTGRES}\\.`));
    const good = await addJob(sql);
    const { owner, fencing_token: fencingToken } = await claimJob(sql);
    const ended = await callRow(sql, 'complete', {
      job_id: good,
      owner,
      fencing_token: fencingToken,
      result: 'sent',
    });
    expect(ended.outcome).toBe('succeeded');
    expect(await historyOf(good)).toEqual(['created', 'claimed', 'completed']);

    const bad = await addJob(sql);
    const held = await claimJob(sql);
    const error = { code: 'timeout', message: 'no answer' };
    await callRow(sql, 'fail', { ...held, job_id: bad, error, class: 'transient' });
    expect(await historyOf(bad)).toEqual(['created', 'claimed', 'failed']);
  });

  test('adds the jobs of a schedule', async () => {
    await callValue(sql, 'put_schedule', {
      schedule: {
        name: 'nightly',
        cron: '* * * * *',
        time_zone: 'UTC',
        queue: 'reports',
        type: 'report',
        payload: null,
      },
      next_slot_at: new Date(Date.now() + 60_000).toISOString(),
      actor: 'test',
    });
    await advanceClock(pool, '2 min');
    const fired = await fireSchedules({
      sql,
      ...NODE_PORTS,
      handlers: createRegistry([]),
    });
    expect(fired).toMatchObject({ decided: 1, failed: 0 });
    const { job_id: jobId } = await claimJob(sql, 'reports');
    expect(await historyOf(jobId)).toEqual(['created', 'claimed']);
  });

  test('publishes events, and keeps those that the receiver rejects', async () => {
    for (const aggregateId of ['good', 'bad']) await append(sql, { aggregateId });
    await relay(sql, {
      publish: async ({ aggregateId }) =>
        aggregateId === 'good'
          ? { outcome: 'published' }
          : { outcome: 'rejected', error: { code: 'http_400', message: 'no' } },
    });
    expect(await pendingCount(pool)).toBe(1);
    const { rows } = await pool.query<{ metrics: unknown }>(
      'select leasehold.outbox_metrics() as metrics, leasehold.metrics()',
    );
    expect(rows).toHaveLength(1);
  });
});
