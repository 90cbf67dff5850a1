/** What a job writes, and what a reader has in the end. */
import { describe, expect, test } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { work } from '../../../functions/package/pull.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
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
const { jobs, db, client, log, follow, readAll, select } = await startApp([scripted, remote]);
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

test('progress, text and named streams arrive while the job runs, and the last words with its result', async () => {
  const job = await run(async (ctx) => {
    ctx.progress(0.25, 'Reading');
    ctx.stream('Hello ');
    ctx.stream({ page: 1 }, 'pages');
    await gates.wait('first');
    ctx.stream('world');
    ctx.stream(null, 'pages');
    ctx.progress(1);
    return { at: new Date(0) };
  });
  const reader = await follow(job);
  const progress = { fraction: 0.25, text: 'Reading' };
  await reader.until({ state: 'running', text: 'Hello ', progress, result: undefined });
  expect((await jobs.get(job))?.progress).toEqual(progress);
  gates.open('first');
  expect(await reader.ended).toEqual({
    state: 'succeeded',
    waitingFor: null,
    progress: { fraction: 1, text: null },
    text: 'Hello world',
    texts: {},
    streams: { pages: [{ page: 1 }, null] },
    truncated: false,
    result: { at: new Date(0) },
  });
});

test('log lines are stored with their attempt and step, and also reach the logger of the app', async () => {
  const fail = failOnce();
  const job = await run(async (ctx) => {
    ctx.log.info('Starting');
    await Promise.all(
      ['a', 'b'].map((name) => ctx.step(name, ({ log }) => log.info(`In ${name}`))),
    );
    await ctx.step('c', () => (ctx.log.warn('Calling', { attempt: ctx.fencingToken }), fail()));
  });
  await jobs.result(job);
  const lines = await readLogs(job.id);
  expect(
    lines.map((line) => [line.fencing_token, line.step, line.level, line.message, line.fields]),
  ).toEqual([
    ['1', null, 'info', 'Starting', {}],
    ['1', 'a', 'info', 'In a', {}],
    ['1', 'b', 'info', 'In b', {}],
    ['1', 'c', 'warn', 'Calling', { attempt: '1' }],
    ['2', 'c', 'warn', 'Calling', { attempt: '2' }],
  ]);
  expect(log.events).toContain('In a');
});

test('a job that writes nothing has no row, and we log no payload', async () => {
  const job = await run(async (ctx) => {
    await ctx.step('a', failOnce).catch(() => undefined);
    await ctx.sleep('rest', '1 ms');
  });
  await jobs.result(job);
  const rows = `select 1 from leasehold.outputs where job_id = $1 union all select 1 from leasehold.output_chunks where job_id = $1`;
  expect(await select(rows, job.id)).toEqual([]);
});

test(
  'the strings of a named stream are joined and split, and jobs.watch reads what a browser does',
  { tags: 'slow' },
  async () => {
    const long = 'ü'.repeat(1_200_000);
    const job = await run((ctx) => {
      for (let at = 0; at < 1000; at += 1) ctx.stream('hm ', 'constructor');
      ctx.stream('\ud83d', 'draft');
      ctx.stream('Hello');
      ctx.stream(`\ude00${long}`, 'draft');
      return new Date(0);
    });
    const inBrowser = await readAll(job);
    expect(inBrowser).toMatchObject({ text: 'Hello', truncated: false });
    expect(inBrowser.texts).toEqual({ constructor: 'hm '.repeat(1000), draft: `😀${long}` });
    const rows = `select 1 from leasehold.output_chunks where job_id = $1 and name = 'constructor'`;
    expect(await select(rows, job.id)).toHaveLength(1);
    const onServer = [];
    for await (const seen of jobs.watch(job)) onServer.push(seen);
    expect(onServer).toEqual([inBrowser]);
  },
);

