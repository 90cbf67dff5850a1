/** Starts a local NATS server for the tests and the example. Requires the `nats-server` binary, which Debian packages. */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';

import { freePort, untilReady } from './processes.ts';

export const NO_NATS_SERVER =
  'nats-server is not installed. On Debian: apt-get install nats-server';

export interface NatsServer {
  /** The TCP address to pass to `connect`, in the form `127.0.0.1:<port>`. */
  readonly address: string;
  /** The URL for WebSocket connections, in the form `ws://127.0.0.1:<port>`. */
  readonly webSocketUrl: string;
  /** Stops the server cleanly. */
  stop(): Promise<void>;
  /** Kills the server with SIGKILL. */
  kill(): Promise<void>;
  /** Restarts a stopped server with the same ports and streams. */
  restart(): Promise<void>;
}

export interface NatsServerOptions {
  /** The folder that stores the streams and the configuration file. Created if it doesn't exist. */
  readonly folder: string;
  /** Additional lines for the configuration file. */
  readonly configuration?: readonly string[];
}

/** Returns the path of the `nats-server` binary, or undefined if it isn't installed. */
export function natsServerBinary(): string | undefined {
  const folders = [...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin', '/usr/local/bin'];
  return folders
    .filter((folder) => folder !== '')
    .map((folder) => join(folder, 'nats-server'))
    .find((file) => existsSync(file));
}

/**
 * Starts a NATS server with JetStream, listening on free ports on 127.0.0.1. The server is killed when this process exits.
 *
 * @throws if `nats-server` isn't installed or fails to start. A startup error includes the server's output
 */
export async function startNatsServer({
  folder,
  configuration = [],
}: NatsServerOptions): Promise<NatsServer> {
  const binary = natsServerBinary();
  if (binary === undefined) throw new Error(NO_NATS_SERVER);
  mkdirSync(folder, { recursive: true });
  const file = join(folder, 'nats.conf');
  const [port, webSocketPort] = [await freePort(), await freePort()];
  writeFileSync(
    file,
    [
      `listen: "127.0.0.1:${port}"`,
      `jetstream { store_dir: ${JSON.stringify(join(folder, 'streams'))} }`,
      `websocket { listen: "127.0.0.1:${webSocketPort}", no_tls: true }`,
      ...configuration,
      '',
    ].join('\n'),
  );
  let running = await launch(binary, file);
  const stopWithParent = (): void => void running.kill('SIGKILL');
  process.once('exit', stopWithParent);
  const end = async (signal: 'SIGTERM' | 'SIGKILL'): Promise<void> => {
    if (running.exitCode !== null || running.signalCode !== null) return;
    const ended = once(running, 'exit');
    running.kill(signal);
    await ended;
  };
  return {
    address: `127.0.0.1:${port}`,
    webSocketUrl: `ws://127.0.0.1:${webSocketPort}`,
    stop: () => end('SIGTERM'),
    kill: () => end('SIGKILL'),
    restart: async () => {
      running = await launch(binary, file);
    },
  };
}

async function launch(binary: string, file: string): Promise<ChildProcess> {
  const child = spawn(binary, ['--config', file], { stdio: ['ignore', 'ignore', 'pipe'] });
  await untilReady('nats-server', child, 'Server is ready');
  return child;
}
