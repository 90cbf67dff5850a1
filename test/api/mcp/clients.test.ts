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

test.for(['older', 'current'])(
  'in the %s protocol, a claim that may have been abandoned takes no job that comes later',
  async (era) => {
    let now = Date.now();
    // A job arrives during the first pause, and the host reports no hang-up.
    const sleep = async (ms: number, signal?: AbortSignal): Promise<void> => {
      if (ms > MAX_POLL_MS) return await webTimer.sleep(ms, signal);
      now += 10_000;
      await agent.done('enqueue', {
        queue: 'left',
        type: 'write',
        payload: 1,
        idempotency_key: 'a',
      });
    };
    const deps = app.deps({ timer: timerOf({ sleep }), clock: { now: () => now } });
    const params = { name: 'claim', arguments: { queues: ['left'], wait_seconds: 20 } };
    const version = '2026-07-28';
    const _meta = {
      'io.modelcontextprotocol/protocolVersion': version,
      'io.modelcontextprotocol/clientCapabilities': {},
    };
    const isOld = era === 'older';
    const message = {
      jsonrpc: '2.0',
      id: 1,
      method: 'tools/call',
      params: isOld ? params : { ...params, _meta },
    };
    const headers = isOld
      ? {}
      : { 'mcp-protocol-version': version, 'mcp-method': 'tools/call', 'mcp-name': 'claim' };
    const request = await app.request('POST', '/mcp', { body: message, headers });
    const answer = await app.callApp({ deps }, request);
    expect(answer).toMatchObject({ body: { result: { structuredContent: { job: null } } } });
    expect(await agent.claim({ queues: ['left'] })).toMatchObject({ attempt: 1 });
  },
);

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

test('list_jobs returns each job once, in pages that fit', async () => {
  await app.database.pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'many', 'write', '1') from generate_series(1, 120)`,
  );
  const ids: string[] = [];
  for (let cursor; cursor !== null;) {
    const page = await agent.done('list_jobs', { queue: 'many', limit: 200, cursor });
    expect(JSON.stringify(page).length).toBeLessThan(MAX_CHARS);
    ids.push(...page['jobs'].map(({ id }) => id));
    cursor = page['next_cursor'];
  }
  expect([ids.length, new Set(ids).size]).toEqual([120, 120]);
});

test('a large payload or result is named instead of sent, and the resource has it', async () => {
  const large = { text: '漢'.repeat(30_000) };
  const { id } = await agent.done('enqueue', { queue: 'large', type: 'write', payload: large });
  const claimed = await agent.done('claim', { queues: ['large'] });
  expect(claimed).toMatchObject({ too_long: ['job.payload'], job: { id, attempt: 1 } });
  expect(claimed['job']).not.toHaveProperty('payload');
  await agent.done('complete', { ...Agent.lease(claimed['job']), result: large });
  const job = await agent.done('get_job', { job_id: id });
  expect(job).toMatchObject({ state: 'succeeded', advice: expect.stringContaining('resource') });
  expect(job['too_long']).toEqual(expect.arrayContaining(['payload', 'result']));
  expect(Buffer.byteLength(JSON.stringify(job))).toBeLessThan(MAX_CHARS);
  const { contents } = await agent.client.readResource({ uri: `leasehold://jobs/${String(id)}` });
  expect(JSON.parse(contents[0].text)).toMatchObject({ payload: large, result: large });
});
