/** Finds and stops processes on this machine, and finds free ports for them. */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:net';

/** The command line of a running process, with spaces between its words, or `''` if there is no such process. */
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

/** Sends a signal to a process, and first to those that it has started, directly or through others. */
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
      // It has ended.
    }
  }
}

/** The id and the parent's id of every process. */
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
    // The name in parentheses may contain spaces. The state and the parent's id come after it.
    return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]);
  } catch {
    return 0;
  }
}

function ps(args: readonly string[]): string {
  return spawnSync('ps', args, { encoding: 'utf8' }).stdout ?? '';
}

/**
 * Finds a free TCP port on 127.0.0.1. Another process may take it before you use it. Then ask for another one.
 *
 * @param wanted check only this port, and reject if it is taken
 */
export function freePort(wanted = 0): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once('error', reject);
    server.listen(wanted, '127.0.0.1', () => {
      const address = server.address();
      server.close(() => {
        if (address === null || typeof address === 'string')
          reject(new Error('No port was given.'));
        else resolve(address.port);
      });
    });
  });
}

type Stop = () => Promise<void> | void;

/** Stops everything that was started, in reverse order, after Ctrl-C, a signal or an error. */
export interface Shutdown {
  /** Registers how to stop something that was started. */
  add(name: string, stop: Stop): void;
  /** Stops everything. A second call waits for the first. */
  run(): Promise<void>;
}

/** After this time, continue with the next one. */
const STOP_TIMEOUT_MS = 10_000;

export function createShutdown(onFailure: (name: string, error: unknown) => void): Shutdown {
  const stops: (readonly [name: string, stop: Stop])[] = [];
  let running: Promise<void> | undefined;
  const stopAll = async (): Promise<void> => {
    for (const [name, stop] of stops.toReversed()) {
      try {
        await withTimeout(STOP_TIMEOUT_MS, stop());
      } catch (error) {
        onFailure(name, error);
      }
    }
  };
  return {
    add: (name, stop) => void stops.push([name, stop]),
    run: () => (running ??= stopAll()),
  };
}

async function withTimeout(milliseconds: number, work: Promise<void> | void): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(
      () => reject(new Error(`did not stop within ${milliseconds} ms`)),
      milliseconds,
    );
  });
  try {
    await Promise.race([work, late]);
  } finally {
    clearTimeout(timer);
  }
}
