/** The real AI SDK and its package for Anthropic, against a local server. The example's test kills the process. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { generateText, isStepCount, Output, streamText, tool } from 'ai';
import { expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { durable, getStep } from '../../../functions/package/ai.ts';
import type { Durable, DurableToolOptions } from '../../../functions/package/ai.ts';
import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import type { Reply } from '../output/support/anthropic.ts';
import { createGates, QUICK_RETRY, startApp } from '../../support/node-app.ts';
import { redact } from '../output/support/redact.ts';

const scripts: ((ctx: JobContext, attempt: number) => unknown)[] = [];
const agent = defineJob({
  type: 'agent',
  schema: unchecked<number>(),
  ...QUICK_RETRY,
  run: ({ payload, attempt }, ctx) => scripts[payload]?.(ctx, attempt),
});
const { jobs, client, follow, readAll, select } = await startApp([agent]);

const FIND = { name: 'find', input: { order: 7 } };
const REFUND = { name: 'refund', input: { cents: 900 } };

/** @param replies what the model says to each request, in their order */
async function setUp(
  replies: Reply[],
  options: DurableToolOptions<ReturnType<typeof createTools>> = {},
  generates = false,
) {
  const server = await startModelServer(() => replies.shift() ?? { status: 400 });
  onTestFinished(() => server.close());
  const ran: string[] = [];
  const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
  const script = async (ctx: JobContext) => {
    const ai = durable(ctx);
    const call = {
      model: ai.model(model),
      tools: ai.tools(createTools(ran), options),
      prompt: 'Refund my order.',
      stopWhen: isStepCount(9),
    };
    return await (generates ? (await generateText(call)).text : streamText(call).text);
  };
  const payload = scripts.push(script) - 1;
  const toldLast = () => JSON.stringify(server.requests.at(-1)?.messages.at(-1));
  return { server, ran, payload, toldLast, start: () => jobs.enqueue(agent, payload) };
}

function createTools(ran: string[]) {
  return {
    find: tool({
      inputSchema: z.object({ order: z.number() }),
      execute: async ({ order }) => {
        ran.push('find');
        await new Promise((resolve) => setTimeout(resolve, 30));
        if (order !== 7) throw new Error('No such order.');
        return { paid: 900 };
      },
    }),
    refund: tool({
      inputSchema: z.object({ cents: z.number() }),
      async *execute() {
        ran.push('refund');
        yield 'sending';
        yield 'sent';
      },
    }),
  };
}

/** Answers the oldest question, once so many are open. */
async function answer(jobId: string, result: string, open = 1): Promise<string> {
  const text = `select c.child_id from leasehold.children c where c.parent_id = $1 and c.state = 'open' order by c.child_id`;
  await expect.poll(() => select(text, jobId)).toHaveLength(open);
  const [job_id = ''] = await select<string>(text, jobId);
  const [question] = (await client.api.claimFromQueues({ as_person: true, job_id })).jobs;
  await client.api.completeLease({
    id: job_id,
    fencing_token: question?.fencing_token ?? '',
    result,
  });
  return (question as { payload: unknown } as { payload: { question: string } }).payload.question;
}

test.for([false, true])(
  'an approval beside another tool repeats no call (generateText: %s)',
  { tags: 'slow' },
  async (generates) => {
    const replies = [
      { text: 'One moment.', calls: [FIND, REFUND, FIND] },
      { text: 'It is refunded.' },
    ];
    const { server, ran, toldLast, start } = await setUp(replies, { ask: ['refund'] }, generates);
    const job = await start();
    const reader = await follow(job);
    await reader.until({ waitingFor: 'question' });
    expect(ran).not.toContain('refund');
    expect(await answer(job.id, 'yes')).toBe('Allow refund with {"cents":900}?');
    expect(await reader.ended).toMatchObject({
      result: 'It is refunded.',
      text: generates ? '' : 'One moment.\n\nIt is refunded.',
    });
    expect([server.turns(), ran.toSorted()]).toEqual([
      [1, 2],
      ['find', 'find', 'refund'],
    ]);
    expect(toldLast()).toMatch(/paid.*"sent".*paid/);
    expect(
      await select(
        `select 1 from leasehold.steps where job_id = $1 and result like '%Refund my order%'`,
        job.id,
      ),
    ).toEqual([]);
  },
);

