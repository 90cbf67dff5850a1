/** Jobs that agents hand to people, and the notes that both exchange. */
import { describe, expect, test } from 'vitest';

import { Agent } from './support/agent.ts';
import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';
import { makeDue } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';

const server = await withAgents(await useApp());
const agent = await server.agent('agent-7', { scope: 'enqueue work read' });
const maria = await server.agent('maria', { scope: 'human read' });

async function held(queue: string): Promise<HeldJob> {
  await agent.done('enqueue', { queue, type: 'ship', payload: { order: 7 } });
  const job = await agent.claim({ queues: [queue] });
  if (job === undefined) throw new Error('nothing was claimed');
  return job;
}

/** An agent asks for a person, and a person takes the job. */
async function jobTakenByPerson(
  queue: string,
): Promise<{ readonly job: HeldJob; readonly hold: HeldJob }> {
  const job = await held(queue);
  const question = 'The order has two addresses: which one counts?';
  expect(await agent.done('ask_a_human', { ...Agent.lease(job), question })).toMatchObject({
    outcome: 'escalated',
  });
  const { job: hold } = await maria.done('claim_as_person', { queue });
  expect(await maria.done('get_job', { job_id: job.id })).toMatchObject({
    lease: { owner: 'maria' },
    escalated: { reason: 'asked_for_human', error: { message: question } },
  });
  return { job, hold: hold as HeldJob };
}

describe('S2.4 an agent asks a person for help', () => {
  test('the person gets the job, and the agent gets it back with the answer as a note', async () => {
    const { job, hold } = await jobTakenByPerson('asked');
    const report = { ...Agent.lease(job), result: 1 };
    expect(await agent.done('complete', report)).toMatchObject({ outcome: 'lease_lost' });
    expect(await agent.claim({ queues: ['asked'] })).toBeUndefined();

    const note = 'The one on the invoice.';
    const sent = { ...Agent.lease(hold), note };
    expect(await maria.done('send_back', sent)).toMatchObject({ outcome: 'queued' });
    expect(await maria.done('send_back', sent)).toMatchObject({ outcome: 'queued' });
    const again = (await agent.claim({ queues: ['asked'] })) as HeldJob;
    expect(again).toMatchObject({ id: job.id, note, attempt: 1 });
    expect(await agent.done('complete', Agent.lease(again))).toMatchObject({
      outcome: 'succeeded',
    });
  });

  test(
    'the person can complete the job, cancel it, or release it for another person',
    { tags: 'slow' },
    async () => {
      const { hold } = await jobTakenByPerson('by-hand');
      const done = { ...Agent.lease(hold), result: { shipped: true } };
      expect(await maria.done('complete', done)).toMatchObject({ outcome: 'succeeded' });
      expect(await maria.done('get_job', { job_id: hold.id })).toMatchObject({
        state: 'succeeded',
        finished_by: 'maria',
        result: { shipped: true },
      });

      const { hold: next } = await jobTakenByPerson('given-up');
      const left = Agent.lease(next);
      expect(await maria.done('release', left)).toMatchObject({ outcome: 'escalated' });
      const { job: again } = await maria.done('claim_as_person', { job_id: next.id });
      const over = { job_id: (again as HeldJob).id, reason: 'The customer called it off.' };
      expect(await maria.done('cancel', over)).toMatchObject({ outcome: 'cancelled' });
      expect(await maria.done('send_back', { ...left, note: 'Too late.' })).toMatchObject({
        outcome: 'lease_lost',
      });
    },
  );

  test('after the third failure, a job needs a person', { tags: 'slow' }, async () => {
    const { status } = await server.app.call('PUT', '/v1/queues/thrice', {
      body: { on_exhausted: 'escalate', backoff_initial_ms: 0, max_attempts: 10 },
    });
    expect(status).toBe(200);
    let job = await held('thrice');
    const outcomes: unknown[] = [];
    for (;;) {
      const failure = { code: 'no_ink', message: 'The pen is empty.', class: 'transient' };
      const { outcome } = await agent.done('fail', { ...Agent.lease(job), ...failure });
      outcomes.push(outcome);
      if (outcome !== 'retrying') break;
      await makeDue(server.app.database.pool, job.id);
      job = (await agent.claim({ queues: ['thrice'] })) as HeldJob;
    }
    expect(outcomes).toEqual(['retrying', 'retrying', 'escalated']);
    expect(await agent.claim({ queues: ['thrice'] })).toBeUndefined();
    const { jobs } = await maria.done('list_escalations', { queue: 'thrice' });
    expect(jobs).toMatchObject([{ id: job.id, escalated: { reason: 'failures_used_up' } }]);
  });

  test('only a token with the scope "human" can take the job', async () => {
    const job = await held('guarded');
    await agent.done('ask_a_human', { ...Agent.lease(job), question: 'May I?' });
    expect(await agent.call('claim_as_person', { queue: 'guarded' })).toMatchObject({
      isError: true,
      content: {
        code: 'forbidden',
        detail: 'The token lacks the scope "human". Create one with: leasehold token --scope human',
      },
    });
    const { tools } = await agent.client.listTools();
    expect(tools.map(({ name }) => name)).not.toContain('claim_as_person');
    expect(tools.map(({ name }) => name)).toContain('ask_a_human');
  });

  test('an empty list is a normal answer', async () => {
    const { job, advice } = await maria.done('claim_as_person', { queue: 'nothing-here' });
    expect(job).toBeNull();
    expect(advice).toContain('No job needs a person');
  });
});

test('S2.6 the history of a job shows who did what', async () => {
  const job = await held('told');
  await agent.done('heartbeat', { ...Agent.lease(job), progress: 'packing' });
  await agent.done('complete', Agent.lease(job));
  const first = await agent.done('get_job_history', { job_id: job.id, limit: 2 });
  const rest = await agent.done('get_job_history', { job_id: job.id, after: first['next_after'] });
  const events = [...(first['events'] as object[]), ...(rest['events'] as object[])];
  expect(events).toMatchObject([
    { type: 'created', actor: 'agent-7' },
    { type: 'claimed', actor: 'agent-7', fencing_token: job.fencing_token },
    { type: 'progressed', actor: 'agent-7', details: { progress: 'packing' } },
    { type: 'completed', actor: 'agent-7' },
  ]);
  const uri = `leasehold://jobs/${job.id}/history`;
  const { contents } = await agent.client.readResource({ uri });
  const [only] = contents;
  expect(JSON.parse((only as { readonly text: string }).text)).toEqual({
    events,
    next_after: null,
  });
});
