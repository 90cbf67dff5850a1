import { setUpRouter } from '../../../../infra/router/set-up-router.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { startCluster, type Cluster } from './cluster.ts';

/** For `expect.poll`: enough time for a restart, and for the shard router to notice it. */
export const POLLING = { timeout: 60_000, interval: 100 };

/** Starts a cluster with its shard router. The queue `in-home` lives at home, and `in-second` in the second database. */
export async function startWithTwoQueues(timeoutSeconds = 6): Promise<Cluster> {
  const cluster = await startCluster();
  await setUpRouter({ ...cluster.addresses, place: { 'in-second': 'second' }, timeoutSeconds });
  return cluster;
}

/** The shard router as the database of a harness. Closing the harness closes the cluster. */
export function routerOf(cluster: Cluster): { readonly database: TestDatabase } {
  return { database: { ...cluster.router, drop: () => cluster.close() } };
}
