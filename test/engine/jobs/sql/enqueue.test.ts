import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { claimJob, eventTypes, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const count = async (table: string): Promise<number> => {
  const { rows } = await db.pool.query(`select count(*)::int as n from leasehold.${table}`);
  return (rows[0] as { n: number }).n;
};

describe('leasehold.enqueue_batch', () => {
  test('S3.4 stores payload, state and history in separate tables, in one call', async () => {
    const job = newJob({
      queue: 'split',
      payload: { deep: [1, { two: 'zwei' }] },
      priority: 'high',
    });
    const added = await enqueue(db.sql, { job, actor: 'shop' });
    expect(added).toMatchObject({
      job_id: job.id,
      outcome: 'created',
      priority: 'high',
      max_attempts: 15,
    });
    const { rows: states } = await db.pool.query(
      'select * from leasehold.job_state where job_id = $1',
      [job.id],
    );
    expect(states[0]).toMatchObject({ lane: 2, fencing_token: '0', attempt: 0, owner: null });
    expect(states[0]).not.toHaveProperty('payload');
    const { rows: jobs } = await db.pool.query('select * from leasehold.jobs where id = $1', [
      job.id,
    ]);
    expect(jobs[0]).toMatchObject({ payload: job.payload, created_by: 'shop' });
    expect(await eventTypes(db.pool, job.id)).toEqual(['created']);
    expect(await callValue(db.sql, 'get_job', { job_id: job.id })).toMatchObject({
      state: 'queued',
      attempts: [],
    });
  });

  test('a repeat stores no second job and returns the same answer', async () => {
    const job = newJob({ queue: 'repeat', delay_ms: 60_000 });
    const first = await enqueue(db.sql, { job, actor: 'shop' });
    const again = await enqueue(db.sql, { job, actor: 'shop' });
    expect(again).toEqual({ ...first, outcome: 'exists' });
    expect(await eventTypes(db.pool, job.id)).toEqual(['created']);
  });

  test('a repeat after the job was taken changes nothing either', async () => {
    const job = newJob({ queue: 'repeat-late' });
    await enqueue(db.sql, { job, actor: 'shop' });
    await claimJob(db.sql, 'repeat-late');
    expect((await enqueue(db.sql, { job, actor: 'shop' })).outcome).toBe('exists');
    expect(await eventTypes(db.pool, job.id)).toEqual(['created', 'claimed']);
  });

  test.each([
    ['queue', { queue: 'other' }],
    ['type', { type: 'other' }],
    ['payload', { payload: { to: 'b@example.com' } }],
  ])(
    'the id of a job with another %s is refused, and the error shows nothing of that job',
    async (_, change) => {
      const job = newJob({ queue: 'conflict', payload: { secret: 'kept' } });
      await enqueue(db.sql, { job, actor: 'shop' });
      const attempt = enqueue(db.sql, { job: { ...job, ...change }, actor: 'shop' });
      await expect(attempt).rejects.toMatchObject({ code: 'job_id_conflict' });
      await expect(attempt).rejects.not.toThrow(/kept/);
    },
  );

  test('a batch stores all its jobs or none', async () => {
    const taken = newJob({ queue: 'batch' });
    await enqueue(db.sql, { job: taken, actor: 'shop' });
    const before = await count('jobs');
    const jobs = [
      newJob({ queue: 'batch' }),
      { ...taken, type: 'other' },
      newJob({ queue: 'batch' }),
    ];
    await expect(enqueueBatch(db.sql, { jobs, actor: 'shop' })).rejects.toThrow(/jobs\[1\]\.id/);
    expect(await count('jobs')).toBe(before);
  });

  test(
    'a batch of 1,000 keeps its order, and 100,001 jobs are refused',
    { tags: 'slow' },
    async () => {
      const jobs = Array.from({ length: 1000 }, (_, i) =>
        newJob({ queue: 'thousand', payload: i }),
      );
      const added = await enqueueBatch(db.sql, { jobs, actor: 'shop' });
      expect(added.map((one) => one.job_id)).toEqual(jobs.map((one) => one.id));
      for (const expected of [0, 1, 2]) {
        expect((await claimJob(db.sql, 'thousand')).payload).toBe(expected);
      }
      const tooMany = `select leasehold.enqueue_batch(to_jsonb(array_fill(1, '{100001}')), 'shop')`;
      await expect(db.sql.query(tooMany, [])).rejects.toMatchObject({
        message: 'jobs: must be an array of 1 to 100000 jobs',
        code: 'invalid_request',
      });
      await expect(enqueueBatch(db.sql, { jobs: [], actor: 'shop' })).rejects.toMatchObject({
        code: 'invalid_request',
      });
    },
  );

  test('the same id twice in a batch is one job', async () => {
    const job = newJob({ queue: 'twice' });
    const added = await enqueueBatch(db.sql, { jobs: [job, job], actor: 'shop' });
    expect(added.map(({ outcome }) => outcome)).toEqual(['created', 'exists']);
    expect(await eventTypes(db.pool, job.id)).toEqual(['created']);
  });

  test.each([
    ['id', { id: '6ba7b810-9dad-41d1-80b4-00c04fd430c8' }, /version 7/],
    ['id', { id: '6ba7b810-9dad-71d1-c0b4-00c04fd430c8' }, /version 7/],
    ['id', { id: uuidv7().replace(/^.{8}/, '01000000') }, /within a day/],
    ['queue', { queue: '' }, /1 to 128/],
    ['queue', { queue: ' x' }, /whitespace/],
    ['queue', { queue: '..' }, /"\.\."/],
    ['queue', { queue: 'q'.repeat(129) }, /1 to 128/],
    ['type', { type: 'a\u0007' }, /control/],
    ['delay_ms', { delay_ms: -1 }, /between 0 and/],
    ['run_at', { run_at: '2999-01-01T00:00:00Z' }, /10 years/],
    ['max_attempts', { max_attempts: 0 }, /between 1 and 100/],
    ['max_attempts', { max_attempts: 101 }, /between 1 and 100/],
    ['schema_version', { schema_version: 0 }, /between 1 and/],
  ])('refuses an invalid %s by name and stores nothing', async (field, change, rule) => {
    const before = await count('jobs');
    const attempt = enqueue(db.sql, { job: newJob(change), actor: 'shop' });
    await expect(attempt).rejects.toMatchObject({ code: 'invalid_request' });
    await expect(attempt).rejects.toThrow(new RegExp(`^${field}: `));
    await expect(attempt).rejects.toThrow(rule);
    expect(await count('jobs')).toBe(before);
  });

  test('any valid name works: long, with a common prefix, with quotes or emoji', async () => {
    const names = [
      'image-worker',
      'q'.repeat(63),
      'q'.repeat(64),
      'q'.repeat(128),
      `"; drop table leasehold.jobs; --'`,
      '🦖🦕',
      '../x',
      '%00',
    ];
    for (const queue of names) {
      const job = newJob({ queue });
      await enqueue(db.sql, { job, actor: 'shop' });
      expect((await claimJob(db.sql, queue)).job_id).toBe(job.id);
    }
  });

  test('a due time in the past means now, and a later one is stored exactly', async () => {
    const past = await enqueue(db.sql, {
      job: newJob({ run_at: '2020-01-01T00:00:00Z' }),
      actor: 'shop',
    });
    expect(past.run_at.getTime()).toBeGreaterThanOrEqual(past.created_at.getTime());
    const runAt = new Date(past.created_at.getTime() + 3_600_000).toISOString();
    const ahead = await enqueue(db.sql, {
      job: newJob({ run_at: runAt.replace('Z', '+00:00') }),
      actor: 'shop',
    });
    expect(ahead.run_at.toISOString()).toBe(runAt);
  });
});

describe('leasehold.enqueue', () => {
  test('adds a job in a transaction of the caller, in any language', async () => {
    const client = await db.pool.connect();
    try {
      await client.query('begin');
      const { rows } = await client.query(
        `select * from leasehold.enqueue(leasehold.new_job_id(), 'sql', 'email.send', '{"to": "x"}', p_priority => 'urgent')`,
      );
      const { job_id: jobId } = rows[0] as { job_id: string };
      await client.query('rollback');
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toBeNull();
      await client.query('begin');
      await client.query(`select leasehold.enqueue($1, 'sql', 'email.send', '{"to": "x"}', 5000)`, [
        jobId,
      ]);
      await client.query('commit');
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'scheduled',
        waiting_for: 'time',
      });
    } finally {
      client.release();
    }
  });
});

