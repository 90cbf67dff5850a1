/** Starts a local NATS server for tests and for the example. It uses the program `nats-server`, such as the Debian package. */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';

import { freePort, untilReady } from './processes.ts';

export const NO_NATS_SERVER =
  'nats-server is not installed. On Debian: apt-get install nats-server';

export interface NatsServer {
  /** For `connect` over TCP: `127.0.0.1:<port>`. */
  readonly address: string;
  /** For a connection over a WebSocket: `ws://127.0.0.1:<port>`. */
  readonly webSocketUrl: string;
  /** Stops the server cleanly. */
  stop(): Promise<void>;
  /** Kills the server with SIGKILL. */
  kill(): Promise<void>;
  /** Starts the stopped server again, with the same ports and streams. */
  restart(): Promise<void>;
}

export interface NatsServerOptions {
  /** Folder for the streams and the configuration. It is created if it is missing. */
  readonly folder: string;
  /** Additional lines for the configuration file. */
  readonly configuration?: readonly string[];
}

/** Path of the program `nats-server`, or undefined if it is not installed. */
export function natsServerBinary(): string | undefined {
  const folders = [...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin', '/usr/local/bin'];
  return folders
    .filter((folder) => folder !== '')
    .map((folder) => join(folder, 'nats-server'))
    .find((file) => existsSync(file));
}

/**
 * Starts a NATS server with JetStream on free ports of 127.0.0.1. It ends together with this process.
 *
 * @throws if `nats-server` is not installed, or with the server's output if it does not start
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
