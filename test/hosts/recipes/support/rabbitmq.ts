/** Runs Debian's RabbitMQ for one test, with its own ports and data, on loopback. */
import { existsSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';

import { freePort } from '../../../../infra/dev/processes.ts';
import { startProgram, type Program } from '../../../support/program.ts';
import { createFolder } from '../../support/sample-app.ts';

/** The script of this name in `/usr/sbin` would switch to the system's user and data. */
const SERVER = '/usr/lib/rabbitmq/bin/rabbitmq-server';
export const HAS_RABBITMQ = existsSync(SERVER);

/** Prepares a broker, which is down until you call `start`. It keeps its data when it is killed. */
export async function createRabbitMq() {
  const folder = createFolder();
  const [port, distPort, epmdPort] = [await freePort(), await freePort(), await freePort()];
  writeFileSync(join(folder, 'rabbitmq.conf'), `listeners.tcp.1 = 127.0.0.1:${port}\n`);
  const env = {
    PATH: process.env['PATH'],
    HOME: folder,
    LANG: 'C.UTF-8',
    ERL_EPMD_ADDRESS: '127.0.0.1',
    ERL_EPMD_PORT: String(epmdPort),
    // Unlike RabbitMQ's own variable for flags, this also reaches the helper node that it starts.
    ERL_FLAGS: '-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}',
    RABBITMQ_NODENAME: `test${port}@localhost`,
    RABBITMQ_DIST_PORT: String(distPort),
    RABBITMQ_CONF_ENV_FILE: join(folder, 'none'),
    RABBITMQ_CONFIG_FILE: join(folder, 'rabbitmq.conf'),
    RABBITMQ_ENABLED_PLUGINS_FILE: join(folder, 'plugins'),
    RABBITMQ_MNESIA_BASE: join(folder, 'data'),
    RABBITMQ_LOG_BASE: folder,
    RABBITMQ_LOGS: '-',
  };
  // Erlang would start its port mapper as a daemon, which outlives the test.
  const epmd = startProgram('epmd', ['-d'], { cwd: folder, env });
  endAfterTest(epmd);
  await epmd.until('epmd running');

  let server: Program | undefined;
  return {
    port,
    start: async () => {
      server = startProgram(SERVER, [], { cwd: folder, env });
      endAfterTest(server);
      await server.until('Server startup complete');
    },
    freeze: () => server?.signal('SIGSTOP'),
    kill: async () => {
      server?.signal('SIGKILL');
      await server?.exit;
    },
  };
}

export function endAfterTest(program: Program): void {
  onTestFinished(async () => {
    program.signal('SIGKILL');
    await program.exit;
  });
}

/** Starts a TCP proxy, which shows what a client has sent, and can lose it. */
export async function startProxy(upstreamPort: number) {
  const clients = new Set<Socket>();
  let sent = '';
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ host: '127.0.0.1', port: upstreamPort, noDelay: true });
    clients.add(client);
    client.on('data', (data) => (sent += data.toString('latin1')));
    client.pipe(upstream).pipe(client);
    client.on('error', () => {}).on('close', () => upstream.destroy());
    upstream.on('error', () => client.destroy());
  });
  const port = await freePort();
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
  onTestFinished(() => {
    for (const client of clients) client.destroy();
    server.close();
  });
  return {
    port,
    untilSent: (text: string) =>
      expect.poll(() => sent.includes(text), { timeout: 120_000 }).toBe(true),
    /** Drops all that the open connections send from now on, but keeps them open, as a firewall may. */
    silence: () => clients.forEach((client) => client.unpipe().resume()),
  };
}