test(
  'the model is told if a person says no, if nobody answers, and if a tool throws',
  { tags: 'slow' },
  async () => {
    const small = { name: 'refund', input: { cents: 5 } };
    const ask = {
      refund: ({ cents }: { cents: number }) => (cents > 100 ? `Pay ${cents}?` : undefined),
    };
    const declined = await setUp(
      [{ calls: [REFUND, small, { name: 'find', input: { order: 8 } }] }, { text: 'Sorry.' }],
      { ask },
    );
    const job = await declined.start();
    expect(await answer(job.id, 'no')).toBe('Pay 900?');
    expect(await jobs.result(job)).toBe('Sorry.');
    expect(declined.toldLast()).toMatch(/declined.*"sent".*No such order/);
    expect(declined.ran.toSorted()).toEqual(['find', 'refund']);

    const ignored = await setUp([{ calls: [REFUND] }, { text: 'Sorry.' }], {
      ask,
      askTimeout: '1 ms',
    });
    await jobs.result(await ignored.start());
    expect([ignored.ran, ignored.toldLast().includes('declined')]).toEqual([[], true]);
  },
);

test.for<[string, Reply]>([
  [
    'an error in the stream',
    { text: 'Wrong words here', beforeWord: (at) => (at === 2 ? 'error' : undefined) },
  ],
  [
    'a stream that breaks off',
    { text: 'Wrong words here', beforeWord: (at) => (at === 2 ? 'close' : undefined) },
  ],
])('after %s, only that call is repeated', { tags: 'slow' }, async ([, fault]) => {
  const { server, ran, start } = await setUp([
    { text: 'Looking.', calls: [FIND] },
    fault,
    { text: 'Found it.' },
  ]);
  const job = await start();
  expect(await readAll(job)).toMatchObject({ text: 'Looking.\n\nFound it.', result: 'Found it.' });
  expect([server.turns(), ran]).toEqual([[1, 2, 2], ['find']]);
  expect(
    await select(
      'select error_code from leasehold.attempts where job_id = $1 and error is not null',
      job.id,
    ),
  ).toEqual(['model_unavailable']);
});

test.for([false, true])(
  'a rejected call makes the job dead, and a retry continues there (generateText: %s)',
  { tags: 'slow' },
  async (generates) => {
    const { server, start } = await setUp(
      [{ text: 'Looking.', calls: [FIND] }, { status: 401 }, { text: 'Found it.' }],
      {},
      generates,
    );
    const job = await start();
    await expect(jobs.result(job)).rejects.toMatchObject({
      code: 'model_rejected',
      message: expect.stringContaining('401') as string,
    });
    await jobs.retry(job.id);
    expect(await jobs.result(job)).toBe('Found it.');
    expect(server.turns()).toEqual([1, 2, 2]);
  },
);

test('tool calls with the same id are different steps', async () => {
  const call = { ...FIND, id: 'call_0' };
  const { ran, start } = await setUp([{ calls: [call] }, { calls: [call] }, { text: 'Twice.' }]);
  expect([await jobs.result(await start()), ran]).toEqual(['Twice.', ['find', 'find']]);
});

