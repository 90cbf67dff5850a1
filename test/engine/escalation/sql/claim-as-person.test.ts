import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job, JobPage } from '../../../../shared/jobs/schemas.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addEscalatedJob,
  createEscalatingQueue,
  eventsOf,
  holdJob,
} from '../../../support/sql/escalated.ts';
import { expireLease, snapshot, tryClaimAsPerson } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const take = async (owner: string, wanted: { queues?: string[]; job_id?: string } = {}) =>
  await tryClaimAsPerson(db.sql, { owner, claim_id: uuidv7(), ...wanted });

describe('leasehold.claim_as_person, with leasehold.start_leases and leasehold.claimed_leases', () => {
  test(
    'S2.1 twenty people want ten jobs at the same time: each gets a different job, or none',
    { tags: 'slow' },
    async () => {
      await createEscalatingQueue(db, 'race');
      const ids: string[] = [];
      for (let i = 0; i < 10; i += 1) ids.push(await addEscalatedJob(db, { queue: 'race' }));
      const taken = await Promise.all(
        Array.from({ length: 20 }, (_, i) => take(`person-${i}`, { queues: ['race'] })),
      );
      const got = taken.flatMap((job) => (job === undefined ? [] : [job.job_id]));
      expect(got.toSorted()).toEqual(ids.toSorted());
    },
  );

  test('S2.1 ten people want one job at the same time: one of them gets it', async () => {
    await createEscalatingQueue(db, 'one');
    const jobId = await addEscalatedJob(db, { queue: 'one' });
    const taken = await Promise.all(
      Array.from({ length: 10 }, (_, i) => take(`person-${i}`, { job_id: jobId })),
    );
    expect(taken.filter((job) => job !== undefined)).toHaveLength(1);
  });

  test('S2.4 returns the job that has waited longest, with its history', async () => {
    await createEscalatingQueue(db, 'oldest');
    const first = await addEscalatedJob(db, { queue: 'oldest', payload: { order: 7 } });
    const second = await addEscalatedJob(db, { queue: 'oldest' });
    await callValue(db.sql, 'note_dead_job', {
      job_id: first,
      owner: 'tom',
      note: 'asked',
      actor: 'tom',
    });
    expect(await take('maria', { queues: ['oldest'] })).toMatchObject({
      job_id: first,
      queue: 'oldest',
      payload: { order: 7 },
      fencing_token: '2',
      attempt: 2,
      note: 'asked',
    });
    expect(await callValue(db.sql, 'get_job', { job_id: first })).toMatchObject({
      state: 'escalated',
      lease: { owner: 'maria', fencing_token: '2' },
      escalated: { owner: 'tom', reason: 'permanent_failure', error: { code: 'no_answer' } },
    });
    expect((await eventsOf(db, first)).at(-1)).toMatchObject({
      type: 'claimed',
      actor: 'maria',
      token: '2',
      details: { lane: 'human', lease_seconds: 900 },
    });
    expect((await take('tom', { queues: ['oldest'] }))?.job_id).toBe(second);
    expect(await take('eve', { queues: ['oldest'] })).toBeUndefined();
  });

  test('the same claim id returns the same lease, and a heartbeat can make it longer', async () => {
    await createEscalatingQueue(db, 'repeats');
    const jobId = await addEscalatedJob(db, { queue: 'repeats' });
    await addEscalatedJob(db, { queue: 'repeats' });
    const input = { owner: 'maria', claim_id: uuidv7(), queues: ['repeats'] };
    const first = await tryClaimAsPerson(db.sql, input);
    expect(first?.job_id).toBe(jobId);
    const before = await snapshot(db.pool, jobId);
    expect(await tryClaimAsPerson(db.sql, input)).toEqual({
      ...first,
      lease_remaining_ms: expect.any(String) as string,
      run_remaining_ms: expect.any(String) as string,
    });
    expect(await snapshot(db.pool, jobId)).toBe(before);
    await callRow(db.sql, 'heartbeat', {
      job_id: jobId,
      owner: 'maria',
      fencing_token: '2',
      step: 1,
      lease_seconds: 3600,
    });
    const longer = await tryClaimAsPerson(db.sql, input);
    expect(Number(longer?.lease_remaining_ms)).toBeGreaterThan(3_500_000);
    expect(
      (await tryClaimAsPerson(db.sql, { ...input, lease_seconds: 1 }))?.lease_expires_at,
    ).toEqual(longer?.lease_expires_at);
    // Maria can take the same job again by its id, for example in another window. Tom cannot.
    expect(await take('maria', { job_id: jobId })).toMatchObject({
      fencing_token: first?.fencing_token,
    });
    expect(await take('tom', { job_id: jobId })).toBeUndefined();
  });

  test('never returns the lease of another person, and refuses invalid values', async () => {
    await createEscalatingQueue(db, 'refused');
    await addEscalatedJob(db, { queue: 'refused' });
    const claimId = uuidv7();
    await tryClaimAsPerson(db.sql, { owner: 'maria', claim_id: claimId, queues: ['refused'] });
    expect(
      await tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: claimId, queues: ['refused'] }),
    ).toBeUndefined();
    for (const leaseSeconds of [0, 86_401]) {
      await expect(
        tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: uuidv7(), lease_seconds: leaseSeconds }),
      ).rejects.toThrow(/lease_seconds: must be between 1 and 86400/);
    }
    await expect(take('')).rejects.toThrow(/owner: must be 1 to 200/);
  });

  test('a claim id cannot be used for another job, or for queues that the token does not allow', async () => {
    await createEscalatingQueue(db, 'wide');
    const jobId = await addEscalatedJob(db, { queue: 'wide' });
    const other = await addEscalatedJob(db, { queue: 'wide' });
    const input = { owner: 'maria', claim_id: uuidv7() };
    await tryClaimAsPerson(db.sql, { ...input, job_id: jobId });
    for (const wish of [{ queues: ['narrow'] }, { job_id: other }]) {
      await expect(tryClaimAsPerson(db.sql, { ...input, ...wish })).rejects.toThrow(
        /claim_id: is already in use/,
      );
    }
    for (const wish of [{ queues: ['wide'] }, { job_id: jobId }, {}]) {
      expect((await tryClaimAsPerson(db.sql, { ...input, ...wish }))?.job_id).toBe(jobId);
    }
  });

  test('S2.2 after a lease has expired, the next person can take the job, and the end of the lease is stored', async () => {
    await createEscalatingQueue(db, 'expired');
    const jobId = await addEscalatedJob(db, { queue: 'expired' });
    const lost = await holdJob(db, jobId, 'maria');
    await expireLease(db.pool, jobId);
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.lease,
    ).toBeNull();
    const late = () => callRow(db.sql, 'complete_as_person', lost);
    expect(await late()).toMatchObject({ outcome: 'lease_lost' });
    expect(await take('tom', { queues: ['expired'] })).toMatchObject({
      job_id: jobId,
      fencing_token: '3',
    });
    expect((await eventsOf(db, jobId)).slice(-2)).toMatchObject([
      {
        type: 'lease_expired',
        actor: 'tom',
        token: '2',
        details: { lane: 'human', owner: 'maria' },
      },
      { type: 'claimed', actor: 'tom', token: '3' },
    ]);
    expect(await late()).toMatchObject({ outcome: 'lease_lost' });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.attempts.at(
        -1,
      ),
    ).toMatchObject({
      owner: 'maria',
      outcome: 'lease_expired',
      next_state: 'escalated',
    });
  });

  test('S2.2 the claim id of an expired lease takes the job again', async () => {
    await createEscalatingQueue(db, 'again');
    const jobId = await addEscalatedJob(db, { queue: 'again' });
    const input = { owner: 'maria', claim_id: uuidv7(), queues: ['again'] };
    await tryClaimAsPerson(db.sql, input);
    await expireLease(db.pool, jobId);
    expect(await tryClaimAsPerson(db.sql, input)).toMatchObject({
      job_id: jobId,
      fencing_token: '3',
    });
  });

  test('people can take jobs of a paused queue, but only of queues that they may use', async () => {
    await createEscalatingQueue(db, 'paused');
    const jobId = await addEscalatedJob(db, { queue: 'paused' });
    await callValue(db.sql, 'set_queue_paused', { queue: 'paused', paused: true, actor: 'maria' });
    const claimFor = async (only: readonly string[], more: { job_id?: string } = {}) =>
      await tryClaimAsPerson(db.sql, { owner: 'tom', claim_id: uuidv7(), queues: only, ...more });
    expect(await claimFor(['elsewhere'])).toBeUndefined();
    expect(await claimFor(['elsewhere'], { job_id: jobId })).toBeUndefined();
    expect((await claimFor(['paused']))?.job_id).toBe(jobId);
  });
});

