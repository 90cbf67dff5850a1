import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { dieAfterUndo, signalsOf, startJob } from '../support/steps.ts';
import { Agent, type HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';
import { useApp } from '../../support/app.ts';

const server = await withAgents(await useApp());
const agent = await server.agent('agent-7', { scope: 'signal operate read' });

test('an agent sends a signal by id or by key, and can repeat it', async () => {
  const job = await startJob(server.app, 'orders', { dedup_key: 'k' });
  await job.waitFor('paid');
  const signal = { name: 'paid', payload: 7, signal_id: uuidv7() };
  for (const to of [{ queue: 'orders', dedup_key: 'k' }, { job_id: job.id }]) {
    expect(await agent.done('signal', { ...to, ...signal })).toMatchObject({
      id: job.id,
      outcome: 'woken',
    });
  }
  expect(await signalsOf(server.app, job.id)).toEqual([{ name: 'paid', payload: 7 }]);
  expect(await agent.call('signal', { ...signal, dedup_key: 'k' })).toMatchObject({
    content: { code: 'invalid_request' },
  });
});

test('the agent of a person answers a question', { tags: 'slow' }, async () => {
  await (await startJob(server.app, 'asking')).ask();
  const maria = await server.agent('maria', { scope: 'human' });
  const { tools } = await maria.client.listTools();
  expect(tools.map(({ name }) => name)).toEqual([
    'heartbeat',
    'complete',
    'release',
    'claim_as_person',
    'send_back',
    'resolve_step',
    'cancel',
  ]);
  const { job } = await maria.done('claim_as_person', {});
  expect(job).toMatchObject({ payload: { question: '10 %?', choices: ['yes', 'no'] } });
  expect(await maria.done('complete', { ...Agent.lease(job as HeldJob), result: 'yes' })).toEqual({
    outcome: 'succeeded',
  });
});

test(
  'an agent whose retry is refused can retry anyway, or rerun the job',
  { tags: 'slow' },
  async () => {
    const [one, other] = [
      await dieAfterUndo(server.app, 'undone'),
      await dieAfterUndo(server.app, 'undone'),
    ];
    const retry = (more = {}) => agent.done('retry', { job_id: one, reason: 'r', ...more });
    expect(await agent.done('get_job', { job_id: one })).toMatchObject({
      retry: { refused: 'error_handled' },
    });
    expect(await retry()).toMatchObject({ results: [{ outcome: 'error_handled' }] });
    expect(await retry({ anyway: true })).toMatchObject({ results: [{ outcome: 'retried' }] });
    const { id } = await agent.done('rerun', { job_id: other, reason: 'r' });
    expect(await agent.done('get_job', { job_id: other })).toMatchObject({ replaced_by: id });
  },
);

test(
  'an agent settles a step, retries from another, and cancels the job with its children',
  { tags: 'slow' },
  async () => {
    const job = await startJob(server.app, 'broken');
    await job.spawn('mails', ['mails']);
    await job.begin('charge');
    await job.save('label', 1);
    await job.die();
    const job_id = job.id;
    await agent.done('resolve_step', { job_id, name: 'charge', happened: true, result: 5 });
    await agent.done('retry', { job_id, reason: 'r', from_step: 'label' });
    expect(await agent.done('get_job', { job_id })).toMatchObject({
      state: 'queued',
      steps: [{ name: 'mails' }, { name: 'charge', result_json: '5' }],
    });
    expect(await agent.done('cancel', { job_id, reason: 'r' })).toMatchObject({
      outcome: 'cancelled',
    });
    expect(await agent.done('get_job', { job_id })).toMatchObject({
      steps: [{ children: { cancelled: 1 } }, {}],
    });
  },
);