test(
  'parallel conversations whose tool calls have the same id keep their own approvals',
  { tags: 'slow' },
  async () => {
    const gates = createGates();
    const server = await startModelServer((turn, request) => {
      if (turn > 1) return { text: 'Done.' };
      const cents = JSON.stringify(request.messages).includes('large') ? 5000 : 5;
      const beforeWord = cents === 5000 ? () => gates.wait('small') : () => undefined;
      return {
        text: 'Wait.',
        beforeWord,
        calls: [{ name: 'refund', id: 'call_0', input: { cents } }],
      };
    });
    onTestFinished(() => server.close());
    const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
    const paid: number[] = [];
    const refund = tool({
      inputSchema: z.object({ cents: z.number() }),
      execute: ({ cents }) => paid.push(cents),
    });
    // The small refund comes first in this attempt, and last in the next one.
    const ask = ({ cents }: { cents: number }) => (gates.open('small'), `Pay ${cents}?`);
    const script = (ctx: JobContext) => {
      const ai = durable(ctx);
      const tools = ai.tools({ refund }, { ask: { refund: ask } });
      const talk = (name: string) =>
        streamText({
          model: ai.model(model, { name }),
          tools,
          prompt: name,
          stopWhen: isStepCount(3),
        }).text;
      return Promise.all([talk('large'), talk('small')]);
    };
    const job = await jobs.enqueue(agent, scripts.push(script) - 1);
    expect(await answer(job.id, 'yes', 2)).toBe('Pay 5?');
    expect(await answer(job.id, 'no')).toBe('Pay 5000?');
    await jobs.result(job);
    expect(paid).toEqual([5]);
  },
);

test('a second model needs a name, because the order of the two may change', () => {
  const ai = durable({} as JobContext);
  const model = createAnthropic({ apiKey: 'test' })('claude-sonnet-4-5');
  ai.model(model);
  expect(() => ai.model(model)).toThrow('Two models are named "model"');
});

test(
  'what a tool streams stays once when the tool beside it is tried again',
  { tags: 'slow' },
  async () => {
    const gates = createGates();
    const calls = [
      { name: 'slow', input: {} },
      { name: 'fast', input: {} },
    ];
    const server = await startModelServer((turn) => (turn === 1 ? { calls } : { text: 'End' }));
    onTestFinished(() => server.close());
    const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
    const script = (ctx: JobContext, attempt: number) => {
      const ai = durable(ctx);
      const slow = tool({
        inputSchema: z.object({}),
        execute: async (_input, call) => {
          await gates.wait('fast');
          if (attempt > 1) return getStep(call).name;
          getStep(call).stream('[slow]');
          throw new Error('The line is busy.');
        },
      });
      const fast = tool({
        inputSchema: z.object({}),
        execute: (_input, call) => (getStep(call).stream('[fast]'), gates.open('fast'), 'ok'),
      });
      const tools = ai.tools({ slow, fast }, { maxAttempts: 2 });
      return streamText({ model: ai.model(model), tools, prompt: 'Hi', stopWhen: isStepCount(3) })
        .text;
    };
    const job = await jobs.enqueue(agent, scripts.push(script) - 1);
    expect((await readAll(job)).text).toBe('[fast]End');
    expect(JSON.stringify(server.requests.at(-1))).toContain('slow for model 1.1');
  },
);

test('a cancelled job stops its call of the model', { tags: 'slow' }, async () => {
  const slowly = () => new Promise<void>((resolve) => setTimeout(resolve, 20));
  const { start } = await setUp([{ text: 'word '.repeat(1000), beforeWord: slowly }]);
  const job = await start();
  const reader = await follow(job);
  await reader.until({ text: expect.stringContaining('word') as string });
  await jobs.cancel(job.id);
  const { state, text } = await reader.ended;
  expect([state, text.length < 5000]).toEqual(['cancelled', true]);
});

test('a misspelt name in "ask" is an error, so that no tool runs unasked', () => {
  const ai = durable({} as JobContext);
  expect(() => ai.tools(createTools([]), { ask: ['refnud' as 'refund'] })).toThrow(
    'Did you mean "refund"?',
  );
});

