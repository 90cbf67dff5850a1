/**
 * One broken job does not stop the others. leasehold.reap_or_quarantine ends an attempt, or calls
 * leasehold.quarantine_job when that fails. leasehold.is_quarantined says if the job is still set aside, and
 * the history who had the lease.
 */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue, queryClaim } from '../../../../shared/database/call-sql.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock, advanceClockTo } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addEscalatedJob, createEscalatingQueue } from '../../../support/sql/escalated.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  claimJobs,
  expireLease,
  rewriteHistory,
  snapshot,
  tryClaim,
  tryClaimAsPerson,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ changesSchema: true });

interface Quarantine {
  readonly job_id: string;
  readonly queue: string | null;
  readonly error_code: string;
}

async function quarantinedJobs(): Promise<Quarantine[]> {
  const { rows } = await db.pool.query<Quarantine>(
    'select job_id, queue, error_code from leasehold.quarantined_jobs(100)',
  );
  return rows;
}

/** Lets time pass until a job that was set aside is due for its next try. */
const passQuarantine = (jobId: string) =>
  advanceClockTo(db.pool, 'select retry_at from leasehold.quarantine where id = $1', [jobId]);

/** A job that has succeeded, but has a live row with an expired lease again, as after restoring a table. */
async function addRestoredJob(queue: string): Promise<string> {
  const jobId = await addJob(db.sql, { queue });
  const { owner, fencing_token: fencingToken } = await claimJob(db.sql, queue);
  await db.pool.query('create table if not exists kept_rows (like leasehold.job_state)');
  await db.pool.query('insert into kept_rows select * from leasehold.job_state where job_id = $1', [
    jobId,
  ]);
  await db.pool.query('select leasehold.complete($1, $2, $3)', [jobId, owner, fencingToken]);
  breaksInvariant('ends_once', 'log_rebuilds_state');
  await db.pool.query('insert into leasehold.job_state select * from kept_rows where job_id = $1', [
    jobId,
  ]);
  await expireLease(db.pool, jobId);
  return jobId;
}

