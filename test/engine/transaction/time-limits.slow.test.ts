/** Transactions that outlast a heartbeat, a lease or a time limit, in real time. */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { toAdapter } from '../../../shared/database/adapters.ts';
import type { JobContext } from '../../../shared/handlers/context.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';

let script: (ctx: JobContext) => Promise<unknown>;

const brief = defineJob({
  type: 'brief',
  maxAttempts: 1,
  lease: '5 s',
  run: (_job, ctx) => script(ctx),
});
const timed = defineJob({
  type: 'timed',
  maxAttempts: 1,
  timeout: '3 s',
  run: (_job, ctx) => script(ctx),
});

const { app, jobs, work, stored } = withJobs(await useApp({ jobs: [brief, timed] }));
const { pool, pgUrl } = app.database;

await createNotes(pool);

const execute = (tx: unknown, text: string) => toAdapter(tx).run({ text, values: [] });
const write = async (tx: unknown, note: string) => {
  await execute(tx, `insert into public.notes (note) values ('${note}')`);
};
const SUCCEEDED = { state: 'succeeded' };

async function run(handler: typeof script, job: typeof brief | typeof timed) {
  script = handler;
  const { id } = await jobs.enqueue(job);
  await work(job.type);
  return await stored(id);
}

test.each(['transaction', 'finish'] as const)(
  'a conflict in `%s` that leaves no time for a repeat fails with the time limit',
  async (call) => {
    const db = new pg.Pool({ connectionString: pgUrl });
    onTestFinished(() => db.end());
    await pool.query(`insert into notes (note) values ('old')`);
    const conflict = async (tx: pg.PoolClient) => {
      await tx.query('set transaction isolation level repeatable read; select from notes');
      await pool.query(`update notes set note = 'theirs'`);
      await tx.query(`update notes set note = 'ours'`);
    };
    const job = await run((ctx) => {
      // In a busy process, the time is up before its timer fires.
      db.once('release', () => {
        while (ctx.timeLeftMs() > 0)
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      });
      return call === 'finish' ? ctx.finish(db, conflict) : ctx.transaction('save', db, conflict);
    }, timed);
    // The handler gets the last error of a step in a new attempt.
    await work('timed');
    const text = `select distinct error ->> 'code' as code from leasehold.job_events where job_id = $1 and error is not null`;
    expect((await pool.query(text, [job?.id])).rows).toEqual([{ code: 'run_deadline_exceeded' }]);
  },
);

describe('a long callback at serializable', () => {
  let runs = 0;
  const runUntil = (until: (id: string) => Promise<unknown>) => {
    runs = 0;
    return run(
      (ctx) =>
        ctx.finish(
          pool,
          async (tx) => {
            await write(tx, `run ${(runs += 1)}`);
            await until(ctx.lease.jobId);
          },
          { isolationLevel: 'serializable' },
        ),
      brief,
    );
  };

  test('outlasts the time of a heartbeat', async () => {
    // There is no signal for a heartbeat that is not sent. It is due after a third of the lease.
    expect(await runUntil(() => sleep(2000))).toMatchObject(SUCCEEDED);
    expect(await notes(pool)).toEqual(['run 1']);
  });

  test('keeps the lease beyond its limit, and fails with that limit and the remedy', async () => {
    const text = 'select from leasehold.job_state where job_id = $1 and heartbeat_step > 1';
    const job = await runUntil(async (id) => {
      while ((await pool.query(text, [id])).rowCount === 0) await sleep(50);
    });
    expect(JSON.stringify(job)).toMatch(/must end within 4 s.*Raise the job's/);
    expect([runs, await notes(pool)]).toEqual([1, []]);
  });
});
