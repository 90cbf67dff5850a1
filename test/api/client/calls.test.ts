import { describe, expect, test } from 'vitest';

import {
  claim,
  claimBatch,
  complete,
  escalate,
  fail,
  heartbeat,
  release,
  snooze,
} from '../../../shared/client/leases.ts';
import type { LeaseName } from '../../../shared/client/leases.ts';
import type { LeasedJob } from '../../../shared/api/claims.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());

const JOB = { type: 'email.welcome', payload: { to: 'ada@example.com' } };

async function leaseNewJob(queue: string): Promise<LeasedJob> {
  await network.add(queue);
  const job = await claim(network.client, queue);
  if (job === undefined) throw new Error(`nothing in ${queue}`);
  return job;
}

describe('producers', () => {
  test('adding a job says if the job is new', async () => {
    const { client } = network;
    const id = webIds.uuidv7();
    const add = (options = {}): ReturnType<typeof client.enqueue> =>
      client.enqueue('email.welcome', { to: 'ada@example.com' }, { dedupKey: 'k', ...options });
    expect(await add({ id })).toEqual({ id, outcome: 'created', runAt: expect.any(Date) as Date });
    expect(await add({ id })).toMatchObject({ id, outcome: 'exists' });
    expect(await add()).toMatchObject({ id, outcome: 'duplicate' });
    expect((await client.api.getJob({ id }))?.queue).toBe('email.welcome');
  });

  test('a batch returns an outcome for each job', async () => {
    const stored = await network.client.enqueue([
      { queue: 'batch', ...JOB },
      { queue: 'batch', ...JOB, tags: ['second'] },
    ]);
    expect(stored.map(({ outcome }) => outcome)).toEqual(['created', 'created']);
    const { jobs } = await network.client.api.listJobs({ queue: 'batch', tag: 'second' });
    expect(jobs.map(({ id }) => id)).toEqual([stored[1]?.id]);
  });

  test('get with wait answers as soon as the job ends', { tags: 'slow' }, async () => {
    const { client } = network;
    expect(await client.api.getJob({ id: webIds.uuidv7() })).toBeUndefined();
    const job = await leaseNewJob('awaited');
    const waiting = client.get(job.id, { wait: '20 s' });
    await complete(client, job, { result: { sent: true } });
    expect(await waiting).toMatchObject({ state: 'succeeded', result: { sent: true } });
  });

  test('reads a list page by page', async () => {
    const { client } = network;
    await client.enqueue(Array.from({ length: 5 }, () => ({ queue: 'paged', ...JOB })));
    const seen: string[] = [];
    let cursor: string | undefined;
    do {
      const page = await client.api.listJobs({ queue: 'paged', limit: 2, cursor });
      seen.push(...page.jobs.map(({ id }) => id));
      cursor = page.next_cursor ?? undefined;
    } while (cursor !== undefined);
    expect(new Set(seen).size).toBe(5);
  });

  test('cancel returns an outcome when the job cannot be cancelled', async () => {
    const { client } = network;
    const { id } = await network.add('steered', { delay: '1 min' });
    expect((await client.cancel(id, { reason: 'twice' })).outcome).toBe('cancelled');
    expect(await client.api.getJob({ id })).toMatchObject({ state: 'cancelled', reason: 'twice' });
    const running = await leaseNewJob('steered');
    expect((await client.cancel(running.id)).outcome).toBe('cancel_requested');
    expect(await heartbeat(client, running, { step: 1 })).toMatchObject({ cancel_requested: true });
    const done = await leaseNewJob('done');
    await complete(client, done);
    expect((await client.cancel(done.id)).outcome).toBe('already_ended');
    expect((await client.cancel(webIds.uuidv7())).outcome).toBe('not_found');
  });
});

