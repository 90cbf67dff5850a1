/** The doctor finds no fault in a healthy database, whatever it holds, on each Postgres. */
import { chmodSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { processInOrder } from '../../functions/package/inbox.ts';
import { defineEvent, defineJob } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { OLDEST_POSTGRES } from '../../functions/platforms/node/migrations/sql.ts';
import { withClient } from '../../infra/cli/with-client.ts';
import { startPostgres } from '../../infra/dev/postgres.ts';
import { migrate } from '../../infra/migrate.ts';
import { useApp } from '../support/app.ts';
import { askDoctor } from '../support/ask-doctor.ts';
import { useRealDate } from '../support/clock.ts';
import { withCli } from '../support/with-cli.ts';

useRealDate();
const cli = await withCli(await useApp());
const OLDEST = `/usr/lib/postgresql/${OLDEST_POSTGRES}`;

const mail = defineJob({ type: 'mail', run: () => undefined });
const placed = defineEvent({
  type: 'order.placed',
  outbox: { aggregateType: 'order', aggregateId: () => '7' },
});
const event = { id: 'a', aggregateType: 'box', aggregateId: '7', version: 1 };
const FILL = {
  jobs: (jobs) => jobs.enqueue(mail),
  events: (jobs) => jobs.publish(placed, {}),
  inbox: (jobs, pool) =>
    processInOrder(pool, { consumer: 'stock', sender: 'shop', jobs, event }, () => undefined),
};

for (const binaries of [undefined, OLDEST]) {
  describe.runIf(!binaries || existsSync(binaries))(
    `Postgres ${binaries ? OLDEST_POSTGRES : 'of the tests'}`,
    () => {
      let server: string;
      let stop: () => Promise<void>;
      beforeAll(async () => {
        const dataDir = mkdtempSync(join(tmpdir(), 'leasehold-healthy-'));
        chmodSync(dataDir, 0o755); // Postgres may run as another user
        const postgres = await startPostgres({ dataDir, binaries });
        server = `postgres://${postgres.user}:${postgres.password}@${postgres.host}:${postgres.port}`;
        stop = async () => {
          await postgres.stop();
          for (const path of [postgres.cluster, dataDir])
            rmSync(path, { recursive: true, force: true });
        };
        await migrate({ connectionString: `${server}/template1` });
      });
      afterAll(() => stop());

      test.for(['', 'jobs', 'events', 'inbox', 'jobs events inbox'])('with "%s"', async (held) => {
        const name = `with_${held.replaceAll(' ', '_')}`;
        await withClient(`${server}/postgres`, (client) => client.query(`create database ${name}`));
        const pool = new pg.Pool({ connectionString: `${server}/${name}` });
        onTestFinished(() => pool.end());
        const jobs = leasehold({ jobs: [mail], database: pool });
        for (const kind of held.split(' ').filter(Boolean)) await FILL[kind](jobs, pool);
        await pool.query(`select leasehold.begin_maintenance('tick', 1)`);

        const env = { DATABASE_URL: `${server}/${name}`, LEASEHOLD_URL: '' };
        const { code, findings } = await askDoctor(cli, { env });
        expect(findings.filter(({ status }) => /warn|fail/.test(status))).toEqual([]);
        expect(findings.find(({ check }) => check === 'database.restore')?.status).toBe('ok');
        expect(code).toBe(0);
      });
    },
  );
}
