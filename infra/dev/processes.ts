/** Finds and stops processes on this machine, and finds free ports for them. */
import { spawnSync } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:net';

import { waitAtMost } from '../../shared/lib/async.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';

/** Returns a process's command line as a space-separated string, or `''` if the process doesn't exist. */
export function commandLine(pid: number): string {
  if (existsSync('/proc/self/cmdline')) {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim();
    } catch {
      return '';
    }
  }
  return ps(['-o', 'command=', '-p', String(pid)]).trim();
}

/** Sends a signal to all of a process's descendants, and then to the process itself. */
export function signalTree(ancestor: number, signal: NodeJS.Signals): void {
  const all = listProcesses();
  const found = [ancestor];
  for (const one of found) {
    found.push(...all.filter(([, itsParent]) => itsParent === one).map(([pid]) => pid));
  }
  for (const pid of [...found.slice(1), ancestor]) {
    try {
      process.kill(pid, signal);
    } catch {
      // The process has already exited.
    }
  }
}

/** Lists the pid and parent pid of every process. */
export function listProcesses(): [pid: number, parent: number][] {
  if (existsSync('/proc/self/stat')) {
    return readdirSync('/proc')
      .filter((name) => /^\d+$/.test(name))
      .map((name) => [Number(name), readParent(name)]);
  }
  return ps(['-axo', 'pid=,ppid='])
    .trim()
    .split('\n')
    .map((line) => line.trim().split(/\s+/).map(Number))
    .map(([pid = 0, parent = 0]) => [pid, parent]);
}

function readParent(pid: string): number {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // Skip past the parenthesized process name, which may contain spaces. The next fields are the state and the parent pid.
    return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]);
  } catch {
    return 0;
  }
}

function ps(args: readonly string[]): string {
  return spawnSync('ps', args, { encoding: 'utf8' }).stdout ?? '';
}

/** Stay below the ephemeral port range. Otherwise an outgoing connection could take our port before the server listens. */
const PORTS = { from: 12_000, to: 32_768, tries: 100 };

/**
 * Finds a free TCP port on 127.0.0.1, and reserves it until this process exits. No other call to `freePort` will return the same
 * port, even in another process.
 *
 * The reservation matters because the server may take seconds to start listening, or may restart. As a lock, we bind the UDP port
 * with the same number. That leaves the TCP port free, and the operating system releases the lock even if we crash.
 *
 * @param wanted a specific port to reserve. If it is taken, the promise rejects
 */
export async function freePort(wanted = 0): Promise<number> {
  for (let tries = 1; ; tries += 1) {
    const port = wanted || randomInt(PORTS.from, PORTS.to);
    const lock = createSocket('udp4').unref();
    try {
      await once(lock.bind(port, '127.0.0.1'), 'listening');
      const server = createServer().listen(port, '127.0.0.1');
      await once(server, 'listening');
      await once(server.close(), 'close');
      return port;
    } catch (error) {
      lock.close();
      if (wanted || tries === PORTS.tries) throw error;
    }
  }
}

const LOG_TAIL_CHARS = 4000;

/** Resolves once a server prints the text `ready` to stderr. If the server exits first, rejects with the tail of its output. */
export function untilReady(name: string, child: ChildProcess, ready: string): Promise<void> {
  return new Promise((resolve, reject) => {
    let tail = '';
    child.once('error', reject);
    // Wait for 'close' rather than 'exit', because the error message may still be in the pipe when 'exit' fires.
    child.once('close', (code, signal) => {
      reject(new Error(`${name} did not start (${signal ?? code}):\n${tail}`));
    });
    child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      tail = (tail + text).slice(-LOG_TAIL_CHARS);
      if (tail.includes(ready)) resolve();
    });
  });
}

type Stop = () => Promise<void> | void;

/** Stops everything that was started, in reverse order. Used to shut down gracefully after Ctrl-C, a signal or an error. */
export interface Shutdown {
  /** Registers a callback that stops a resource. */
  add(name: string, stop: Stop): void;
  /** Runs all the stop callbacks. Later calls just wait for the first call to finish. */
  run(): Promise<void>;
}

/** How long to wait for each stop callback before moving on to the next. */
const STOP_TIMEOUT_MS = 10_000;

export function createShutdown(onFailure: (name: string, error: unknown) => void): Shutdown {
  const stops: (readonly [name: string, stop: Stop])[] = [];
  let running: Promise<void> | undefined;
  const stopAll = async (): Promise<void> => {
    for (const [name, stop] of stops.toReversed()) {
      const outcome = await waitAtMost(webTimer, STOP_TIMEOUT_MS, async () => await stop());
      if (outcome.kind === 'error') onFailure(name, outcome.error);
      if (outcome.kind === 'timeout') onFailure(name, `did not stop within ${STOP_TIMEOUT_MS} ms`);
    }
  };
  return {
    add: (name, stop) => void stops.push([name, stop]),
    run: () => (running ??= stopAll()),
  };
}