test('a reader sees the words of a rejected result go', { tags: 'slow' }, async () => {
  const answers = ['Wrong', 'Right'];
  const job = await run(async (ctx) => {
    ctx.stream('Kept. ', 'draft');
    const ask = () => (ctx.stream(answers[0], 'draft'), answers.shift());
    if ((await ctx.step('ask', ask, { provisional: true })) === 'Right') return;
    await gates.wait('Kept. Wrong');
    throw new Error('That is wrong.');
  });
  let draft = '';
  for await (const { texts } of jobs.watch(job)) gates.open((draft = texts['draft'] ?? ''));
  expect(draft).toBe('Kept. Right');
});

test('jobs.watch ends with its signal, and throws for an unknown job', async () => {
  const stop = new AbortController();
  const updates = jobs.watch(await run((ctx) => ctx.waitFor('never')), stop);
  for await (const { waitingFor } of updates) if (waitingFor === 'signal') stop.abort();
  for (const id of [crypto.randomUUID(), 'no id'])
    await expect(jobs.watch(id).next()).rejects.toMatchObject({ code: 'not_found' });
});

test('many words share a row', async () => {
  const job = await run((ctx) => {
    for (let at = 0; at < 1000; at += 1) ctx.stream('word ');
    for (let at = 0; at < 1000; at += 1) ctx.progress(at / 1000);
  });
  expect((await readAll(job)).text).toBe('word '.repeat(1000));
  expect(await select('select position from leasehold.outputs where job_id = $1', job.id)).toEqual([
    1,
  ]);
});

describe('the text ends exactly right', () => {
  const cases: Record<string, () => Script> = {
    'if a job without steps runs again': () => {
      const fail = failOnce();
      return (ctx) => (ctx.stream('A B '), fail(), ctx.stream('C D'));
    },
    'if a step runs again, between texts outside of steps': () => {
      const fail = failOnce();
      return async (ctx) => {
        ctx.stream('A ');
        await ctx.step('one', () => ctx.stream('B '));
        ctx.stream('C ');
        await ctx.step('two', () => (ctx.stream('D'), fail()));
      };
    },
    'if the step says nothing the second time': () => {
      const fail = failOnce();
      return async (ctx) => {
        await ctx.step('one', () => ctx.stream('A B C D'));
        await ctx.step('two', () => (ctx.fencingToken === '1' && ctx.stream(' wrong'), fail()));
      };
    },
    'across waits': () => async (ctx) => {
      ctx.stream('A ');
      await ctx.sleep('one', '20 ms');
      ctx.stream('B ');
      await ctx.sleep('two', '20 ms');
      ctx.stream('C D');
    },
    'if the code before the first step is slow': () => async (ctx) => {
      ctx.stream('A ');
      await new Promise((resolve) => setTimeout(resolve, 150));
      ctx.stream('B ');
      await ctx.sleep('one', '20 ms');
      ctx.stream('C D');
    },
    'if an iteration of a loop runs again, after the steps of earlier iterations are gone': () => {
      const fail = failOnce();
      return (ctx) =>
        ctx.loop('letters', 0, async (at, iteration) => {
          iteration.stream(['A ', 'C '][at] ?? '');
          await iteration.step('write', () => iteration.stream(['B ', 'D'][at] ?? ''));
          if (at === 0) return 1;
          await iteration.step('check', fail);
          return undefined;
        });
    },
    'if one of two parallel steps runs again': () => {
      const fail = failOnce();
      return (ctx) =>
        Promise.all([
          ctx.step('late', async (step) => (await gates.wait('said'), step.stream('C D'), fail())),
          ctx.step('early', (step) => (step.stream('A B '), gates.open('said'))),
        ]);
    },
    'if it is written in the transaction that ends the job': () => async (ctx) => {
      await ctx.transaction('one', db.pool, async () => ctx.stream('A B '));
      await ctx.finish(db.pool, async () => ctx.stream('C D'));
    },
  };
  for (const [title, create] of Object.entries(cases)) {
    const group = /parallel|is slow/.test(title) ? { tags: 'slow' } : {};
    test.concurrent.for([title])('%s', group, async (_, { expect }) => {
      const job = await run(create());
      const early = await readAll(job);
      expect([early.state, early.text, (await readAll(job)).text]).toEqual([
        'succeeded',
        'A B C D',
        'A B C D',
      ]);
    });
  }

  test('for a reader who has seen the words of the failed attempt', { tags: 'slow' }, async () => {
    const job = await run(async (ctx, attempt) => {
      await ctx.step('one', () => ctx.stream('Kept. '));
      await ctx.step('two', async () => {
        if (attempt > 1) return ctx.stream('Right.');
        ctx.stream('Wrong');
        ctx.stream(1, 'wrong');
        await gates.wait('seen');
        throw new Error('The line is busy.');
      });
    });
    const reader = await follow(job);
    await reader.until({ text: 'Kept. Wrong', streams: { wrong: [1] } });
    gates.open('seen');
    const { text, streams } = await reader.ended;
    expect({ text, streams }).toEqual({ text: 'Kept. Right.', streams: {} });
  });

  test('after a person retries the job from a step', async () => {
    let isMended = false;
    const job = await run(async (ctx) => {
      await ctx.step('one', () => ctx.stream('A '));
      await ctx.step('two', () => ctx.stream(isMended ? 'B ' : 'wrong '));
      ctx.stream('C');
      await ctx.step('three', () =>
        isMended ? 1 : Promise.reject(new PermanentError('No.', { code: 'no' })),
      );
    });
    expect(await readAll(job)).toMatchObject({ state: 'dead', text: 'A wrong C' });
    isMended = true;
    await jobs.retry(job.id, { fromStep: 'two' });
    expect(await readAll(job)).toMatchObject({ state: 'succeeded', text: 'A B C' });
  });

  test('if a character is cut in two, or Postgres cannot store it', async () => {
    const job = await run(async (ctx) => {
      ctx.stream('a\n\n\u2028\ud83d');
      await ctx.step('between', () => undefined);
      ctx.stream('\ude00\0\ude00');
    });
    expect((await readAll(job)).text).toBe('a\n\n\u2028😀\ufffd\ufffd');
  });
});