describe('leasehold.new_job_id, job_id_time, min_job_id, priority_lane, lane_priority, iso', () => {
  test('ids from SQL are version 7 and contain the time of the database', async () => {
    const { rows } = await db.pool.query(
      `select id::text, abs(extract(epoch from leasehold.job_id_time(id) - clock_timestamp())) < 5 as fresh,
         leasehold.min_job_id(leasehold.job_id_time(id)) <= id as above_min
       from (select leasehold.new_job_id() as id from generate_series(1, 50)) ids`,
    );
    for (const row of rows as { id: string; fresh: boolean; above_min: boolean }[]) {
      expect(row.id).toMatch(
        /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/,
      );
      expect(row).toMatchObject({ fresh: true, above_min: true });
    }
    const { rows: times } = await db.pool.query(
      `select leasehold.job_id_time('017f22e2-79b0-7cc3-98c4-dc0c0c07398f') as rfc_9562,
         leasehold.job_id_time(gen_random_uuid()) as version_4,
         leasehold.iso('2022-02-22 14:22:22-05') as iso,
         leasehold.lane_priority(leasehold.priority_lane('low')) as low,
         leasehold.priority_lane('soon') as unknown`,
    );
    expect(times[0]).toEqual({
      rfc_9562: new Date('2022-02-22T19:22:22Z'),
      version_4: null,
      iso: '2022-02-22T19:22:22.000Z',
      low: 'low',
      unknown: null,
    });
  });
});
