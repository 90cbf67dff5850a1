import { setUpFront } from '../../../infra/front/set-up-front.ts';
import type { TestDatabase } from '../../support/database.ts';
import { startCluster, type Cluster } from './cluster.ts';

/** For `expect.poll`: enough time for a restart, and for the front to notice it. */
export const PATIENTLY = { timeout: 60_000, interval: 100 };

/** Starts a cluster with its front. The queue `in-home` lives at home, and `in-second` in the second database. */
export async function startWithTwoQueues(timeoutSeconds = 6): Promise<Cluster> {
  const cluster = await startCluster();
  await setUpFront({ ...cluster.addresses, place: { 'in-second': 'second' }, timeoutSeconds });
  return cluster;
}

/** The front as the database of a harness. Closing the harness closes the cluster. */
export function frontOf(cluster: Cluster): { readonly database: TestDatabase } {
  return { database: { ...cluster.front, drop: () => cluster.close() } };
}
