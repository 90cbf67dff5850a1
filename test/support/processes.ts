import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';

import { commandLine, listProcesses } from '../../infra/dev/processes.ts';

/** Ids of the running child processes whose command line contains `text`. */
export function findChildren(parent: number, text = ''): number[] {
  return listProcesses()
    .filter(([pid, itsParent]) => itsParent === parent && isAlive(pid))
    .map(([pid]) => pid)
    .filter((pid) => commandLine(pid).includes(text));
}

/** Ids of all other running processes whose command line contains `text`. */
export function processesWith(text: string): number[] {
  return listProcesses()
    .map(([pid]) => pid)
    .filter((pid) => pid !== process.pid && commandLine(pid).includes(text));
}

/** Whether a process with this id is running. A zombie has no command line and does not count. */
export function isAlive(pid: number): boolean {
  return commandLine(pid) !== '';
}

/** Kills a child with SIGKILL, and resolves when it has ended. */
export async function kill(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill('SIGKILL');
  await ended;
}