test('an agent runs in leasehold/testing', async () => {
  const server = await startModelServer((turn) =>
    turn === 1 ? { calls: [FIND] } : { text: 'Found it.' },
  );
  onTestFinished(() => server.close());
  const script = (ctx: JobContext) => {
    const ai = durable(ctx);
    const model = ai.model(
      createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5'),
    );
    return streamText({
      model,
      tools: ai.tools(createTools([])),
      prompt: 'Hi',
      stopWhen: isStepCount(3),
    }).text;
  };
  expect((await runOnce(agent, scripts.push(script) - 1)).result).toBe('Found it.');
});

type Model = ReturnType<ReturnType<typeof createAnthropic>>;

/** Starts a job with this handler. `runs` counts the handler's runs from 1, also those after a wait. */
async function startAgent(
  replies: Reply[],
  run: (given: { ai: Durable; model: Model; ctx: JobContext; runs: number }) => unknown,
) {
  const server = await startModelServer(() => replies.shift() ?? { status: 400 });
  onTestFinished(() => server.close());
  const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
  let runs = 0;
  const job = await jobs.enqueue(
    agent,
    scripts.push((ctx) => run({ ai: durable(ctx), model, ctx, runs: (runs += 1) })) - 1,
  );
  const errors = () =>
    select(
      'select error_code from leasehold.attempts where job_id = $1 and error is not null',
      job.id,
    );
  return { job, server, errors };
}

/** Ends the first attempt in a step, so that no answer counts as rejected. */
const failOnce = (ctx: JobContext, runs: number) =>
  ctx.step('fail once', () => (runs === 1 ? Promise.reject(new Error('Once.')) : undefined));
const STALLS: Reply = {
  text: 'One two three',
  beforeWord: (at) => (at === 2 ? new Promise(() => undefined) : undefined),
};

test('onChunk gets each word before the model sends the next', async () => {
  const gates = createGates();
  const words: string[] = [];
  const beforeWord = (at: number) => (at > 0 ? gates.wait(String(at)) : undefined);
  const { job } = await startAgent(
    [{ text: 'One two three', beforeWord }],
    ({ ai, model }) =>
      streamText({
        model: ai.model(model),
        prompt: 'Hi',
        onChunk: ({ chunk }) => {
          if (chunk.type === 'text-delta') gates.open(String(words.push(chunk.text)));
        },
      }).text,
  );
  expect([await jobs.result(job), words]).toEqual(['One two three', ['One ', 'two ', 'three']]);
});

test.for([
  ['TimeoutError', false],
  ['AbortError', false],
  ['AbortError', true],
] as const)(
  'a %s ends the answer, also in a later attempt (ai.stream: %s)',
  { tags: 'slow' },
  async ([name, reads]) => {
    const seen: string[] = [];
    const { job, server } = await startAgent([STALLS], async ({ ai, model, ctx, runs }) => {
      const abort = new AbortController();
      const answer = streamText({
        model: ai.model(model),
        prompt: 'Hi',
        ...(name === 'TimeoutError'
          ? { timeout: { chunkMs: 500 } }
          : { abortSignal: abort.signal }),
        onChunk: ({ chunk }) => {
          if (chunk.type === 'text-delta' && chunk.text === 'two ') abort.abort();
        },
        onAbort: () => void seen.push('onAbort'),
      });
      if (reads) await ai.stream(answer);
      seen.push(await answer.text.then(String, (error: Error) => error.name));
      await failOnce(ctx, runs);
    });
    expect(await readAll(job)).toMatchObject({ state: 'succeeded', text: 'One two ' });
    expect([seen.toSorted(), server.turns()]).toEqual([[name, name, 'onAbort'], [1]]);
  },
);

test(
  'a timeout that the handler does not catch asks the model again',
  { tags: 'slow' },
  async () => {
    const { job } = await startAgent(
      [STALLS, { text: 'Whole.' }],
      ({ ai, model }) =>
        streamText({ model: ai.model(model), prompt: 'Hi', timeout: { chunkMs: 500 } }).text,
    );
    expect(await readAll(job)).toMatchObject({ result: 'Whole.', text: 'Whole.' });
  },
);

