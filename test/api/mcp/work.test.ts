/** Agents work with jobs, using the client of the official SDK over real sockets. */
import { describe, expect, test } from 'vitest';

import { MAX_POLL_MS } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { timerOf } from '../../support/timer-of.ts';
import { Agent } from './support/agent.ts';
import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';

const server = await withAgents(await useApp());
const agent = await server.agent('agent-7');

/** Adds a job to its own queue and claims it. */
async function held(queue: string, payload: unknown = { about: 'otters' }): Promise<HeldJob> {
  await agent.done('enqueue', { queue, type: 'write', payload });
  const job = await agent.claim({ queues: [queue] });
  if (job === undefined) throw new Error('nothing was claimed');
  return job;
}

describe('an agent that uses the Model Context Protocol', () => {
  test('adds a job, claims it, reports progress and completes it', async () => {
    const added = await agent.done('enqueue', {
      queue: 'essays',
      type: 'write',
      payload: { about: 'otters', __proto__: { kept: true } },
    });
    const job = await agent.claim({ queues: ['essays'] });
    expect(job).toMatchObject({ id: added['id'], attempt: 1, payload: { about: 'otters' } });
    const lease = Agent.lease(job as HeldJob);

    const beat = await agent.done('heartbeat', { ...lease, progress: '1 of 2 pages' });
    expect(beat).toMatchObject({ outcome: 'held', cancel_requested: false });
    expect(await agent.done('get_job', { job_id: lease.job_id })).toMatchObject({
      state: 'running',
      lease: { owner: 'agent-7', progress: '1 of 2 pages' },
    });

    expect(await agent.done('complete', { ...lease, result: { pages: 2 } })).toEqual({
      outcome: 'succeeded',
    });
    expect(await agent.done('get_job', { job_id: lease.job_id })).toMatchObject({
      state: 'succeeded',
      finished_by: 'agent-7',
      result: { pages: 2 },
    });
  });

  test('renews its lease with a heartbeat only when it reports new progress', async () => {
    const lease = Agent.lease(await held('renewed'));
    const at = async (progress: string): Promise<unknown> =>
      (await agent.done('heartbeat', { ...lease, progress }))['lease_expires_at'];
    const first = await at('one');
    await advanceClock(server.app.database.pool, '1 s');
    const second = await at('two');
    expect(second).not.toBe(first);
    await advanceClock(server.app.database.pool, '1 s');
    expect(await at('two')).toBe(second);
  });

  test('gets a normal answer from an empty queue', async () => {
    const { job, advice } = await agent.done('claim', { queues: ['empty'] });
    expect(job).toBeNull();
    expect(advice).toContain('Nothing is due');
  });

  test('reports a failure, and learns when the job is tried again', async () => {
    const lease = Agent.lease(await held('failing'));
    const end = await agent.done('fail', {
      ...lease,
      code: 'no_ink',
      message: 'The pen is empty.',
      class: 'transient',
    });
    expect(end).toMatchObject({ outcome: 'retrying' });
    const { attempts } = await agent.done('get_job', { job_id: lease.job_id });
    expect(attempts).toMatchObject([
      {
        owner: 'agent-7',
        outcome: 'failed',
        error: { code: 'no_ink', message: 'The pen is empty.' },
      },
    ]);
  });

  test('can report a failure with any text', async () => {
    const lease = Agent.lease(await held('odd text'));
    const message = `\u0000a${'b'.repeat(20_000)}`;
    expect(await agent.done('fail', { ...lease, code: '', message })).toMatchObject({
      outcome: 'retrying',
    });
    const { attempts } = await agent.done('get_job', { job_id: lease.job_id });
    expect(attempts).toMatchObject([
      { error: { code: 'unknown', message: expect.stringMatching(/^ab+…$/) as string } },
    ]);
  });

  test('can release or postpone a job without spending an attempt', async () => {
    const job = await held('given-back');
    expect(
      await agent.done('release', { ...Agent.lease(job), reason: 'not my field' }),
    ).toMatchObject({ outcome: 'queued' });
    const again = await agent.claim({ queues: ['given-back'] });
    expect(again).toMatchObject({ id: job.id, attempt: 1 });
    const later = { ...Agent.lease(again as HeldJob), delay_seconds: 3600 };
    expect(await agent.done('snooze', later)).toMatchObject({ outcome: 'scheduled' });
    expect(await agent.claim({ queues: ['given-back'] })).toBeUndefined();
  });

  test('is told what to do after it lost its lease, and gets no error', async () => {
    const stale = Agent.lease(await held('lost'));
    await agent.done('release', stale);
    await agent.claim({ queues: ['lost'] });
    const calls: Readonly<Record<string, object>> = {
      heartbeat: { progress: 'still at it' },
      complete: { result: 1 },
      fail: { code: 'late', message: 'Too late.' },
      snooze: { delay_seconds: 5 },
    };
    for (const [name, more] of Object.entries(calls)) {
      const { outcome, advice } = await agent.done(name, { ...stale, ...more });
      expect({ name, outcome }).toEqual({ name, outcome: 'lease_lost' });
      expect(advice).toContain('Stop working on it');
    }
  });

  test('is told that its job was cancelled', async () => {
    const job = await held('called-off');
    const { body } = await server.app.call('POST', '/v1/jobs/cancel', { body: { job: job.id } });
    expect(body['outcome']).toBe('cancel_requested');
    const beat = await agent.done('heartbeat', { ...Agent.lease(job), progress: 'on it' });
    expect(beat).toMatchObject({ cancel_requested: true });
    expect(beat['advice']).toContain('release');
    expect(await agent.done('release', Agent.lease(job))).toMatchObject({ outcome: 'cancelled' });
  });

  test('can repeat calls after lost answers', async () => {
    const add = { queue: 'repeated', type: 'write', payload: 1, idempotency_key: 'note:1' };
    const { id } = await agent.done('enqueue', add);
    expect((await agent.done('enqueue', add))['id']).toBe(id);
    const claim = { queues: ['repeated'], claim_id: '0b0f9d3a-6a3f-4f0e-9d51-0a2b3c4d5e6f' };
    const job = await agent.claim(claim);
    expect(job).toMatchObject({ id });
    expect(await agent.claim(claim)).toMatchObject({ id, fencing_token: job?.fencing_token });
    const report = { ...Agent.lease(job as HeldJob), result: 'done' };
    const end = await agent.done('complete', report);
    expect(await agent.done('complete', report)).toEqual(end);
  });

  test('takes no job if it disconnects while it waits', async () => {
    const gone = new AbortController();
    const sleeping = Promise.withResolvers<void>();
    // The clock stands still, so only the disconnect can end the pause. Time-outs are longer and use real time.
    const sleep = (ms: number, signal?: AbortSignal): Promise<void> => {
      if (ms > MAX_POLL_MS) return webTimer.sleep(ms, signal);
      return new Promise((_resolve, reject) => {
        signal?.addEventListener('abort', () => reject(new Error('aborted')), { once: true });
        sleeping.resolve();
      });
    };
    const { app } = server;
    const params = { name: 'claim', arguments: { queues: ['left'], wait_seconds: 20 } };
    const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params };
    const request = await app.request('POST', '/mcp', { body: message });
    const answer = app.callApp(
      { deps: app.deps({ timer: timerOf({ sleep }) }) },
      new Request(request, { signal: gone.signal }),
    );
    await sleeping.promise;
    gone.abort();
    expect(await answer).toMatchObject({ body: { result: { structuredContent: { job: null } } } });
  });

  test('can search payloads and list errors', async () => {
    for (const customer of ['cus_1', 'cus_2']) {
      await agent.done('enqueue', { queue: 'searched', type: 'write', payload: { customer } });
    }
    expect((await agent.done('list_jobs', { search: 'customer:cus_2' }))['jobs']).toHaveLength(1);
    expect(await agent.done('list_errors', { queue: 'searched' })).toMatchObject({ groups: [] });
  });

  test('can list jobs by state, in pages', async () => {
    for (const payload of [1, 2, 3]) {
      await agent.done('enqueue', { queue: 'listed', type: 'write', payload });
    }
    await agent.claim({ queues: ['listed'] });
    const page = await agent.done('list_jobs', { queue: 'listed', state: 'queued', limit: 1 });
    expect(page['jobs']).toMatchObject([{ state: 'queued' }]);
    const next = await agent.done('list_jobs', {
      queue: 'listed',
      state: 'queued',
      cursor: page['next_cursor'],
    });
    expect(next['jobs']).toHaveLength(1);
    expect(next['next_cursor']).toBeNull();
  });
});
