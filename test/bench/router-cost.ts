import pg from 'pg';
import { setUpRouter } from '../../infra/router/set-up-router.ts';
import { startCluster } from '../hosts/router/support/cluster.ts';
import { NO_PLPROXY, runsRouterTests } from '../hosts/router/support/plproxy.ts';
import { BATCHED, PLAIN } from './feature-cost/features.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { spreadText } from './support/stats.ts';
import { plainSql, QUEUE } from './support/systems/leasehold-calls.ts';

export const routerCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'router-cost',
  summary:
    'processor time of the shard router per job, beside that of a database; starts its own servers',
  full: { jobs: 200, repeats: 9 },
  short: { jobs: 50, repeats: 1 },
  run: async ({ progress }, { jobs, repeats }) => {
    if (!runsRouterTests()) throw new Error(NO_PLPROXY);
    const cluster = await startCluster();
    const clients = {
      'the shard router alone': new pg.Client(cluster.router.pgUrl),
      'its database, called directly': new pg.Client(cluster.second.pgUrl),
    };
    try {
      await setUpRouter({ ...cluster.addresses, place: { [QUEUE]: 'second' } });
      await Promise.all(Object.values(clients).map((client) => client.connect()));
      const variants = [PLAIN, BATCHED].flatMap(({ name, run }) =>
        Object.entries(clients).map(([place, client]) => ({
          name: `${name}: ${place}`,
          measure: async () => {
            const usedMicros = await openBackendTime(client);
            const before = await usedMicros();
            await run(plainSql(client), QUEUE, jobs);
            return ((await usedMicros()) - before) / jobs;
          },
        })),
      );
      const rounds = await interleave(variants, { repeats, warmUps: 1, progress, what: 'router' });
      const rows = [...rounds].map(([name, micros]) => [name, spreadText(micros)]);
      const title = 'Add, claim and complete: processor time per job';
      return { tables: [{ title, columns: ['what', 'µs, median (min–max)'], rows }], targets: [] };
    } finally {
      await Promise.all(Object.values(clients).map((client) => client.end()));
      await cluster.close();
    }
  },
};
