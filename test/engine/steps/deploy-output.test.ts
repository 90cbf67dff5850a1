/** After a deploy or "Retry anyway", a new call may run ahead of code that has already written its output. */
// @module-tag slow
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { TransientError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import type { Script } from '../../support/flow-app.ts';
import { rest, SUCCEEDED, useDeploys } from './support/deploys.ts';

const { start, deploy, runLater, step, jobs, pool } = await useDeploys();

/**
 * A capital letter is output, `io` is work outside of steps, `throw` fails the attempt, and
 * `rest` begins a sleep's name.
 */
const toScript =
  (words: string): Script =>
  async (ctx) => {
    for (const word of words.split(' ')) {
      if (/^[A-Z]$/.test(word)) say(ctx, word);
      else if (word === 'io') await sleep(20);
      else if (word === 'throw') throw new Error('The partner is busy.');
      else await (word.startsWith('rest') ? ctx.sleep(word, '1 day') : step(ctx, word));
    }
  };

function say(ctx: JobContext, text: string): void {
  ctx.stream(text);
  ctx.log.info(text);
}

async function readOutput(id: string): Promise<{ stream: string; log: string }> {
  const { rows } = await pool.query(
    `select string_agg(value #>> '{}', '' order by position) filter (where kind = 'stream') as stream,
      string_agg(value ->> 'message', '' order by position) filter (where kind = 'log' and name = 'info') as log
    from leasehold.output_chunks where job_id = $1`,
    [id],
  );
  return rows[0];
}

async function retryAnyway(before: string, after: Script): Promise<string> {
  const id = await start(toScript(before));
  deploy(after);
  const code = before.endsWith('throw') ? 'branch_changed' : 'step_not_reached';
  expect(await runLater()).toMatchObject({ code });
  await jobs.retry(id, { anyway: true });
  return id;
}

test.each([
  ['a renamed step', 'A old B rest C', 'A new B rest C', 'ABC'],
  ['a renamed step before finished ones', 'old A b B c throw', 'new A b B c C', 'ABC'],
  ['a step that was inserted', 'A b B c throw', 'new A b B c C', 'ABC'],
  ['a renamed step before slow code', 'old A io B c throw', 'new A io B c C', 'ABC'],
  ['a renamed last step', 'A old throw', 'A new B', 'AB'],
  ['two renamed steps', 'old A b B old2 C rest D', 'new A b B new2 C rest D', 'ABCD'],
  ['a renamed step, and a later sleep', 'old A rest B', 'new A rest B rest2 C', 'ABC'],
  ['code that has lost all of its steps', 'old rest', 'new A next B rest2 C', 'ABC'],
])('"Retry anyway" writes output once after %s', async (_, before, after, text) => {
  const id = await retryAnyway(before, toScript(after));
  await expect.poll(() => runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: text, log: text });
});

test.each([
  ['adds a step before an open sleep', 'A rest B', 'new A rest B', 'AB'],
  ['replaces an open sleep with a step', 'rest', 'new A rest2 B', 'AB'],
  ['removes an open sleep, and adds text', 'A rest', 'A B', 'AB'],
  ['removes the last step and its sleep, and adds text', 'a A b rest', 'a A B', 'AB'],
])('output is written once after a deploy that %s', async (_, before, after, text) => {
  const id = await start(toScript(before));
  deploy(toScript(after));
  await expect.poll(() => runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: text, log: text });
});

test('slow code between two checkpoints repeats no output', async () => {
  let ms = 0;
  const script: Script = async (ctx) => {
    await toScript('first A')(ctx);
    await sleep(ms);
    await toScript('rest B')(ctx);
  };
  const id = await start(script);
  ms = 1200;
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: 'AB', log: 'AB' });
});

test('marked calls repeat no output in a job that was retried anyway', async () => {
  const id = await start(toScript('A rest B'));
  await pool.query('update leasehold.steps set build = null');
  deploy(async (ctx) => {
    await step(ctx, 'one', { inserted: true });
    say(ctx, 'A');
    await step(ctx, 'two', { inserted: true });
    await toScript('rest B')(ctx);
  });
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: 'AB', log: 'AB' });
});