describe('S3.7 a worker that uses the client', () => {
  test('an empty queue is an outcome, not an error', async () => {
    expect(await claim(network.client, 'nothing')).toBeUndefined();
    expect(await claimBatch(network.client, 'nothing', { limit: 3 })).toMatchObject({ jobs: [] });
  });

  test('renews a lease, and ends it with each kind of report', async () => {
    const { client } = network;
    const job = await leaseNewJob('kept');
    expect(await heartbeat(client, job, { step: 1, progress: 'half' })).toMatchObject({
      outcome: 'held',
      cancel_requested: false,
    });
    expect(await complete(client, job)).toMatchObject({ outcome: 'succeeded' });
    // this error is larger than the largest request.
    expect(
      await fail(client, await leaseNewJob('huge'), { error: new Error('m'.repeat(5_000_000)) }),
    ).toMatchObject({ outcome: 'retrying' });
    expect(
      await fail(client, await leaseNewJob('failed'), { error: { code: 'x', message: 'y' } }),
    ).toMatchObject({ outcome: 'retrying' });
    expect(
      await fail(client, await leaseNewJob('dead'), {
        error: { code: 'x', message: 'y' },
        class: 'permanent',
      }),
    ).toMatchObject({ outcome: 'dead' });
    expect(await release(client, await leaseNewJob('released'))).toMatchObject({
      outcome: 'queued',
    });
    expect(await snooze(client, await leaseNewJob('snoozed'), { delay_seconds: 60 })).toMatchObject(
      {
        outcome: 'scheduled',
      },
    );
  });

  test('each report returns lease_lost for a lost lease', async () => {
    const { client } = network;
    const job = { ...(await leaseNewJob('stale')), fencing_token: '999' };
    const lost = { outcome: 'lease_lost' };
    expect(await heartbeat(client, job, { step: 1 })).toEqual(lost);
    expect(await complete(client, job)).toEqual(lost);
    expect(await fail(client, job, { error: { code: 'x', message: 'y' } })).toEqual(lost);
    expect(await release(client, job)).toEqual(lost);
    expect(await snooze(client, job, { delay_seconds: 60 })).toEqual(lost);
  });

  test('takes jobs from several queues in one call', async () => {
    const { client } = network;
    const { id } = await network.add('second');
    const { jobs } = await client.api.claimFromQueues({ queues: ['first', 'second'], limit: 5 });
    expect(jobs.map((job) => job.id)).toEqual([id]);
  });
});

/** The fields that name a hold. */
const leaseOf = ({ id, fencing_token }: LeaseName): LeaseName => ({ id, fencing_token });

test('a claim says when a crash would end the job, so that `work` does not let it wait', async () => {
  const { api } = network.client;
  const queue = 'crashes';
  for (const max_crashes of [1, 2])
    await api.enqueueJob({ queue, type: 'crash', payload: null, max_crashes });
  const { jobs } = await api.claimFromQueue({ queue, limit: 2 });
  expect(jobs.map((job) => job.stops_at_crash)).toEqual([true, undefined]);
});

