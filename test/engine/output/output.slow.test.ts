/** Output beside real backoffs, and beyond its limits. */
import { describe, expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { createGates, QUICK_RETRY, startApp } from '../../support/node-app.ts';

type Script = (ctx: JobContext, attempt: number) => unknown;
const scripts: Script[] = [];
const scripted = defineJob({
  type: 'scripted',
  schema: unchecked<number>(),
  // No heartbeat falls into a test.
  lease: '10 min',
  ...QUICK_RETRY,
  run: ({ payload, attempt }, ctx) => scripts[payload]?.(ctx, attempt),
});
const remote = defineJob({ type: 'remote' });
const { jobs, client, log, readAll, select } = await startApp([scripted, remote]);
const gates = createGates();
const run = (script: Script) => jobs.enqueue(scripted, scripts.push(script) - 1);

async function readLogs(id: string) {
  const lines = [];
  for (let page, after = 0; page?.more !== false; after = page.position) {
    page = await client.api.getJobLogs({ id, after });
    lines.push(...page.lines);
  }
  return lines;
}

/** Throws the first time. */
function failOnce(): () => void {
  let calls = 0;
  return () => {
    if ((calls += 1) === 1) throw new Error('The line is busy.');
  };
}

describe('what code says beside steps appears once', () => {
  type Say = (word: string) => void;
  const cases: Record<string, (ctx: JobContext, say: Say, fail: () => void) => Promise<void>> = {
    'beside a running step, before a retry': async (ctx, say, fail) => {
      const [began, said] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const slow = ctx.step('slow', async () => (began.resolve(), await said.promise, say('B')));
      await Promise.race([began.promise, slow]);
      say('A');
      said.resolve();
      await slow;
      await ctx.step('next', () => (fail(), say('C')));
    },
    'beside a step that fails': async (ctx, say, fail) => {
      const failing = ctx.step('fails', () => (fail(), say('B')));
      say('A');
      await failing;
      say('C');
    },
    'beside waits that end one by one': async (ctx, say) => {
      const waits = [ctx.sleep('one', '50 ms').then(() => say('B')), ctx.sleep('two', '1500 ms')];
      say('A');
      await Promise.all(waits);
      say('C');
    },
    'beside the wait of each iteration': (ctx, say) =>
      ctx.loop('letters', 0, async (at, iteration) => {
        const rest = iteration.sleep('rest', '20 ms');
        say('ABC'.charAt(at));
        await rest;
        return at < 2 ? at + 1 : undefined;
      }),
    'through the context of the handler, in parallel steps': async (ctx, say, fail) => {
      await Promise.all([
        ctx.step('late', async () => (await gates.wait('beside'), fail(), say('B'), say('C'))),
        ctx.step('early', async () => (await Promise.resolve(), say('A'), gates.open('beside'))),
      ]);
    },
    'before a step whose backoff ends the attempt': async (ctx, say, fail) => {
      say('A');
      await ctx.step('flaky', () => (fail(), say('B')), { backoff: '5001 ms' });
      say('C');
    },
    'before and beside such a step, after another one': async (ctx, say, fail) => {
      await ctx.step('first', () => undefined);
      say('A');
      const flaky = ctx.step('flaky', () => (fail(), say('C')), { backoff: '5001 ms' });
      say('B');
      await flaky;
    },
    'if a step runs again within its attempt': async (ctx, say, fail) => {
      say('A');
      await ctx.step(
        'flaky',
        () => (
          ctx.stream('B'),
          ctx.stream({ word: 'B', a: 1 }, 'words'),
          fail(),
          ctx.log.info('B')
        ),
        { backoff: '1 ms' },
      );
      say('C');
    },
  };
  test.concurrent.for(Object.entries(cases))('%s', async ([, script], { expect }) => {
    const fail = failOnce();
    const job = await run((ctx) =>
      script(
        ctx,
        (word) => (ctx.stream(word), ctx.stream({ word, a: 1 }, 'words'), ctx.log.info(word)),
        fail,
      ),
    );
    const words = ['A', 'B', 'C'];
    expect(await readAll(job)).toMatchObject({
      state: 'succeeded',
      text: 'ABC',
      streams: { words: words.map((word) => ({ word })) },
    });
    expect((await readLogs(job.id)).map(({ message }) => message)).toEqual(words);
  });
});

test('beyond its limit a stream is cut, and readers see that', async () => {
  const piece = `${'é'.repeat(499)}😀`;
  const job = await run(async (ctx) => {
    for (let iteration = 0; iteration < 6; iteration += 1)
      await ctx.step(`part ${iteration}`, () => ctx.stream(piece.repeat(1000)));
    ctx.log.info('The log has a limit of its own.');
  });
  const { state, text, truncated } = await readAll(job);
  expect([state, truncated]).toEqual(['succeeded', true]);
  expect(Buffer.byteLength(text) / 2 ** 20).toBeCloseTo(4, 0);
  expect(piece.repeat(6000).startsWith(text)).toBe(true);
  expect(await readLogs(job.id)).toHaveLength(1);
});

test('beyond their limit logs are cut, with one mark at the end', async () => {
  const job = await run((ctx) => {
    for (let at = 0; at < 12_000; at += 1) ctx.log.info(`Line ${at}`);
    ctx.stream('Still here.');
  });
  expect(await readAll(job)).toMatchObject({
    state: 'succeeded',
    text: 'Still here.',
    truncated: false,
  });
  const messages = (await readLogs(job.id)).map(({ message }) => message);
  expect(messages.length).toBeGreaterThan(5000);
  expect(messages).toEqual([...messages.slice(1).map((_, at) => `Line ${at}`), null]);
});

test('if the database rejects it', async () => {
  await select(
    `alter table leasehold.output_chunks add constraint broken check (name <> 'broken')`,
  );
  const job = await run((ctx) => (ctx.stream(1, 'broken'), 'done'));
  expect(await jobs.result(job)).toBe('done');
  expect(log.events).toContain('output_rejected');
});
