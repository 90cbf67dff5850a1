/** A worker of one of the three systems, for `disruptions.ts`. All run the same handler, which never looks at a signal. */
import { importPeer } from '../../../bench/support/peer-module.ts';
import type { WorkerSettings } from './disruptions.ts';
import type { Untyped } from './systems.ts';

const { system, url, name, options, stopMs } = JSON.parse(
  String(process.argv[2]),
) as WorkerSettings & { name: string };
/** With one slot, a process could not start a second copy anyway. */
const SLOTS = 2;
const mayEnd = Promise.withResolvers<void>();
const ignore = () => undefined;

async function run(): Promise<void> {
  process.send?.('began');
  await mayEnd.promise;
  process.send?.('ended');
}

const START = {
  bullmq: async () => {
    const { Queue, Worker } = await importPeer<Untyped>('bullmq');
    const connection = { host: '127.0.0.1', port: Number(new URL(url).port) };
    const queue = new Queue(name, { connection }).on('error', ignore);
    const worker = new Worker(name, run, { connection, concurrency: SLOTS, ...options }).on(
      'error',
      ignore,
    );
    return { add: () => queue.add('job', {}), stop: () => worker.close() };
  },
  'pg-boss': async () => {
    const { PgBoss } = await importPeer<Untyped>('pg-boss');
    const intervals = { superviseIntervalSeconds: 1, monitorIntervalSeconds: 1 };
    const boss = await new PgBoss({ connectionString: url, ...intervals })
      .on('error', ignore)
      .start();
    await boss.createQueue(name, options);
    await boss.work(name, { localConcurrency: SLOTS, pollingIntervalSeconds: 0.5 }, run);
    return { add: () => boss.send(name), stop: () => boss.stop() };
  },
  leasehold: async () => {
    const { defineJob } = await import('../../../../functions/package/index.ts');
    const { leasehold } = await import('../../../../functions/package/node.ts');
    const job = defineJob({ type: name, ...options, run });
    const logger = { info: ignore, warn: ignore, error: ignore };
    process.env['DATABASE_URL'] = url;
    const jobs = leasehold({ name, jobs: [job], logger });
    const running = await jobs.start({ queues: { [name]: SLOTS }, pollInterval: '100 ms' });
    return {
      add: () => jobs.enqueue(job),
      stop: () => running.stop({ timeout: `${stopMs ?? 0} ms` }),
    };
  },
};

const { add, stop } = await START[system]();
process.once('SIGTERM', () => void stop().then(() => process.exit()));
process.once('disconnect', () => process.exit());
process.on('message', (message: 'add' | 'end' | { blockMs: number }) => {
  if (message === 'add') void add();
  else if (message === 'end') mayEnd.resolve();
  else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, message.blockMs);
});
process.send?.('ready');