describe('operators', () => {
  test('queues', { tags: 'slow' }, async () => {
    const { api } = network.client;
    const queue = 'q';
    expect(await api.getQueue({ queue: 'none' })).toBeUndefined();
    expect(await api.putQueue({ queue, weight: 3 })).toMatchObject({ name: 'q', weight: 3 });
    expect(await api.pauseQueue({ queue, reason: 'r' })).toMatchObject({ paused: { reason: 'r' } });
    expect(await api.resumeQueue({ queue })).toMatchObject({ paused: null, changed: true });
    expect((await api.listQueues({ limit: 200 })).queues.map(({ name }) => name)).toContain('q');
    expect(api).not.toHaveProperty('readOverview');
    await api.deleteQueue({ queue });
    expect(await api.getQueue({ queue })).toBeUndefined();
  });

  test('dead jobs', { tags: 'slow' }, async () => {
    const { client } = network;
    const { api } = client;
    const ids: string[] = [];
    for (let at = 0; at < 3; at += 1) {
      const job = await leaseNewJob('letters');
      await fail(client, job, { error: { code: 'x', message: 'y' }, class: 'permanent' });
      ids.push(job.id);
    }
    const [first = '', second = ''] = ids;
    const { jobs } = await api.listDeadJobs({ queue: 'letters' });
    expect(jobs.map(({ id }) => id)).toEqual(ids);
    expect(await api.noteDeadJob({ id: first, owner: 'ada' })).toMatchObject({
      dead: { owner: 'ada' },
    });
    await expect(
      api.resolveStep({ id: first, name: 'none', happened: true }),
    ).rejects.toMatchObject({ code: 'not_found' });
    expect(await api.retryJobs({ jobs: [first], reason: 'r' })).toEqual({
      count: 1,
      results: [{ id: first, outcome: 'retried' }],
    });
    expect(await api.cancelJobs({ state: 'dead', jobs: [second], reason: 'r' })).toMatchObject({
      count: 1,
    });
    const filter = { queue: 'letters' };
    expect(await api.retryJobs({ filter, dry_run: true })).toMatchObject({
      count: 1,
    });
    const wrong = api.cancelJobs({ state: 'dead', filter, expected_count: 7, reason: 'r' });
    await expect(wrong).rejects.toMatchObject({
      code: 'count_mismatch',
      status: 409,
      facts: { actual_count: 1 },
    });
  });

  test('jobs that need a person', { tags: 'slow' }, async () => {
    const { client } = network;
    const { api } = client;
    await api.putQueue({ queue: 'people', on_exhausted: 'escalate' });
    const failed = await leaseNewJob('people');
    const failure = { error: { code: 'x', message: 'y' }, class: 'permanent' } as const;
    expect(await fail(client, failed, failure)).toMatchObject({ outcome: 'escalated' });
    const asked = await leaseNewJob('people');
    expect(await escalate(client, asked, 'Which one?')).toMatchObject({ outcome: 'escalated' });
    expect(await escalate(client, { ...asked, fencing_token: '9' }, 'x')).toEqual({
      outcome: 'lease_lost',
    });
    const { jobs } = await api.listEscalations({ queue: 'people' });
    expect(jobs.map(({ id }) => id)).toEqual([failed.id, asked.id]);

    const take = async () => {
      const [job] = (await api.claimFromQueues({ as_person: true, queues: ['people'] })).jobs;
      if (job === undefined) throw new Error('nothing was free');
      return leaseOf(job);
    };
    const lease = await take();
    expect(await api.completeLease(lease)).toEqual({ outcome: 'succeeded' });
    expect(await api.releaseLease(lease)).toEqual({ outcome: 'lease_lost' });
    expect(await api.releaseLease(await take())).toEqual({ outcome: 'escalated' });
    await api.sendBackLease({ ...(await take()), note: 'The first.' });
    expect(await claim(client, 'people')).toMatchObject({ id: asked.id, note: 'The first.' });
  });

  test('schedules', { tags: 'slow' }, async () => {
    const { api } = network.client;
    const name = 'daily';
    const daily = {
      cron: '0 7 * * *',
      time_zone: 'Europe/Berlin',
      queue: 's',
      type: 't',
      payload: {},
    };
    expect((await api.putSchedule({ name, ...daily })).next_slots).not.toEqual([]);
    expect(await api.pauseSchedule({ name })).toMatchObject({ paused: true });
    expect(await api.resumeSchedule({ name })).toMatchObject({ paused: false });
    const edited = await api.editSchedule({ name, priority: 'low' });
    expect(edited).toMatchObject({ priority: 'low' });
    expect((await api.listSchedules({})).schedules).toHaveLength(1);
    await api.deleteSchedule({ name });
    await api.deleteSchedule({ name });
    expect(await api.getSchedule({ name })).toBeUndefined();
    await expect(api.pauseSchedule({ name })).rejects.toMatchObject({ code: 'not_found' });
  });
});