test(
  'with ai.stream, watchers get the words of a slow transform, and before the job waits',
  { tags: 'slow' },
  async () => {
    const replies = [
      { text: 'The secret is safe with me.', calls: [REFUND] },
      { text: 'No secret.' },
    ];
    const { job } = await startAgent(replies, async ({ ai, model }) => {
      const tools = ai.tools(createTools([]), { ask: ['refund'] });
      await ai.stream(
        streamText({
          model: ai.model(model),
          tools,
          prompt: 'Hi',
          stopWhen: isStepCount(3),
          experimental_transform: redact(50),
        }),
      );
    });
    const reader = await follow(job);
    await reader.until({ waitingFor: 'question', text: 'The *** is safe with me.' });
    await answer(job.id, 'yes');
    expect((await reader.ended).text).toBe('The *** is safe with me.\n\nNo ***.');
    expect(JSON.stringify(reader.seen)).not.toContain('secret');
  },
);

test(
  'toolApproval returns its request, and the next call runs the tool once',
  { tags: 'slow' },
  async () => {
    const ran: string[] = [];
    const { job, server } = await startAgent(
      [{ calls: [REFUND] }, { text: 'Paid.' }],
      async ({ ai, model, ctx, runs }) => {
        const call = {
          model: ai.model(model),
          tools: ai.tools(createTools(ran)),
          toolApproval: { refund: 'user-approval' },
        } as const;
        const question = { role: 'user', content: 'Hi' } as const;
        const first = streamText({ ...call, messages: [question] });
        const content = (await first.content)
          .filter((part) => part.type === 'tool-approval-request')
          .map(
            ({ approvalId }) =>
              ({ type: 'tool-approval-response', approvalId, approved: true }) as const,
          );
        await ctx.step('approve', () => ran.push('approve'));
        const text = await streamText({
          ...call,
          messages: [question, ...(await first.responseMessages), { role: 'tool', content }],
        }).text;
        await failOnce(ctx, runs);
        return text;
      },
    );
    expect([await jobs.result(job), ran, server.turns()]).toEqual([
      'Paid.',
      ['approve', 'refund'],
      [1, 2],
    ]);
  },
);

test.for([false, true])(
  'a stored answer serves other instructions, but no other question (generateText: %s)',
  async (generates) => {
    const start = (changes: 'prompt' | 'instructions') =>
      startAgent([{ text: 'Yes.' }], async ({ ai, model, ctx, runs }) => {
        const call = { model: ai.model(model), prompt: 'Hi', [changes]: `Number ${runs}` };
        const text = await (generates ? (await generateText(call)).text : streamText(call).text);
        await failOnce(ctx, runs);
        return text;
      });
    expect(await jobs.result((await start('instructions')).job)).toBe('Yes.');
    await expect(jobs.result((await start('prompt')).job)).rejects.toMatchObject({
      code: 'request_changed',
    });
  },
);

test(
  'a sub-agent in a tool works with the same model, and fails loudly with durable tools',
  { tags: 'slow' },
  async () => {
    const start = (inner: Reply) =>
      startAgent(
        [{ calls: [{ name: 'research', input: {} }] }, inner, { text: 'Outer.' }],
        async ({ ai, model: plain, ctx, runs }) => {
          const model = ai.model(plain);
          const execute = () =>
            streamText({ model, tools: ai.tools(createTools([])), prompt: 'Look it up.' }).text;
          const tools = ai.tools({ research: tool({ inputSchema: z.object({}), execute }) });
          const text = await streamText({ model, tools, prompt: 'Hi', stopWhen: isStepCount(3) })
            .text;
          await failOnce(ctx, runs);
          return text;
        },
      );
    const { job, server } = await start({ text: 'Inner.' });
    expect(await readAll(job)).toMatchObject({ result: 'Outer.', text: 'Outer.' });
    expect(server.turns()).toEqual([1, 1, 2]);
    expect(JSON.stringify(server.requests.at(-1))).toContain('Inner.');
    await expect(jobs.result((await start({ calls: [FIND] })).job)).rejects.toMatchObject({
      code: 'nested_step',
    });
  },
);