describe('leasehold.list_escalations', () => {
  test('returns jobs in pages, longest waiting first, for one queue or for the allowed queues', async () => {
    await createEscalatingQueue(db, 'listed');
    await createEscalatingQueue(db, 'listed-too');
    const ids: string[] = [];
    for (let i = 0; i < 3; i += 1) {
      ids.push(await addEscalatedJob(db, { queue: i === 1 ? 'listed-too' : 'listed' }));
    }
    const only = ['listed', 'listed-too'];
    const first: JobPage = await callValue(db.sql, 'list_escalations', {
      limit: 2,
      only,
      queue: null,
      after: null,
    });
    expect(first.jobs.map(({ id }) => id)).toEqual(ids.slice(0, 2));
    const second: JobPage = await callValue(db.sql, 'list_escalations', {
      limit: 2,
      only,
      after: String(first.next_cursor),
      queue: null,
    });
    expect(second).toMatchObject({ jobs: [{ id: ids[2], state: 'escalated' }], next_cursor: null });
    const queue: JobPage = await callValue(db.sql, 'list_escalations', {
      queue: 'listed',
      limit: 1,
      after: null,
    });
    expect(queue.jobs.map(({ id }) => id)).toEqual([ids[0]]);
    const rest: JobPage = await callValue(db.sql, 'list_escalations', {
      queue: 'listed',
      limit: 200,
      after: String(queue.next_cursor),
    });
    expect(rest.jobs.map(({ id }) => id)).toEqual([ids[2]]);
    await expect(
      callValue(db.sql, 'list_escalations', { limit: 201, queue: null, after: null }),
    ).rejects.toThrow(/limit: must be between/);
  });
});