describe('an expired lease that cannot be ended because of an error', () => {
  test('does not block its queue, and is stored with its error', async () => {
    const broken = await addRestoredJob('restored');
    const sound = await addJob(db.sql, { queue: 'restored' });
    const crashed = await addJob(db.sql, { queue: 'restored' });
    await db.pool.query(
      `select leasehold.claim('restored', 'dies', gen_random_uuid()) from generate_series(1, 2)`,
    );
    await expireLease(db.pool, sound);
    await expireLease(db.pool, crashed);
    const taken = [await claimJob(db.sql, 'restored'), await claimJob(db.sql, 'restored')];
    expect(taken.map(({ job_id: jobId }) => jobId).toSorted()).toEqual([sound, crashed].toSorted());
    expect(
      await tryClaim(db.sql, { queue: 'restored', owner: 'w', claim_id: uuidv7() }),
    ).toBeUndefined();
    expect(await quarantinedJobs()).toEqual([
      { job_id: broken, queue: 'restored', error_code: '23505' },
    ]);
  });

  test('does not stop the tick from ending the others', async () => {
    const broken = await addRestoredJob('left');
    const others = [];
    for (let i = 0; i < 5; i += 1) others.push(await addJob(db.sql, { queue: 'left' }));
    await claimJobs(db.sql, { queue: 'left', owner: 'dies', claim_id: uuidv7(), limit: 5 });
    for (const jobId of others) await expireLease(db.pool, jobId);
    expect(await callValue(db.sql, 'reap', { queue: 'left', limit: 100, actor: 'tick' })).toBe(6);
    for (const jobId of others) expect(await attemptsOf(db.pool, jobId)).toHaveLength(1);
    expect(await quarantinedJobs()).toContainEqual({
      job_id: broken,
      queue: 'left',
      error_code: '23505',
    });
  });

  test('does not count towards the concurrency limit', async () => {
    const broken = await addRestoredJob('limited');
    await callValue(db.sql, 'configure_queue', {
      queue: 'limited',
      settings: { concurrency: 1 },
      actor: 'test',
    });
    await callValue(db.sql, 'reap', { queue: 'limited', limit: 100, actor: 'tick' });
    expect((await quarantinedJobs()).map((one) => one.job_id)).toContain(broken);
    const sound = await addJob(db.sql, { queue: 'limited' });
    expect((await claimJob(db.sql, 'limited')).job_id).toBe(sound);
  });

  test('is ended after a repair, and its record is removed', async () => {
    const broken = await addRestoredJob('repaired');
    await callValue(db.sql, 'reap', { queue: 'repaired', limit: 100, actor: 'tick' });
    await rewriteHistory(db.pool, 'delete from leasehold.attempts where job_id = $1', [broken]);
    expect((await quarantinedJobs()).map((one) => one.job_id)).toContain(broken);
    const late = { job_id: broken, owner: 'worker-a', fencing_token: '1' };
    expect(await callRow(db.sql, 'heartbeat', { ...late, step: 1 })).toMatchObject({
      outcome: 'lease_lost',
    });
    await passQuarantine(broken);
    expect((await claimJob(db.sql, 'repaired')).job_id).toBe(broken);
    expect(await attemptsOf(db.pool, broken)).toMatchObject([
      { owner: 'worker-a', outcome: 'lease_expired' },
    ]);
    expect((await quarantinedJobs()).map((one) => one.job_id)).not.toContain(broken);
    await callRow(db.sql, 'retain', { limit: 100, key_hours: 24 });
    const { rows } = await db.pool.query('select 1 from leasehold.quarantine where id = $1', [
      broken,
    ]);
    expect(rows).toEqual([]);
  });

  test('lock conflicts and time-outs are raised, and do not set the job aside', async () => {
    const jobId = await addJob(db.sql, { queue: 'contended' });
    await claimJob(db.sql, 'contended');
    await expireLease(db.pool, jobId);
    const before = await snapshot(db.pool, jobId);
    // One connection: Postgres reports an error before it releases the locks.
    const client = await db.pool.connect();
    for (const code of ['40001', '40P01', '55P03', '57014']) {
      await db.pool.query(`create or replace function refuse() returns trigger language plpgsql
        as $$ begin raise exception using errcode = '${code}'; end $$`);
      await db.pool.query(
        'create trigger refuse before insert on leasehold.job_events for each row execute function refuse()',
      );
      try {
        await expect(
          client.query(`select leasehold.reap('contended', 1, 'tick')`),
        ).rejects.toMatchObject({ code });
        await expect(
          client.query(`select leasehold.claim('contended', 'w', gen_random_uuid())`),
        ).rejects.toMatchObject({ code });
      } finally {
        await db.pool.query('drop trigger refuse on leasehold.job_events');
      }
    }
    client.release();
    expect(await snapshot(db.pool, jobId)).toBe(before);
  });
});

const FAULTS = {
  'a counter at its maximum': async (jobId: string) => {
    await db.pool.query('update leasehold.job_state set attempt = 2147483647 where job_id = $1', [
      jobId,
    ]);
    return '22003';
  },
  // Only this payload is stored outside its row. Postgres truncates such a table only if it looks like an ordinary
  // one.
  'a payload that cannot be read': async () => {
    const { rows } = await db.pool.query<{ oid: number; name: string }>(
      `select t.oid, t.oid::regclass as name
       from pg_class c join pg_class t on t.oid = c.reltoastrelid
       where c.oid = 'leasehold.jobs'::regclass`,
    );
    const { oid, name } = rows[0] ?? { oid: 0, name: 'missing' };
    await db.pool.query(`begin;
      set local allow_system_table_mods = on;
      update pg_class set relkind = 'r' where oid = ${oid};
      truncate ${name};
      update pg_class set relkind = 't' where oid = ${oid};
      commit`);
    return 'XX001';
  },
};