test('readers get the output of a running handler that never reaches its old steps', async () => {
  const { promise: isRead, resolve } = Promise.withResolvers<void>();
  const id = await retryAnyway('old rest', async (ctx) => {
    await step(ctx, 'new');
    ctx.stream('A');
    await isRead;
  });
  const ending = runLater();
  await expect.poll(() => readOutput(id), { timeout: 15_000 }).toMatchObject({ stream: 'A' });
  resolve();
  expect(await ending).toMatchObject(SUCCEEDED);
});

test("that output stays ahead of the next step's own", async () => {
  const id = await retryAnyway('old rest', async (ctx) => {
    await step(ctx, 'new');
    ctx.stream('A');
    await ctx.step('next', () => ctx.stream('B'));
    await rest(ctx);
  });
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toMatchObject({ stream: 'AB' });
});

test('that output is stored before `finish` ends the job', async () => {
  const id = await retryAnyway('old rest', async (ctx) => {
    await step(ctx, 'new');
    say(ctx, 'A');
    return await ctx.finish(pool, async () => 'done');
  });
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: 'A', log: 'A' });
});

test('text after a poll is written once, although the replay skips its sleeps', async () => {
  let polls = 2;
  const id = await start(async (ctx) => {
    say(ctx, 'A');
    for (let at = 0; at < polls; at += 1) await ctx.sleep(`rest ${at}`, '1 day');
    say(ctx, 'B');
  });
  await runLater();
  polls = 0;
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: 'AB', log: 'AB' });
});

test('text that differs in each run is dropped before a checkpoint', async () => {
  const id = await start(async (ctx) => {
    say(ctx, ctx.fencingToken);
    await toScript('a rest A')(ctx);
  });
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: '1A', log: '1A' });
});

test('a new word is kept if it only begins like text that the replay left out', async () => {
  const id = await start(async (ctx) => {
    if (ctx.fencingToken === '1') {
      ctx.stream('Paid yet? ');
      await rest(ctx);
    }
    await step(ctx, 'ship');
    for (const word of ['Paid', ', and shipped.']) ctx.stream(word);
  });
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toMatchObject({ stream: 'Paid yet? Paid, and shipped.' });
});

test('a stopped job streams nothing of its other branch', async () => {
  const id = await start(toScript('A old rest'));
  deploy(toScript('B new rest'));
  expect(await runLater()).toMatchObject({ code: 'step_not_reached' });
  expect(await readOutput(id)).toEqual({ stream: 'A', log: 'AB' });
});

test("text is kept if the replay's next call belongs to another branch", async () => {
  const id = await start(async (ctx) => {
    const isFirst = ctx.fencingToken === '1';
    const { promise: isSaid, resolve } = Promise.withResolvers<void>();
    const flaky = async () => {
      // The replay's query is slower, so this call comes after the other branch's text.
      if (!isFirst) await isSaid;
      await ctx.step('flaky', () => {
        if (isFirst) throw new TransientError('The partner is busy.');
      });
    };
    const greet = async () => {
      await ctx.step('greet', () => sleep(100));
      ctx.stream('A');
      resolve();
    };
    await Promise.all([flaky(), greet()]);
  });
  await expect.poll(() => runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toMatchObject({ stream: 'A' });
});

test("text after a race is kept if the replay's next call is the loser's", async () => {
  const id = await start(async (ctx) => {
    const isFirst = ctx.fencingToken === '1';
    const loser = async () => {
      if (!isFirst) await sleep(50);
      await ctx.step('slow', async () => {
        await sleep(100);
        if (isFirst) throw new TransientError('The partner is busy.');
      });
    };
    await Promise.race([step(ctx, 'quick'), loser()]);
    // The first attempt ends before it gets any further.
    if (isFirst) await new Promise(() => undefined);
    ctx.stream('A');
    await sleep(200);
  });
  await expect.poll(() => runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toMatchObject({ stream: 'A' });
});

test('text that a deploy adds right before a finished step stays out of a running job', async () => {
  const id = await start(toScript('a b rest C'));
  deploy(toScript('A a B b rest C'));
  expect(await runLater()).toMatchObject(SUCCEEDED);
  expect(await readOutput(id)).toEqual({ stream: 'C', log: 'C' });
});
