/** What real MCP clients do: they repeat calls, cancel by a message, and cut long answers. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { MAX_POLL_MS } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { timerOf } from '../../support/timer-of.ts';
import { Agent } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';

const server = await withAgents(await useApp());
const { app } = server;
const agent = await server.agent('agent-7');

test('enqueue needs a key, so that a repeated call adds one job, and two equal tasks add two', async () => {
  const task = { queue: 'repeated', type: 'write', payload: 1 };
  const add = async (idempotency_key: string) =>
    (await agent.done('enqueue', { ...task, idempotency_key }))['id'];
  const bare = await agent.client.callTool({ name: 'enqueue', arguments: task });
  expect(bare.isError).toBe(true);
  expect(JSON.stringify(bare)).toContain('idempotency_key');
  expect(new Set([await add('a'), await add('a'), await add('b')]).size).toBe(2);
});

test('in the older protocol, a waiting claim gets a job that is due', async () => {
  const { id } = await agent.done('enqueue', { queue: 'due', type: 'write', payload: 1 });
  const old = await server.agent('agent-8', { era: 'legacy' });
  expect(await old.claim({ queues: ['due'], wait_seconds: 20 })).toMatchObject({ id });
});

test('in the older protocol, a claim that may have been cancelled takes no job that comes later', async () => {
  const gone = new AbortController();
  let sleeps = 0;
  // A job arrives during the first pause. The client hangs up only after the next look for one.
  const sleep = async (ms: number, signal?: AbortSignal): Promise<void> => {
    if (ms > MAX_POLL_MS) return await webTimer.sleep(ms, signal);
    if ((sleeps += 1) > 1) gone.abort();
    gone.signal.throwIfAborted();
    await agent.done('enqueue', { queue: 'left', type: 'write', payload: 1 });
  };
  const params = { name: 'claim', arguments: { queues: ['left'], wait_seconds: 20 } };
  const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params };
  const request = new Request(await app.request('POST', '/mcp', { body: message }), {
    signal: gone.signal,
  });
  const answer = await app.callApp({ deps: app.deps({ timer: timerOf({ sleep }) }) }, request);
  expect(answer).toMatchObject({ body: { result: { structuredContent: { job: null } } } });
  expect(await agent.claim({ queues: ['left'] })).toMatchObject({ attempt: 1 });
});

/** 25,000 tokens, if JSON takes one for every two characters. */
const MAX_CHARS = 50_000;

async function runSteps(type: string, results: readonly string[]) {
  const job = defineJob({
    type,
    run: async (_, ctx) => {
      for (const [at, result] of results.entries()) await ctx.step(`s${at}`, () => result);
    },
  });
  const jobs = leasehold({ jobs: [job], database: app.database.pool, logger: new RecordingLog() });
  const { id } = await jobs.enqueue(job);
  await jobs.runDue();
  const found = await agent.done('get_job', { job_id: id });
  expect(JSON.stringify(found).length).toBeLessThan(MAX_CHARS);
  return found as { steps: { name: string; result_left_out: boolean }[]; advice?: string };
}

test('get_job shows all results that fit, and leaves out the largest', async () => {
  const small = await runSteps('small', ['x'.repeat(20_000), 'ok']);
  expect(small.steps.map((step) => step.result_left_out)).toEqual([false, false]);
  expect(small.advice).toBeUndefined();
  const large = await runSteps('large', ['x'.repeat(5000), 'x'.repeat(100_000), 'ok']);
  expect(large.steps.map((step) => step.result_left_out)).toEqual([false, true, false]);
  expect(large.advice).toContain('leasehold://jobs/');
});

test('get_job shows the latest steps of a very long job', { tags: 'slow' }, async () => {
  const found = await runSteps('long', Array<string>(200).fill('ok'));
  expect(found.steps.at(-1)).toMatchObject({ name: 's199', result_left_out: false });
  expect(found).toMatchObject({ earlier_steps_left_out: 200 - found.steps.length });
});

test('get_job_logs returns each line once, in pages that fit', async () => {
  await agent.done('enqueue', { queue: 'chatty', type: 'write', payload: 1 });
  const { job_id, fencing_token } = Agent.lease((await agent.claim({ queues: ['chatty'] }))!);
  const messages = Array.from({ length: 100 }, (_, at) => `${at} ${'x'.repeat(1000)}`);
  const chunks = messages.map((message, at) => ({
    seq: at + 1,
    kind: 'log',
    name: 'info',
    value: { message },
  }));
  await app.database.pool.query(
    'select leasehold.append_output(p_job_id => $1, p_owner => $2, p_fencing_token => $3, p_chunks => $4)',
    [job_id, 'agent-7', fencing_token, JSON.stringify(chunks)],
  );
  const read: string[] = [];
  for (let page = { more: true, position: 0, lines: [] as { message: string }[] }; page.more;) {
    page = (await agent.done('get_job_logs', { job_id, after: page.position })) as typeof page;
    expect(JSON.stringify(page).length).toBeLessThan(MAX_CHARS);
    read.push(...page.lines.map(({ message }) => message));
  }
  expect(read).toEqual(messages);
});
