/** The process that adds or runs one row's jobs in one system. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Payload } from '../package/systems.ts';
import { serveCommands } from '../support/app-process.ts';
import { countStartUpJobs, monotonicMs } from '../support/phases.ts';
import { JOB_MS, ORDERING_KEYS, PARENT, SLOTS, type Row, type SystemName } from './rows.ts';
import { OPEN } from './systems.ts';

export interface AppOptions {
  readonly system: SystemName;
  readonly row: Row;
  readonly jobs: number;
}

export type Commands = typeof commands;

const { system: name, row, jobs } = JSON.parse(process.argv[2] ?? '') as AppOptions;
const payloads = Array.from({ length: jobs }, (_, index) => ({ index }));
const allRan = Promise.withResolvers<void>();
const failed = new Set<number>();
const done = new Set<number>();
const startUpJobs = countStartUpJobs(jobs, SLOTS);
let running = 0;
let warmAt = Number.NaN;
const system = await OPEN[name]({ row, payloads, work });

const commands = {
  /** Returns the ms that it took. */
  add: async () => {
    await system.prepare?.();
    const begun = performance.now();
    await system.add();
    return performance.now() - begun;
  },
  /** Returns the time at which the start-up ended. */
  runAll: async () => {
    await Promise.all([system.start(), allRan.promise]);
    return warmAt;
  },
};
serveCommands(commands);

async function work({ index }: Payload): Promise<void> {
  if (row === 'fails-once' && !failed.has(index)) {
    failed.add(index);
    throw new Error('connect ECONNREFUSED');
  }
  const fault = findFault(index);
  if (fault !== undefined) allRan.reject(new Error(`${name} started job ${index} ${fault}.`));
  running += 1;
  await sleep(JOB_MS);
  running -= 1;
  if (done.add(index).size === startUpJobs) warmAt = monotonicMs();
  if (done.size === jobs + (row === 'children' ? 1 : 0)) allRan.resolve();
}

/** A setting that is fast because it breaks the row's rules must not win. */
function findFault(index: number): string | undefined {
  if (running === SLOTS) return 'without a free slot';
  if (done.has(index)) return 'twice';
  if (index === PARENT.index && done.size < jobs) return 'before its children had ended';
  if (row === 'ordering-keys' && index >= ORDERING_KEYS && !done.has(index - ORDERING_KEYS))
    return 'out of order';
  return undefined;
}
