import assert from 'node:assert/strict';
import { streamText } from 'ai';
import { convertArrayToReadableStream, MockLanguageModelV4 } from 'ai/test';
import { durable } from '../../../../functions/package/ai.ts';
import { defineJob, PermanentError, unchecked } from '../../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../../functions/package/testing.ts';
import type { JobContext } from '../../../../shared/handlers/context.ts';
import { each, range } from '../feature.ts';
import type { Feature, Peer } from '../feature.ts';
import { addJobs, countEnded, items, plain } from '../jobs.ts';
import { dbos } from '../peers.ts';

type Handler = (n: number, ctx: JobContext) => Promise<number>;

const defineFlow = (run: Handler) =>
  defineJob({
    type: 'flow',
    schema: unchecked<number>(),
    run: (job, ctx) => run(job.payload, ctx),
  });

/** Runs `work` for each index in turn, and returns the sum of the results. */
async function sumInTurn(n: number, work: (index: number) => Promise<number>): Promise<number> {
  let sum = 0;
  for (const index of range(n)) sum += await work(index);
  return sum;
}

async function sumAtOnce(n: number, work: (index: number) => Promise<number>): Promise<number> {
  return (await Promise.all(range(n).map(work))).reduce((sum, one) => sum + one, 0);
}

const stepsInARow: Handler = (n, ctx) => sumInTurn(n, (index) => ctx.step(`s${index}`, () => 1));
const ONE = { index: 1, text: '' };

/** A model writes `n` words, which a step stores and streams. */
const writeAnswer: Handler = async (n, ctx) => {
  const stream = convertArrayToReadableStream([
    { type: 'text-start', id: 't' },
    ...range(n).map(() => ({ type: 'text-delta', id: 't', delta: 'word ' })),
    { type: 'text-end', id: 't' },
    {
      type: 'finish',
      finishReason: { unified: 'stop' },
      usage: { inputTokens: {}, outputTokens: {} },
    },
  ]);
  const ai = durable(ctx);
  const model = ai.model(new MockLanguageModelV4({ doStream: { stream } }));
  const answer = streamText({ model, prompt: 'Write.' });
  await ai.stream(answer);
  return (await answer.text).split(' ').length - 1;
};

let undone = 0;
const undo = defineJob({ type: 'undo', run: () => void (undone += 1) });
const saga = defineFlow(async (n, ctx) => {
  await sumInTurn(n, (index) => ctx.step(`s${index}`, () => 1, { undo: undo.job() }));
  throw new PermanentError('The last step is refused.');
});

const waiting = defineJob({
  type: 'plain',
  run: async (_, ctx) => assert.ok(await ctx.waitFor('go', { signals: ['go'], timeout: '1 h' })),
});

type Progress = { children: { total: number } };
const fanOut = defineFlow(async (n, ctx) => {
  await ctx.spawn(
    'all',
    items({ n, text: '' }).map((item) => plain.job(item, { delay: '1 h' })),
  );
  return (await ctx.join('all')).length;
});