describe('output never fails a job', () => {
  test('a value that cannot be stored leaves a mark, and the rest arrives', async () => {
    const circle: Record<string, unknown> = {};
    circle['self'] = circle;
    const job = await run((ctx) => {
      for (const value of [1, circle, ['x'.repeat(300_000)], 2]) ctx.stream(value, '__proto__');
      ctx.log.error('Failed', { circle, cause: new Error('Why') });
      ctx.log.error('Failed', { cause: new Error('Why') });
    });
    const { state, streams, truncated } = await readAll(job);
    expect([state, Object.entries(streams), truncated]).toEqual([
      'succeeded',
      [['__proto__', [1, 2]]],
      true,
    ]);
    const cause = {
      name: 'Error',
      message: 'Why',
      stack: expect.stringContaining('output.test') as string,
    };
    expect((await readLogs(job.id)).map(({ fields }) => fields)).toEqual([
      { circle: { self: '[left out]' }, cause },
      { cause },
    ]);
    expect(log.lines.findLast(({ event }) => event === 'Failed')?.fields['cause']).toEqual(cause);
  });
});

describe('the fence', () => {
  const append = async (id: string, token: number, ...seqs: number[]) => {
    const chunks = seqs.map((seq) => ({
      seq,
      kind: 'stream',
      name: 'text',
      value: `${token}.${seq} `,
    }));
    const text = `select outcome from leasehold.append_output($1, 'w', $2, $3)`;
    return (await select(text, id, token, JSON.stringify(chunks)))[0];
  };
  const claim = () =>
    select(
      `select job_id from leasehold.claim('remote', 'w', gen_random_uuid(), p_lease_seconds => 600)`,
    );

  test('a worker that has lost its lease adds no chunk, and a repeat adds none twice', async () => {
    const { id } = await jobs.enqueue(remote);
    await claim();
    expect(await append(id, 1, 1)).toBe('stored');
    await expireLease(db.pool, id);
    expect(await append(id, 1, 2)).toBe('lease_lost');
    await expect.poll(claim).toEqual([id]);
    expect(await append(id, 1, 2)).toBe('lease_lost');
    for (const seqs of [[1, 2], [1, 2, 3], [2]])
      expect(await append(id, 2, ...seqs)).toBe('stored');
    await select(`select from leasehold.complete($1, 'w', 2)`, id);
    expect(await append(id, 2, 4)).toBe('lease_lost');
    expect((await readAll(id)).text).toBe('2.1 2.2 2.3 ');
  });

  test('a pull worker writes output over HTTP', async () => {
    const job = await jobs.enqueue(remote);
    const stop = new AbortController();
    await work(
      client,
      'remote',
      (_job, ctx) => (ctx.stream('From afar'), ctx.log.info('Hello'), ctx.progress(42)),
      { signal: stop.signal, wait: '0 s', onEnd: () => stop.abort() },
    );
    expect(await readAll(job)).toMatchObject({
      text: 'From afar',
      progress: { fraction: null, text: '42' },
    });
    expect(await readLogs(job.id)).toMatchObject([{ message: 'Hello' }]);
  });
});

