/** What `onAlert` and a monitor tell when the pool or the database is in trouble. */
import pg from 'pg';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Alert } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';
import { useDatabase } from '../../support/fixture.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'shared' });
beforeEach(() => {
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', LEASEHOLD_AUTH_SECRET);
});

const plain = defineJob({ type: 'plain', run: () => undefined });
const getOptions = () => ({
  jobs: [plain],
  database: db.pool,
  ...NO_GRACE,
  logger: new RecordingLog(),
});

function monitor(
  app: { fetch(request: Request): Promise<Response> },
  token: string,
  query = '?check=work',
) {
  const headers = { authorization: `Bearer ${token}` };
  return app.fetch(new Request(`https://app.test/leasehold/v1/ready${query}`, { headers }));
}

test('a read-only database fails the monitor, and has recovered only after a write', async () => {
  let mode = 'on';
  const database = new pg.Pool({ connectionString: db.pgUrl, maxUses: 1 });
  database.on(
    'connect',
    (client) => void client.query(`set default_transaction_read_only = ${mode}`),
  );
  const options = { ...getOptions(), database };
  const jobs = leasehold(options);
  const token = await signToken('read');
  onTestFinished(() => database.end());
  expect(await (await monitor(jobs, token)).json()).toMatchObject({
    status: 503,
    detail: expect.stringContaining('read-only') as string,
  });
  expect((await monitor(jobs, token, '')).status).toBe(200);
  expect(options.logger.events).toContain('database_unavailable');
  expect(options.logger.events).not.toContain('database_recovered');
  mode = 'off';
  expect((await monitor(jobs, token)).status).toBe(200);
  await jobs.enqueue(plain);
  expect(options.logger.events).toContain('database_recovered');
});

test('a pool that is used up is critical, although no job is due', async () => {
  const database = new pg.Pool({
    connectionString: db.pgUrl,
    max: 1,
    connectionTimeoutMillis: 1000,
  });
  const alerts: Alert[] = [];
  const options = { ...getOptions(), database };
  const running = await leasehold({ ...options, onAlert: (alert) => alerts.push(alert) }).start({
    pollInterval: '100 ms',
  });
  // The worker's first statements may keep the connection for longer than the pool waits.
  const held = await vi.waitFor(() => database.connect(), 20_000);
  const connect = vi.spyOn(database, 'connect');
  try {
    for (let minute = 0; minute < 4; minute += 1) {
      connect.mockClear();
      await expect
        .poll(() => connect.mock.settledResults.some(({ type }) => type === 'rejected'), {
          timeout: 20_000,
        })
        .toBe(true);
      await advanceClock(db.pool, '1 min');
    }
    await expect
      .poll(() => alerts, { timeout: 20_000 })
      .toMatchObject([
        { severity: 'critical', message: expect.stringContaining('no free connection') as string },
      ]);
  } finally {
    held.release();
    await running.stop();
    await database.end();
  }
});
