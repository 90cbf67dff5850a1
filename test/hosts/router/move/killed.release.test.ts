import { expect, test } from 'vitest';

import { moveQueues } from '../../../../infra/router/move/move-queues.ts';
import type { Phase } from '../../../../infra/router/move/session.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import type { Server } from '../support/server.ts';
import { call, useCluster } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';
import { runOnce, valueOf } from './support/two-databases.ts';
import type { Hooks } from './support/two-databases.ts';

withRouter('a move whose command is killed', () => {
  const cluster = useCluster();
  const move = (queue: string, hooks: Hooks = {}) =>
    moveQueues(cluster.addresses, { queues: [queue], to: 'second', onProgress: runOnce(hooks) });
  const disconnect = async (...servers: Server[]): Promise<void> => {
    const terminate = `select pg_terminate_backend(pid, 10000) from pg_stat_activity where application_name = 'leasehold move'`;
    await Promise.all(servers.map(({ pool }) => pool.query(terminate)));
  };
  const killMove = async (queue: string, phase: Phase): Promise<void> => {
    await addJob(cluster.router.sql, { queue });
    const kill = async (): Promise<never> => {
      await disconnect(cluster.router, cluster.home, cluster.second);
      throw new Error('killed');
    };
    await expect(move(queue, { [phase]: kill })).rejects.toThrow('killed');
  };
  const jobsIn = (server: Server, queue: string) =>
    valueOf(server, 'select count(*)::int from leasehold.jobs where queue = $1', queue);

  test.for([
    ['copied', 'home'],
    ['committed', 'second'],
  ] as const)(
    'in the phase "%s" lets the next write continue in "%s"',
    async ([phase, database]) => {
      await killMove(phase, phase);
      await addJob(cluster.router.sql, { queue: phase });
      expect(await jobsIn(cluster[database], phase)).toBe(2);
      expect(
        await call(cluster.router, 'claim', phase, 'w', crypto.randomUUID(), 60, null, 9),
      ).toHaveLength(2);
      await move(phase);
      expect([await jobsIn(cluster.home, phase), await jobsIn(cluster.second, phase)]).toEqual([
        0, 2,
      ]);
    },
  );

  test('ends with the next tick, for code that connects directly', async () => {
    await killMove('direct', 'frozen');
    await call(cluster.router, 'check_environment', 'test');
    await addJob(cluster.home.sql, { queue: 'direct' });
    expect(await jobsIn(cluster.home, 'direct')).toBe(2);
  });

  test('is left alone while its commit can still come', async () => {
    await addJob(cluster.router.sql, { queue: 'alive' });
    const copied = async (): Promise<void> => {
      await disconnect(cluster.router, cluster.home);
      await call(cluster.router, 'check_environment', 'test');
    };
    await expect(move('alive', { copied })).rejects.toThrow(/connection/i);
    await addJob(cluster.router.sql, { queue: 'alive' });
    expect([await jobsIn(cluster.home, 'alive'), await jobsIn(cluster.second, 'alive')]).toEqual([
      1, 2,
    ]);
  });
});
