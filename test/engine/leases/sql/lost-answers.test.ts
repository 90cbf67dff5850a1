import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import {
  addJob,
  claimJob,
  eventTypes,
  newJob,
  snapshot,
  tryClaim,
} from '../../../support/sql/lease-core.ts';
import { useDatabase } from '../../../support/fixture.ts';
import type { Fault } from '../../../support/sql-endpoint.ts';

const db = await useDatabase();
const { http } = db;

const error = { code: 'timeout', message: 'No answer.' };

/** After each of these faults the caller cannot know if its write was committed. After the last two it was not. */
const FAULTS: readonly Fault[] = [
  { kind: 'drop_after_commit' },
  { kind: 'truncate' },
  { kind: 'drop_before' },
  { kind: 'status', status: 500 },
];

describe.each(FAULTS)('a repeat after a lost answer ($kind)', (fault) => {
  const queue = `lost ${fault.kind}`;
  const loseAnswerOf = async (routine: string): Promise<void> => {
    const { fired } = http.endpoint.faults.next(fault, {
      match: new RegExp(`leasehold\\.${routine}\\(`),
    });
    await fired;
  };

  test('enqueue: one job, one event, and the same answer each time', async () => {
    const job = newJob({ queue: `${queue} enqueue` });
    const answerLost = loseAnswerOf('enqueue_batch');
    const first = await enqueue(http.sql, { job, actor: 'shop' });
    await answerLost;
    const calm = await enqueue(http.sql, { job, actor: 'shop' });
    expect({ ...calm, outcome: first.outcome }).toEqual(first);
    expect(await eventTypes(db.pool, job.id)).toEqual(['created']);
  });

  test('enqueue of a batch: each job once', async () => {
    const jobs = Array.from({ length: 20 }, () => newJob({ queue: `${queue} batch` }));
    const answerLost = loseAnswerOf('enqueue_batch');
    const all = await enqueueBatch(http.sql, { jobs, actor: 'shop' });
    await answerLost;
    expect(all.map((one) => one.job_id)).toEqual(jobs.map((one) => one.id));
    const { rows } = await db.pool.query(
      'select count(*)::int as n from leasehold.job_state where queue = $1',
      [`${queue} batch`],
    );
    expect(rows).toEqual([{ n: 20 }]);
  });

  test('claim: the same lease, without a second attempt', async () => {
    const jobId = await addJob(db.sql, { queue: `${queue} claim` });
    await addJob(db.sql, { queue: `${queue} claim` });
    const answerLost = loseAnswerOf('claim_as_app');
    const taken = await tryClaim(http.sql, {
      queue: `${queue} claim`,
      owner: 'w',
      claim_id: uuidv7(),
    });
    await answerLost;
    expect(taken).toMatchObject({ job_id: jobId, attempt: 1, fencing_token: '1' });
    const { rows } = await db.pool.query(
      'select count(*)::int as n from leasehold.job_state where queue = $1 and lane = 0',
      [`${queue} claim`],
    );
    expect(rows).toEqual([{ n: 1 }]);
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed']);
  });

  test('heartbeat: the lease is renewed once', async () => {
    const jobId = await addJob(db.sql, { queue: `${queue} beat` });
    const job = await claimJob(db.sql, `${queue} beat`);
    const answerLost = loseAnswerOf('heartbeat');
    const beat = await callRow(http.sql, 'heartbeat', { ...job, step: 1, progress: 'half' });
    await answerLost;
    expect(beat.outcome).toBe('held');
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'progressed']);
  });

  test('complete: the job succeeds once', async () => {
    const jobId = await addJob(db.sql, { queue: `${queue} complete` });
    const job = await claimJob(db.sql, `${queue} complete`);
    const answerLost = loseAnswerOf('complete');
    expect((await callRow(http.sql, 'complete', { ...job, result: 1 })).outcome).toBe('succeeded');
    await answerLost;
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'completed']);
    const after = await snapshot(db.pool, jobId);
    await callRow(http.sql, 'complete', { ...job, result: 2 });
    expect(await snapshot(db.pool, jobId)).toBe(after);
  });

  test.each([true, false])(
    'fail (retryable: %s): one recorded failure, and the same answer each time',
    async (retryable) => {
      const own = `${queue} fail ${retryable}`;
      const jobId = await addJob(db.sql, { queue: own });
      const job = await claimJob(db.sql, own);
      const answerLost = loseAnswerOf('fail');
      const first = await callRow(http.sql, 'fail', {
        ...job,
        error,
        class: retryable ? 'transient' : 'permanent',
      });
      await answerLost;
      expect(first.outcome).toBe(retryable ? 'retrying' : 'dead');
      const calm = await callRow(http.sql, 'fail', {
        ...job,
        error,
        class: retryable ? 'transient' : 'permanent',
      });
      expect({ ...calm, more_due: false }).toEqual({ ...first, more_due: false });
      const types = ['created', 'claimed', 'failed', ...(retryable ? [] : ['dead'])];
      expect(await eventTypes(db.pool, jobId)).toEqual(types);
    },
  );
});

describe('a repeat that runs at the same time as its first call', () => {
  test('two claims with the same claim id get one lease', async () => {
    await addJob(db.sql, { queue: 'overtaken' });
    await addJob(db.sql, { queue: 'overtaken' });
    const claimId = uuidv7();
    const first = await db.pool.connect();
    const second = await db.pool.connect();
    const call = `select job_id, fencing_token from leasehold.claim('overtaken', 'w', $1)`;
    try {
      await first.query('begin');
      const a = await first.query(call, [claimId]);
      const b = second.query(call, [claimId]);
      await first.query('commit');
      expect((await b).rows).toEqual(a.rows);
    } finally {
      first.release();
      second.release();
    }
  });
});

describe('serialization failures, deadlocks and lock timeouts', () => {
  test.each(['40001', '40P01', '55P03'])(
    '%s once is retried, and costs no attempt',
    async (code) => {
      const queue = `f5 ${code}`;
      const arm = (): unknown => http.endpoint.faults.next({ kind: 'sql_error', code });
      const job = newJob({ queue });
      arm();
      await enqueue(http.sql, { job, actor: 'shop' });
      arm();
      const taken = await tryClaim(http.sql, { queue, owner: 'w', claim_id: uuidv7() });
      if (taken === undefined) throw new Error('nothing claimed');
      const lease = { ...taken, owner: 'w' };
      arm();
      expect((await callRow(http.sql, 'heartbeat', { ...lease, step: 1 })).outcome).toBe('held');
      arm();
      expect((await callRow(http.sql, 'complete', lease)).outcome).toBe('succeeded');
      expect(await eventTypes(db.pool, job.id)).toEqual([
        'created',
        'claimed',
        'heartbeat',
        'completed',
      ]);
    },
  );

  test('after too many failures the caller gets an error that it can retry, and the job is unchanged', async () => {
    const jobId = await addJob(db.sql, { queue: 'f5 bound' });
    const before = await snapshot(db.pool, jobId);
    http.endpoint.faults.next({ kind: 'sql_error', code: '40001' }, { times: 100 });
    await expect(
      tryClaim(http.sql, { queue: 'f5 bound', owner: 'w', claim_id: uuidv7() }),
    ).rejects.toMatchObject({
      code: 'database_unavailable',
      retryAfterSeconds: expect.any(Number) as number,
    });
    http.endpoint.faults.clear();
    expect(await snapshot(db.pool, jobId)).toBe(before);
  });
});