test('a job that streams learns of its cancellation before its next heartbeat, and keeps its words', async () => {
  const job = await run(async (ctx) => {
    while (!ctx.signal.aborted) {
      ctx.stream('.');
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  });
  const reader = await follow(job);
  await reader.until({ text: expect.stringContaining('.') as string });
  await jobs.cancel(job.id);
  expect(await reader.ended).toMatchObject({
    state: 'cancelled',
    text: expect.stringMatching(/^\.+$/) as string,
  });
  expect(
    await select(
      `select 1 from leasehold.job_events where job_id = $1 and type = 'heartbeat'`,
      job.id,
    ),
  ).toEqual([]);
});

test('retention deletes the output with its job', async () => {
  const job = await run((ctx) => (ctx.stream('a'), ctx.log.info('b')));
  await jobs.result(job);
  const rows = `select 1 from leasehold.outputs where job_id = $1 union all select 1 from leasehold.output_chunks where job_id = $1`;
  expect(await select(rows, job.id)).toHaveLength(3);
  await select('select leasehold.remove_jobs(array[$1::uuid])', job.id);
  expect(await select(rows, job.id)).toEqual([]);
});

test('leasehold/testing lets a test see the stream, also that of a step', async () => {
  const said: unknown[] = [];
  const script: Script = (ctx) => (ctx.stream('a'), ctx.step('one', (step) => step.stream('b')));
  await runOnce(scripted, scripts.push(script) - 1, {
    stream: (value: unknown) => void said.push(value),
  });
  expect(said).toEqual(['a', 'b']);
});

test('a value that cannot be read or stored costs only itself', async () => {
  const job = await run((ctx) => {
    ctx.stream('A');
    // Postgres writes each of these numbers with 300 digits.
    ctx.stream(Array(1000).fill(1e-300), 'numbers');
    ctx.log.info('Hostile', {
      get field(): string {
        throw new Error('No.');
      },
    });
    ctx.progress(Object.create(null) as string);
    ctx.stream('B');
  });
  expect(await readAll(job)).toMatchObject({ state: 'succeeded', text: 'AB', truncated: true });
  expect(await readLogs(job.id)).toMatchObject([
    { message: 'Hostile', fields: { left_out: true } },
  ]);
});

describe('what code says beside steps appears once', { tags: 'slow' }, () => {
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

test('beyond its limit a stream is cut, and readers see that', { tags: 'slow' }, async () => {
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

test('beyond their limit logs are cut, with one mark at the end', { tags: 'slow' }, async () => {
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

test('if the database rejects it', { tags: 'slow' }, async () => {
  await select(
    `alter table leasehold.output_chunks add constraint broken check (name <> 'broken')`,
  );
  const job = await run((ctx) => (ctx.stream(1, 'broken'), 'done'));
  expect(await jobs.result(job)).toBe('done');
  expect(log.events).toContain('output_rejected');
});
