/** A worker process whose job `killer` kills it. Its argument says what the other jobs are like. */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';

const [connectionString, kind] = process.argv.slice(2);

let hasKiller = false;

/** The killer adds a job first, so that the worker claims again. A job that runs beside it never ends. */
async function run(name: string): Promise<void> {
  if (name === 'killer') {
    hasKiller = true;
    await app.enqueue(task, 'bystander');
    await sleep(300);
    process.kill(process.pid, 'SIGKILL');
  }
  if (kind !== 'empty') await sleep(2);
  if (hasKiller) await new Promise(() => undefined);
}

const options = { type: 'task', schema: unchecked<string>(), lease: '10 min' } as const;
const task =
  kind === 'batched'
    ? defineJob({
        ...options,
        runBatch: async (jobs) => {
          await Promise.all(jobs.map((job) => run(job.payload)));
        },
      })
    : defineJob({ ...options, run: (job) => run(job.payload) });

const database = new pg.Pool({ connectionString });
const app = leasehold({ jobs: [task], database });
await app.start({ concurrency: 10 });