describe.each(Object.entries(FAULTS))('a due job with %s', (fault, breakJob) => {
  const noise = (): string => Array.from({ length: 2_000 }, () => uuidv7()).join();
  const broken = async (queue: string): Promise<Quarantine> => {
    const jobId = await addJob(db.sql, { queue, payload: { noise: noise() } });
    return { job_id: jobId, queue, error_code: await breakJob(jobId) };
  };

  test('does not stop a claim or a batch', async () => {
    const queue = `${fault}, claimed`;
    const found = await broken(queue);
    const sound = [];
    for (let i = 0; i < 4; i += 1) sound.push(await addJob(db.sql, { queue }));
    const first = await claimJob(db.sql, queue, 'w', 600);
    expect(first.job_id).toBe(sound[0]);
    expect(await quarantinedJobs()).toContainEqual(found);

    await passQuarantine(found.job_id);
    const batch = await claimJobs(db.sql, { queue, owner: 'w', claim_id: uuidv7(), limit: 10 });
    expect(batch.map(({ job_id: jobId }) => jobId)).toEqual(sound.slice(1));
    expect(await quarantinedJobs()).toContainEqual(found);
  });

  test('is also found for workers that use SQL, and the search changes nothing', async () => {
    const queue = `${fault}, by SQL`;
    const found = await broken(queue);
    const sound = await addJob(db.sql, { queue });
    const before = await snapshot(db.pool, sound);
    const { rows } = await db.pool.query(
      'select job_id, error_code from leasehold.quarantine_broken($1)',
      [queue],
    );
    expect(rows).toEqual([{ job_id: found.job_id, error_code: found.error_code }]);
    expect(await snapshot(db.pool, sound)).toBe(before);
    const { rows: queues } = await db.pool.query(
      `select name from leasehold.queues where name like 'trial%'`,
    );
    expect(queues).toEqual([]);
  });
});

test('a claim goes on if another one has quarantined the broken job first', async () => {
  const queue = 'two claims';
  await FAULTS['a counter at its maximum'](await addJob(db.sql, { queue }));
  const sound = await addJob(db.sql, { queue });
  const claimed = await queryClaim(db.sql, queue, () =>
    callSql(db.sql, 'claim', { queue, owner: 'w', claim_id: uuidv7() }).catch(
      async (error: unknown) => {
        await callSql(db.sql, 'quarantine_broken', { queue });
        throw error;
      },
    ),
  );
  expect(claimed).toMatchObject([{ job_id: sound }]);
});

test('retention looks for broken jobs in queues whose first job has been due for ten minutes', async () => {
  const jobId = await addJob(db.sql, { queue: 'by SQL alone' });
  await FAULTS['a counter at its maximum'](jobId);
  await advanceClock(db.pool, '11 min');
  await callRow(db.sql, 'retain', { limit: 100, key_hours: 24 });
  expect((await quarantinedJobs()).map((one) => one.job_id)).toContain(jobId);
});

test('an expired lease that cannot be ended does not stop a person from taking the next job', async () => {
  await createEscalatingQueue(db, 'people');
  const first = await addEscalatedJob(db, { queue: 'people' });
  const second = await addEscalatedJob(db, { queue: 'people' });
  const held = await tryClaimAsPerson(db.sql, { owner: 'maria', claim_id: uuidv7() });
  expect(held).toMatchObject({ job_id: first });
  await expireLease(db.pool, first);
  await db.pool.query(
    `alter table leasehold.job_events add check (job_id <> '${first}') not valid`,
  );
  const next = await tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: uuidv7() });
  expect(next).toMatchObject({ job_id: second });
  expect(await quarantinedJobs()).toContainEqual({
    job_id: first,
    queue: 'people',
    error_code: '23514',
  });
});
