/** The process of one system. It loads that system's code, and then carries out the commands of the benchmark. */
import { setTimeout as sleep } from 'node:timers/promises';
import { serveCommands } from '../support/app-process.ts';
import { countStartUpJobs, monotonicMs } from '../support/phases.ts';
import { GAP_MS, LOADS, type Load, type SystemName } from './loads.ts';
import { OPEN, type Payload } from './systems.ts';

export interface AppOptions {
  readonly system: SystemName;
  readonly load: string;
  readonly jobs: number;
  readonly port: number;
}

export type Commands = typeof commands;

const options = JSON.parse(process.argv[2] ?? '') as AppOptions;
const load = LOADS.find(({ name }) => name === options.load) as Load;
const allRan = Promise.withResolvers<void>();
const ran = new Set<number>();
const latencies: number[] = [];
const startUpJobs = countStartUpJobs(options.jobs, load.concurrency);
let warmAt = Number.NaN;
const system = await OPEN[options.system]({ load, run, port: options.port });

const commands = {
  fill: () => system.fill(load.kind === 'backlog' ? payloads() : []),
  start: () => system.start(),
  /** One call per job, and as many calls at once as jobs may run. */
  addAll: async () => {
    const left = payloads().values();
    const addRest = async (): Promise<void> => {
      for (const payload of left) await system.add(payload);
    };
    await Promise.all(Array.from({ length: load.concurrency }, addRest));
  },
  /** The gaps are random, so that they don't keep step with a poll. The first job opens the connections, and is not timed. */
  addSlowly: async () => {
    for (const { index } of payloads()) {
      await system.add(index === 0 ? { index } : { index, addedAt: monotonicMs() });
      await sleep(GAP_MS * (0.5 + Math.random()));
    }
  },
  /** Waits until each handler has run. Returns when the start-up ended, and for the jobs that were timed, the ms from adding to starting. */
  untilAllRan: () => allRan.promise.then(() => ({ warmAt, latencies })),
  processorMicros: () => {
    const { user, system: kernel } = process.cpuUsage();
    return Promise.resolve(user + kernel);
  },
};

serveCommands(commands);

async function run({ index, addedAt }: Payload): Promise<void> {
  if (addedAt !== undefined) latencies.push(monotonicMs() - addedAt);
  const ms = load.waitMs?.(index) ?? 0;
  if (ms > 0) await sleep(ms);
  if (ran.add(index).size === startUpJobs) warmAt = monotonicMs();
  if (ran.size === options.jobs) allRan.resolve();
}

function payloads(): Payload[] {
  return Array.from({ length: options.jobs }, (_, index) => ({ index }));
}
