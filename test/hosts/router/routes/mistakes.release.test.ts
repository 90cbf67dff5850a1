import { expect, test } from 'vitest';
import { guardSql } from '../../../../infra/router/guard.ts';
import { moveQueues } from '../../../../infra/router/move/move-queues.ts';
import { setUpRouter } from '../../../../infra/router/set-up-router.ts';
import { migrate } from '../../../../infra/migrate.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { startProgram } from '../../../support/program.ts';
import { openSession, valueOf } from '../move/support/two-databases.ts';
import type { Server } from '../support/server.ts';
import { call, useCluster } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';
import { userWith } from '../../../support/database.ts';

withRouter('mistakes of operators and callers', () => {
  const cluster = useCluster();

  test('a new shard router finds the queues of a lost one, and needs all their databases', async () => {
    await addJob(cluster.router.sql, { queue: 'in-second' });
    const router = await createDatabase(cluster.router);
    await expect(
      setUpRouter({ router: router.pgUrl, databases: { home: cluster.home.pgUrl } }),
    ).rejects.toThrow('"in-second" lives in none of these databases');
    await setUpRouter({ ...cluster.addresses, router: router.pgUrl });
    const session = await openSession(router, '');
    const { rows } = await session.query(`select leasehold.has_due('in-second')`);
    expect(rows).toEqual([{ has_due: true }]);
  });

  test('a move refuses a database that the shard router does not use', async () => {
    await addJob(cluster.router.sql, { queue: 'orders' });
    const staging = await createDatabase(cluster.second);
    await migrate({ connectionString: staging.pgUrl, log: () => undefined });
    await openSession(staging, guardSql('second'));
    const databases = { ...cluster.addresses.databases, second: staging.pgUrl };
    await expect(
      moveQueues({ ...cluster.addresses, databases }, { queues: ['orders'], to: 'second' }),
    ).rejects.toThrow('DATABASE_URL_SECOND differs');
    expect(await call(cluster.router, 'has_due', 'orders')).toEqual([true]);
  });

  test('a move refuses an invalid name, and a queue that an outdated shard router expects in the wrong database', async () => {
    const move = (queue: string) =>
      moveQueues(cluster.addresses, { queues: [queue], to: 'second' });
    await expect(move('')).rejects.toThrow('give 1 to 128 characters');
    await valueOf(cluster.home, `leasehold_guard.set_state('{gone}', 'away')`);
    await expect(move('gone')).rejects.toThrow('The shard router is out of date');
  });

  test('the date style of a caller does not change when its job is due', async () => {
    const due = new Date(Date.now() + 86_400_000);
    await openSession(
      cluster.router,
      `set datestyle = 'sql, dmy'; set timezone = 'Asia/Kolkata';
       select leasehold.enqueue(leasehold.new_job_id(), 'dated', 't', '{}', p_run_at => '${due.toISOString()}') /* autocommit */`,
    );
    expect(
      await valueOf(cluster.home, `select run_at from leasehold.jobs where queue = 'dated'`),
    ).toEqual(due);
  });

  test('a reader with a short time-out does not stop the claims of a database', async () => {
    await addJob(cluster.router.sql, { queue: 'in-second' });
    const blocker = await openSession(cluster.second, 'begin; lock leasehold.queues');
    const reader = await openSession(
      cluster.router,
      `set role ${await userWith(cluster.router.pool, 'reader')}; set statement_timeout = 2000`,
    );
    await expect(reader.query(`select leasehold.queue_document('in-second')`)).rejects.toThrow(
      'not available',
    );
    await blocker.query('commit');
    expect(await call(cluster.router, 'claim', 'in-second', 'w', crypto.randomUUID())).toHaveLength(
      1,
    );
  });

  test.each(['SIGINT', 'SIGTERM'] as const)(
    '%s ends a freeze, also when npx sends it again',
    async (signal) => {
      await addJob(cluster.router.sql, { queue: 'in-home' });
      const blocker = await openSession(
        cluster.second,
        'begin; lock leasehold.queues in share mode',
      );
      const move = startProgram(
        process.execPath,
        'infra/cli/main.ts router move in-home --to second'.split(' '),
        {
          cwd: '.',
          env: {
            DATABASE_URL: cluster.router.pgUrl,
            DATABASE_URL_HOME: cluster.home.pgUrl,
            DATABASE_URL_SECOND: cluster.second.pgUrl,
          },
        },
      );
      await move.until('Writes are waiting');
      move.signal(signal);
      await move.until('Stopping');
      move.signal(signal);
      await blocker.query('commit');
      expect(await move.exit).toBe(1);
      await addJob(cluster.home.sql, { queue: 'in-home' });
      expect(
        await valueOf(cluster.router, 'select count(*)::int from leasehold_router.unfinished_move'),
      ).toBe(0);
    },
  );
});

async function createDatabase({ pool, pgUrl }: Server): Promise<{ pgUrl: string }> {
  await pool.query('create database other');
  return { pgUrl: new URL('other', pgUrl).href };
}
