import { migrate } from '../../../../infra/migrate.ts';
import { ROUTER_BINARIES } from './plproxy.ts';
import { startServer, type Server } from './server.ts';

/** Two migrated Postgres 18, and a Postgres 15 that has PL/Proxy. */
export interface Cluster {
  readonly router: Server;
  readonly home: Server;
  readonly second: Server;
  readonly addresses: {
    readonly router: string;
    readonly databases: { readonly home: string; readonly second: string };
  };
  /** Starts each server that is stopped, killed or frozen. */
  startAll(): Promise<void>;
  close(): Promise<void>;
}

/**
 * Starts the three servers. The shard router is still empty.
 *
 * @example
 * const cluster = await startCluster();
 * await setUpRouter({ ...cluster.addresses, place: { emails: 'second' } });
 */
export async function startCluster(): Promise<Cluster> {
  const servers = await Promise.all([
    startServer('router', ROUTER_BINARIES),
    startDatabase('home'),
    startDatabase('second'),
  ]);
  const [router, home, second] = servers;
  return {
    router,
    home,
    second,
    addresses: { router: router.pgUrl, databases: { home: home.pgUrl, second: second.pgUrl } },
    startAll: async () => void (await Promise.all(servers.map((server) => server.start()))),
    close: async () => void (await Promise.all(servers.map((server) => server.drop()))),
  };
}

async function startDatabase(name: string): Promise<Server> {
  const server = await startServer(name);
  await migrate({ connectionString: server.pgUrl, log: () => undefined });
  return server;
}
