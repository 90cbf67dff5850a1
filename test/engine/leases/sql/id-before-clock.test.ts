/**
 * "Transaction id before clock", the rule of low watermarks in ARCHITECTURE.md. A breach hides a job only in a rare race, which
 * watermark-scripts.test.ts forces for some routines. Here a trigger checks the rule itself, so no race is needed.
 */
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { addJob, expireLease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const scene = withQueue(await useDatabase({ changesSchema: true }));
const { sql, pool } = scene.db;

// The clock jumps when a transaction first reads it with an id. So each time that it has read before is clearly earlier.
await pool.query(`
  alter function pg_catalog.clock_timestamp rename to plain_clock_timestamp;
  create function pg_catalog.clock_timestamp() returns timestamptz language plpgsql as $$
  begin
    if pg_current_xact_id_if_assigned() is not null and coalesce(current_setting('test_clock.first', true), '') = '' then
      perform test_clock.advance('100 ms');
      perform set_config('test_clock.first', plain_clock_timestamp()::text, true);
    end if;
    return plain_clock_timestamp();
  end $$;

  create table test_clock.writes (keeps_rule boolean);
  create function test_clock.record_write() returns trigger language plpgsql as $$
  begin
    if (new.queue, new.lane, new.run_at) is distinct from (old.queue, old.lane, old.run_at) then
      perform clock_timestamp();
      insert into test_clock.writes values (new.run_at >= current_setting('test_clock.first')::timestamptz);
    end if;
    return null;
  end $$;
  create trigger record_write after insert or update on leasehold.job_state
    for each row when (new.stop_reason is null) execute function test_clock.record_write();
`);

const KEY = { ordering_key: 'k' };
const error = { code: 'broken', message: 'M.' };
const add = (job: Partial<NewJob> = {}) => addJob(sql, { queue: scene.queue, ...job });

/** Starts a job, and adds one that must wait for it. Returns the call that lets that one go. */
async function waitBehind(job: Partial<NewJob>) {
  const first = await scene.start(job);
  await add(job);
  return () => callRow(sql, 'complete', first);
}

/** Each prepares its jobs, and returns the call that makes one due. */
const WRITERS: Record<string, () => Promise<() => Promise<unknown>>> = {
  'an enqueue': () => Promise.resolve(add),
  'the end of a job with an ordering key': () => waitBehind(KEY),
  'the end of a job with fair share': async () => {
    await scene.configure({ key_mode: 'fair', key_after_death: 'continue', key_concurrency: 1 });
    return await waitBehind(KEY);
  },
  'a failure': async () => {
    await scene.configure({ backoff_initial_ms: 10 });
    const job = await scene.start();
    return () => callRow(sql, 'fail', { ...job, error });
  },
  'a snooze': async () => {
    const job = await scene.start();
    return () => callRow(sql, 'snooze', { ...job, delay_ms: 1 });
  },
  'a release': async () => {
    const job = await scene.start();
    return () => callRow(sql, 'release', job);
  },
  'reaping a lease': async () => {
    await scene.configure({ backoff_initial_ms: 10 });
    await expireLease(pool, (await scene.start()).job_id);
    await expireLease(pool, (await scene.claim()).job_id);
    return () => scene.value(`leasehold.reap($1, 10, 'test')`, scene.queue);
  },
  'an edit': async () => {
    const id = await add({ delay_ms: 60_000 });
    return () => scene.value(`leasehold.edit_job($1, now() - interval '1 s', null, 'maria')`, id);
  },
  'running retries now': async () => {
    await callRow(sql, 'fail', { ...(await scene.start()), error });
    return () => scene.value(`leasehold.run_retries($1, 'maria')`, scene.queue);
  },
  'the retry of a dead job': async () => {
    const job = await scene.start();
    await scene.kill(job);
    return () => scene.retry(job);
  },
  'a move to another queue': async () => {
    await add({ type: 'mail' });
    return () => callValue(sql, 'move_jobs', { type: 'mail', from: scene.queue, to: 'other' });
  },
  'a spawn': async () => {
    const job = await scene.start();
    return () => scene.spawn(job, [{}]);
  },
  'a signal': async () => {
    const job = await scene.start();
    await scene.waitFor(job);
    return () => scene.signal(job).then(() => scene.wakes());
  },
  'waking a parent': async () => {
    const [parent, ...children] = await scene.family();
    await scene.join(parent);
    for (const child of children) await callRow(sql, 'complete', child);
    return () => scene.wakes();
  },
};

test.each(Object.entries(WRITERS))(
  '%s sets no due time from before its transaction id',
  async (_, prepare) => {
    const write = await prepare();
    await pool.query('delete from test_clock.writes');
    await write();
    // Null would mean that the call has written nothing.
    expect(await scene.value('select bool_and(keeps_rule) from test_clock.writes')).toBe(true);
  },
);
