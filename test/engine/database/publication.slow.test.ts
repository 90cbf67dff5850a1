/** Replication tools publish all tables. Postgres then rejects updates and deletes in a table without a primary key. */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceClock } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { useDatabase } from '../../support/fixture.ts';

const POLLING = { timeout: 20_000 };
const child = defineJob({ type: 'child', schema: z.null(), run: () => 1 });
const parent = defineJob({
  type: 'parent',
  schema: z.null(),
  run: async (_, ctx) => {
    await ctx.spawn('one', [child.job(null)]);
    await ctx.join('one');
  },
});

const db = await useDatabase({ clock: 'running' });

async function startApp() {
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: [parent, child], database: db.pool, logger: log });
  const running = await jobs.start({ pollInterval: '50 ms' });
  const succeeds = (id: string) =>
    expect.poll(async () => (await jobs.get(id))?.state, POLLING).toBe('succeeded');
  return { jobs, log, running, succeeds };
}

test('every table has a primary key', async () => {
  const { rows } = await db.pool.query(
    `select c.oid::regclass::text from pg_class c
     where c.relkind in ('r', 'p') and starts_with(c.relnamespace::regnamespace::text, 'leasehold')
       and not exists (select from pg_index i where i.indrelid = c.oid and i.indisprimary)`,
  );
  expect(rows).toEqual([]);
});

test('joins, delayed jobs, rate limits and retention work while all tables are published', async () => {
  await db.pool.query('create publication everything for all tables');
  await db.pool.query(
    `select leasehold.configure_queue('child', '{"rate_limit_units": 100}', 'test')`,
  );
  const { jobs, running, succeeds } = await startApp();
  try {
    await succeeds((await jobs.enqueue(parent, null)).id);
    await succeeds((await jobs.enqueue(child, null, { delay: '100 ms' })).id);
  } finally {
    await running.stop();
  }
  expect((await db.pool.query('select from leasehold.rate_starts')).rowCount).toBe(2);
  await advanceClock(db.pool, '3 days');
  await db.pool.query('select leasehold.retain(100, 24)');
  expect((await db.pool.query('select from leasehold.rate_starts')).rowCount).toBe(0);
});

test.each(['wake_parents', 'queues_to_free', 'log_end', 'quarantined_jobs', 'free_keys'])(
  'a delayed job starts although %s fails, and the log names the task',
  async (task) => {
    await db.pool.query(
      `insert into leasehold.queues (name, free_keys_after) values ('keyed', '');
       alter function leasehold.${task} rename to away`,
    );
    onTestFinished(async () => {
      await db.pool.query(`alter function leasehold.away rename to ${task}`);
    });
    const { jobs, log, running, succeeds } = await startApp();
    const failures = () =>
      log.lines
        .filter(({ level }) => level === 'error')
        .map(({ fields }) => [fields['task'] ?? fields['part'], fields['sql_state']]);
    try {
      await succeeds((await jobs.enqueue(child, null, { delay: '100 ms' })).id);
      await expect.poll(failures, POLLING).toContainEqual([task, '42883']);
    } finally {
      await running.stop();
    }
  },
);

test('a parent with a damaged row is set aside, and the other parents wake', async () => {
  const jobs = leasehold({ jobs: [parent, child], database: db.pool, logger: new RecordingLog() });
  const [damaged, sound] = [await jobs.enqueue(parent, null), await jobs.enqueue(parent, null)];
  await db.pool.query(
    `update leasehold.job_state set waits_for = 'one/joined', run_at = now() + interval '1 day';
     insert into leasehold.steps (job_id, name, kind, state, fencing_token, started_at, until)
     select id, 'one/joined', 'join', 'open', 0, now(), now() from leasehold.jobs;
     insert into leasehold.jobs_to_wake (job_id) select id from leasehold.jobs;
     alter table leasehold.job_state add constraint damage
       check (job_id <> '${damaged.id}' or run_at > now() + interval '10 seconds')`,
  );
  await db.pool.query('select leasehold.wake_parents()');
  const due = await db.pool.query('select job_id from leasehold.job_state where run_at <= now()');
  expect(due.rows).toEqual([{ job_id: sound.id }]);
  const aside = await db.pool.query('select job_id, error_code from leasehold.quarantined_jobs(9)');
  expect(aside.rows).toEqual([{ job_id: damaged.id, error_code: '23514' }]);
});