export const WORKFLOWS: readonly Feature[] = [
  workflow('ai-answer', 200, writeAnswer),
  workflow(
    'steps-in-a-row',
    100,
    stepsInARow,
    dbos((n, engine) =>
      sumInTurn(n, (index) => engine.runStep(async () => 1, { name: `s${index}` })),
    ),
  ),
  workflow(
    'steps-in-parallel',
    1000,
    (n, ctx) => sumAtOnce(n, (index) => ctx.step(`s${index}`, () => 1)),
    dbos((n, engine) =>
      sumAtOnce(n, (index) => engine.runStep(async () => 1, { name: `s${index}` })),
    ),
  ),
  workflow(
    'calls-in-a-row',
    50,
    (n, ctx) => sumInTurn(n, (index) => ctx.call(`c${index}`, plain, ONE)),
    dbos((n, _, child) => sumInTurn(n, () => child(1))),
  ),
  workflow(
    'calls-in-parallel',
    50,
    (n, ctx) => sumAtOnce(n, (index) => ctx.call(`c${index}`, plain, ONE)),
    dbos((n, _, child) => sumAtOnce(n, () => child(1))),
  ),
  workflow(
    'sleeps-in-a-row',
    50,
    (n, ctx) => each(range(n), (index) => ctx.sleep(`s${index}`, '10 ms')),
    dbos((n, engine) => each(range(n), () => engine.sleep(10))),
  ),
  workflow(
    'loop',
    50,
    (n, ctx) =>
      ctx.loop('loop', 0, async (sum, turn) =>
        sum === n ? turn.end(sum) : sum + (await turn.step('s', () => 1)),
      ),
    dbos((n, engine) => sumInTurn(n, () => engine.runStep(async () => 1, { name: 's' }))),
  ),
  workflow(
    'spawn-and-join',
    300,
    async (n, ctx) => {
      await ctx.spawn(
        'all',
        items({ n, text: '' }).map((item) => plain.job(item)),
      );
      return (await ctx.join('all')).length;
    },
    dbos((n, _, child) => sumAtOnce(n, () => child(1))),
  ),
  {
    name: 'fan-out-progress',
    size: 300,
    app: { jobs: [fanOut, plain], suspendGrace: '0 s' },
    prepare: async ({ jobs, ids, n }) => {
      ids.push((await jobs.enqueue(fanOut, n)).id);
      await jobs.runDue();
    },
    code: async ({ jobs, ids: [id = ''] }) => (await jobs.get(id))?.children?.total,
    http: async ({ client, ids: [id = ''] }) => (await client.get(id))?.children?.total,
    cli: async ({ cli, ids: [id = ''] }) => (await cli<Progress>(['get', id])).children.total,
    mcp: async ({ mcp, ids: [id] }) =>
      (await mcp<Progress>('get_job', { job_id: id })).children.total,
  },
  {
    name: 'rehearse',
    size: 10,
    kit: async ({ n }) => (await rehearse(defineFlow(stepsInARow), n)).result,
  },
  {
    name: 'saga-rollback',
    size: 20,
    app: { jobs: [saga, undo] },
    code: async ({ jobs, n }) => {
      await jobs.enqueue(saga, n);
      await jobs.runDue();
    },
    kit: async ({ n }) => {
      undone = 0;
      await assert.rejects(runOnce(saga, n), /refused/);
      return undone;
    },
    count: countEnded('succeeded', 'undo'),
  },
  {
    name: 'signals',
    size: 20,
    app: { jobs: [waiting], suspendGrace: '0 s' },
    prepare: async (round) => {
      await addJobs(round);
      await round.jobs.runDue();
    },
    code: ({ jobs, ids }) => each(ids, (id) => jobs.sendSignal(id, 'go')),
    http: ({ client, ids }) => each(ids, (id) => client.sendSignal(id, 'go')),
    sql: ({ sql, ids }) => each(ids, (id) => sql(`select from leasehold.signal($1, 'go')`, [id])),
    cli: ({ cli, ids }) =>
      each(ids, (id) => cli(['api', 'signal-job', '--job', id, '--name', 'go'])),
    mcp: ({ mcp, ids }) => each(ids, (id) => mcp('signal', { job_id: id, name: 'go' })),
    count: async ({ jobs }) => (await jobs.runDue()).succeeded,
  },
];

/** @param run returns how many items it has done, counted from their results */
function workflow(name: string, size: number, run: Handler, peer?: Peer): Feature {
  const flow = defineFlow(run);
  return {
    name,
    size,
    app: { jobs: [flow, plain] },
    code: async ({ jobs, n, work }) => {
      const job = await jobs.enqueue(flow, n);
      await work();
      return await jobs.result(job);
    },
    kit: async ({ n }) => (await runOnce(flow, n, { children: () => ({ result: 1 }) })).result,
    peer,
  };
}