test.for([false, true])(
  'only an answer that the SDK or the app rejects is asked for again (generateText: %s)',
  { tags: 'slow' },
  async (generates) => {
    const ran: string[] = [];
    const replies = [
      { calls: [FIND] },
      { text: '{"cents":"9"}' },
      { text: '{"cents":-9}' },
      { text: '{"cents":9}' },
    ];
    const { job, server } = await startAgent(replies, async ({ ai, model }) => {
      const output = Output.object({ schema: z.object({ cents: z.number() }) });
      const call = {
        model: ai.model(model),
        tools: ai.tools(createTools(ran)),
        prompt: 'Hi',
        stopWhen: isStepCount(3),
        output,
      };
      const { cents } = await (generates
        ? (await generateText(call)).output
        : streamText(call).output);
      if (cents < 0) throw new Error('That is negative.');
      return cents;
    });
    expect(await readAll(job)).toMatchObject({ result: 9, text: generates ? '' : '{"cents":9}' });
    expect([server.turns(), ran]).toEqual([[1, 2, 2, 2], ['find']]);
  },
);

const LIMITED: Reply = { status: 429, headers: { 'retry-after': '0' } };

test.for<[string, Reply[], string[]]>([
  ['a 529 and a 429 cost no attempt', [{ status: 529 }, LIMITED], []],
  ['a third error costs one', [LIMITED, LIMITED, LIMITED], ['model_unavailable']],
  [
    'a long retry-after is left to the job',
    [{ status: 429, headers: { 'retry-after': '600' } }],
    ['model_unavailable'],
  ],
])('%s', { tags: 'slow' }, async ([, faults, codes]) => {
  const { job, errors } = await startAgent(
    [...faults, { text: 'Here.' }],
    ({ ai, model }) => streamText({ model: ai.model(model), prompt: 'Hi' }).text,
  );
  if (JSON.stringify(faults).includes('"600"')) {
    const isPutOff = async () => Number((await jobs.get(job))?.runAt) > Date.now() + 500_000;
    await vi.waitUntil(isPutOff, { timeout: 20_000 });
    await jobs.reschedule(job.id, { delay: '0 s' });
  }
  expect([await jobs.result(job), await errors()]).toEqual(['Here.', codes]);
});

test.for([529, 401])('after a %i, the fallback answers at once', async (status) => {
  const other = await startModelServer(() => ({ text: 'The other one.' }));
  onTestFinished(() => other.close());
  const fallback = createAnthropic({ apiKey: 'test', baseURL: other.url })('claude-haiku-4-5');
  const { job, server, errors } = await startAgent(
    [{ status }],
    ({ ai, model }) => streamText({ model: ai.model(model, { fallback }), prompt: 'Hi' }).text,
  );
  expect([await jobs.result(job), server.turns(), await errors()]).toEqual([
    'The other one.',
    [1],
    [],
  ]);
});

test('the model gets the start of a result that is too large, and the tool runs once', async () => {
  let calls = 0;
  const dump = tool({
    inputSchema: z.object({}),
    execute: () => `${(calls += 1)}`.repeat(5_000_000),
  });
  const { job, server } = await startAgent(
    [{ calls: [{ name: 'dump', input: {} }] }, { text: 'Much.' }],
    ({ ai, model }) =>
      streamText({
        model: ai.model(model),
        tools: ai.tools({ dump }, { maxAttempts: 3 }),
        prompt: 'Hi',
        stopWhen: isStepCount(3),
      }).text,
  );
  expect([await jobs.result(job), calls]).toEqual(['Much.', 1]);
  expect(JSON.stringify(server.requests.at(-1))).toMatch(/tool ran.*too large.*1111/);
});
