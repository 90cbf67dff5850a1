/** Ordinary things that apps bring along from other queues: pauses, slots, odd strings and their logger. */
import { Console } from 'node:console';
import { PassThrough } from 'node:stream';
import * as fc from 'fast-check';
import { pino } from 'pino';
import { expect, onTestFinished, test, vi } from 'vitest';
import winston from 'winston';
import { z } from 'zod';

import { createJsonLogger } from '../../../functions/app/logger.ts';
import { defineEvent, defineJob, RetryAfter, unchecked } from '../../../functions/package/index.ts';
import type { Backoff, Job, JobContext, Logger } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { decode, encode } from '../../../shared/lib/values.ts';
import { advanceClock, readClock, setRandom } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { replaceDate } from '../../../functions/testing/replace-date.ts';

const db = await useDatabase();
const { pool } = db;

const createApp = (jobs: Job[], logger: Logger = new RecordingLog()) =>
  leasehold({ database: pool, jobs, logger, suspendGrace: '0 s' });

test.each<[Backoff, Error, [least: number, most: number][]]>([
  [
    '10 s',
    new Error('No.'),
    [
      [10, 10],
      [10, 10],
    ],
  ],
  ['10 s', new RetryAfter('2 min'), [[120, 120]]],
  ['10 s', new RetryAfter('90'), [[90, 90]]],
  ['10 s', new RetryAfter(null), [[10, 10]]],
  [
    { initial: '8 s', factor: 2.5, jitter: 0 },
    new Error('No.'),
    [
      [8, 8],
      [20, 20],
      [50, 50],
    ],
  ],
  [
    { initial: '8 s', max: '20 s', jitter: 0 },
    new Error('No.'),
    [
      [8, 8],
      [16, 16],
      [20, 20],
    ],
  ],
  [
    { initial: '80 s', jitter: 0.25 },
    new Error('No.'),
    [
      [60, 80],
      [120, 160],
    ],
  ],
])(
  'a job and a step pause alike with the backoff %j, after %s',
  { tags: 'slow' },
  async (backoff, error, ranges) => {
    await setRandom(pool, 'real');
    const fail = () => Promise.reject(error);
    const job = defineJob({ type: 'job', backoff, run: fail });
    const step = defineJob({ type: 'step', run: (_, ctx) => ctx.step('a', fail, { backoff }) });
    const app = createApp([job, step]);
    // Only a range needs several jobs, to show that their pauses differ.
    const length = ranges.some(([least, most]) => least < most) ? 10 : 2;
    await app.enqueue(Array.from({ length }, () => [job.job(), step.job()]).flat());
    for (const [least, most] of ranges) {
      expect((await app.runDue()).failed).toBe(2 * length);
      const { rows } = await pool.query<{ pauses: number[] }>(
        `select array_agg(distinct round(extract(epoch from run_at - $1))::int) as pauses from leasehold.job_state group by queue`,
        [new Date(await readClock(pool))],
      );
      expect(rows.map(({ pauses }) => pauses.length > 1)).toEqual([least < most, least < most]);
      expect(
        rows.flatMap(({ pauses }) => pauses).filter((pause) => pause < least || pause > most),
      ).toEqual([]);
      await advanceClock(pool, '170 s');
    }
  },
);

test.each([
  'Sun, 06 Nov 1994 08:49:37 GMT',
  'Sunday, 06-Nov-94 08:49:37 GMT',
  'Sun Nov  6 08:49:37 1994',
])('RetryAfter takes the header %s', (header) => {
  expect(new RetryAfter(header).retryAfter).toEqual(new Date('1994-11-06T08:49:37Z'));
});

test('the settings of a key stand beside it, and need it', async () => {
  const limits = {
    keyConcurrency: 3,
    keyAfterDeath: 'block',
  } as const;
  const job = defineJob({ type: 'job', fairShare: () => 'acme', ...limits, run: () => 1 });
  const app = createApp([job]);
  await app.enqueue(job);
  expect(await app.runDue()).toMatchObject({ succeeded: 1 });
  const { rows } = await pool.query(`select * from leasehold.queues where name = 'job'`);
  expect(rows).toMatchObject([{ key_mode: 'fair', key_concurrency: 3, key_after_death: 'block' }]);
  const keyless = defineJob({ type: 'job', ...limits, run: () => 1 });
  await expect(async () => await createApp([keyless]).enqueue(keyless)).rejects.toThrow(
    'add fairShare or orderingKey',
  );
});

test('the priority of a listener may depend on the event', async () => {
  const paid = defineEvent({ type: 'paid', schema: z.object({ cents: z.number() }) });
  const job = defineJob({
    type: 'ranked',
    on: [paid],
    priority: ({ cents }) => (cents > 100 ? 'urgent' : undefined),
    run: () => 1,
  });
  const app = createApp([job]);
  await app.publish(paid, { cents: 500 });
  await app.publish(paid, { cents: 5 });
  await app.enqueue(job, { cents: 500 }, { priority: 'low' });
  const { rows } = await pool.query(
    `select leasehold.lane_priority(lane) as priority from leasehold.job_state order by job_id`,
  );
  expect(rows).toEqual(['urgent', 'normal', 'low'].map((priority) => ({ priority })));
});

test(
  'a delay may last ten years, and a signal may be as large as a payload',
  { tags: 'slow' },
  async () => {
    const job = defineJob({
      type: 'job',
      run: async (_, ctx) => String((await ctx.waitFor('go'))?.payload).length,
    });
    const app = createApp([job]);
    const late = await app.enqueue(job, undefined, { delay: '3660 days' });
    await expect(app.enqueue(job, undefined, { delay: '3661 days' })).rejects.toThrow('delay');
    const { id } = await app.enqueue(job);
    await app.runDue();
    const length = 1024 * 1024 - 2;
    await expect(app.sendSignal(id, 'go', 'x'.repeat(length + 1))).rejects.toThrow('payload');
    await app.sendSignal(id, 'go', 'x'.repeat(length));
    await app.runDue();
    expect([await app.get(id), await app.get(late.id)]).toMatchObject([
      { result: length },
      { state: 'scheduled' },
    ]);
  },
);

test.each<[Parameters<JobContext['progress']>, object]>([
  [[{ rows: 2 }], { progress: { fraction: null, text: null, data: { rows: 2 } } }],
  [[0.5, { rows: 2 }], { progress: { fraction: 0.5, text: null, data: { rows: 2 } } }],
  [
    [0.5, 'Half', { a: 'x'.repeat(4088) }],
    { progress: { text: 'Half', data: { a: 'x'.repeat(4088) } } },
  ],
  [
    [0.5, { a: 'x'.repeat(4089) }],
    { error: { message: expect.stringContaining('4 KiB') as string } },
  ],
])('progress may carry a small object: %#', async (args, expected) => {
  const job = defineJob({
    type: 'job',
    run: (_, ctx) => {
      ctx.progress(0.5, { rows: 1 });
      ctx.progress(...args);
    },
  });
  const app = createApp([job]);
  const { id } = await app.enqueue(job);
  await app.runDue();
  expect(await app.get(id)).toMatchObject(expected);
});

test('a wrong jitter names the option', () => {
  const job = defineJob({ type: 'job', backoff: { initial: '1 s', jitter: 25 }, run: () => 1 });
  expect(() => createApp([job])).toThrow(
    'backoff.jitter of queue "job" must be a number from 0 to 1',
  );
});

test(
  'a process runs only its queues, each in its own slots, and declares the whole app',
  { tags: 'slow' },
  async () => {
    const mayEnd = Promise.withResolvers<void>();
    const started = { export: 0, mail: 0, other: 0 };
    const all = (['export', 'other', 'mail'] as const).map((type) =>
      defineJob({ type, cron: '0 0 29 2 *', run: () => ((started[type] += 1), mayEnd.promise) }),
    );
    const app = createApp(all);
    await expect(app.start({ queues: { mial: 1 } })).rejects.toThrow(
      /queues\.mial.*export, other, mail/,
    );
    await expect(app.start({ queues: { mail: 0 } })).rejects.toThrow('queues.mail');
    await app.start({ queues: {} }); // If this started a worker, the next call would be rejected.
    const running = await app.start({ queues: { mail: 12, export: 2 } });
    onTestFinished(() => (mayEnd.resolve(), running.stop()));
    await expect(app.start({ queues: { other: 1 } })).rejects.toThrow('in one call');
    for (const job of all) await app.enqueue(Array.from({ length: 15 }, () => job.job()));
    await expect.poll(() => started).toEqual({ export: 2, mail: 12, other: 0 });
    mayEnd.resolve();
    await expect.poll(() => started).toEqual({ export: 15, mail: 15, other: 0 });
    expect(await app.schedules.get('other')).toBeDefined();
  },
);

const oddText = fc.string({
  unit: fc.constantFrom(
    '\0',
    '\ud83d',
    '\ude00',
    '\ufffd',
    '\\',
    'u',
    '0000',
    'd800',
    'fffd',
    '"',
    '\u0001',
  ),
});

test('any string survives as a value or a key, beside other types', async () => {
  await fc.assert(
    fc.property(oddText, oddText, (key, text) => {
      const value = {
        [key]: new Map([[text, new Date(0)]]),
        list: [text, 1n],
      };
      const [json = '', types] = encode(value);
      expect(decode(JSON.parse(json), types)).toEqual(value);
      const [error = '', annotations] = encode(new Error(text));
      expect(decode(JSON.parse(error), annotations)).toMatchObject({ message: text });
    }),
    { numRuns: 200 },
  );
});

test(
  'any string survives in a payload, a default, a signal, a child and a result',
  { tags: 'slow' },
  async () => {
    const child = defineJob({
      type: 'child',
      schema: unchecked<string>(),
      run: ({ payload }) => payload,
    });
    const parent = defineJob({
      type: 'parent',
      schema: z.object({ text: z.string(), end: z.string().default('\0') }),
      run: async ({ payload }, ctx) => ({
        [payload.text]: [
          payload.end,
          (await ctx.waitFor('go'))?.payload,
          await ctx.call('child', child, payload.text),
        ],
      }),
    });
    const app = createApp([parent, child]);
    const texts = ['😀'.slice(0, 1), ...(await fc.sample(oddText, { numRuns: 10 }))];
    const added = await app.enqueue(texts.map((text) => parent.job({ text })));
    for (const [at, { id }] of added.entries()) await app.sendSignal(id, 'go', texts[at]);
    await app.runDue();
    expect(await Promise.all(added.map((job) => app.result(job)))).toEqual(
      texts.map((text) => ({ [text]: ['\0', text, text] })),
    );
  },
);

function speak(_: unknown, { log }: JobContext): void {
  const order: Record<string, unknown> = { cents: 125n, tags: new Set(['gift']) };
  order['self'] = order;
  log.debug('50%done', { order });
  log.warn({ user: 'ada' }, 'fields first');
  const request = { headers: { authorization: 'hunter2' } };
  log.error(
    Object.assign(new Error('declined', { cause: new Error('no funds') }), {
      status: 402,
      request,
    }),
  );
}

test.each<[string, (stream: PassThrough) => Logger]>([
  ['pino', (stream) => pino({ level: 'debug' }, stream).child({ app: 'shop' })],
  [
    'winston',
    (stream) =>
      winston
        .createLogger({ level: 'debug', transports: [new winston.transports.Stream({ stream })] })
        .child({ app: 'shop' }),
  ],
  ['console', (stream) => new Console(stream)],
])('%s gets each message with its fields, objects and errors', async (_, createLogger) => {
  let text = '';
  const stream = new PassThrough().on('data', (chunk: Buffer) => (text += chunk.toString()));
  const job = defineJob({ type: 'speak', run: speak });
  const app = createApp([job], createLogger(stream));
  const { id } = await app.enqueue(job);
  await app.runDue();
  const stored = await pool.query(
    'select name, value from leasehold.output_chunks where job_id = $1',
    [id],
  );
  for (const log of [text, JSON.stringify(stored.rows)]) {
    for (const word of [
      '50%done',
      '125',
      'gift',
      'fields first',
      'ada',
      'declined',
      'no funds',
      '402',
      'real-apps.test.ts',
    ])
      expect(log).toContain(word);
    expect(log).not.toContain('hunter2');
  }
  expect(text.split(id).length).toBeGreaterThan(4);
});

test.each(['info', 'warn', 'error'] as const)(
  'the default logger writes one line of JSON to console.%s',
  (level) => {
    const print = vi.spyOn(console, level).mockReturnValue();
    onTestFinished(() => print.mockRestore());
    onTestFinished(replaceDate(() => 0));
    const log = createJsonLogger();
    log[level]('job_failed', { attempt: 2, error: 'one\ntwo', cause: undefined });
    log[level]('stopped');
    const start = `{"time":"1970-01-01T00:00:00.000Z","level":"${level}"`;
    expect(print.mock.calls).toEqual([
      [`${start},"event":"job_failed","attempt":2,"error":"one\\ntwo"}`],
      [`${start},"event":"stopped"}`],
    ]);
  },
);

test('an option that a call would ignore is an error, and so is a filter that would match too much', async () => {
  const job = defineJob({ type: 'job' });
  const app = createApp([job]);
  const { id } = await app.enqueue(job);
  const tx = { tx: pool } as never;
  for (const call of [
    () => app.retry(id, tx),
    () => app.delete(id, tx),
    () => app.answer(id, 'ok', 1, tx),
  ])
    await expect(call()).rejects.toThrow('cannot join a transaction');
  await expect(app.start(tx)).rejects.toThrow('"tx" is not an option');
  await expect(app.enqueue(job, undefined, { trx: pool } as never)).rejects.toThrow('as "tx"');
  await expect(app.cancelMany({ where: { type: 'job', tag: undefined } } as never)).rejects.toThrow(
    '"tag" is undefined',
  );
  expect((await app.get(id))?.state).toBe('queued');
});

test('the tags of an event let its jobs be erased', async () => {
  const signedUp = defineEvent({ type: 'signed_up', schema: z.string() });
  const app = createApp([defineJob({ type: 'welcome', on: [signedUp], run: () => 1 })]);
  await app.publish(signedUp, 'ada', { tags: ['user:42'] });
  await app.runDue();
  expect(await app.deleteMany({ where: { tag: 'user:42' } })).toEqual({ count: 1, results: [] });
});

test('a shutdown before the first step repeats no log line', { tags: 'slow' }, async () => {
  const [began, isStopping] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const job = defineJob({
    type: 'job',
    run: async (_, ctx) => {
      ctx.log.info('Begun.');
      began.resolve();
      await isStopping.promise;
      await ctx.step('a', () => 1);
    },
  });
  const log = new RecordingLog();
  const app = createApp([job], log);
  await app.enqueue(job);
  const running = await app.start();
  await began.promise;
  const stopped = running.stop();
  isStopping.resolve();
  await stopped;
  await advanceClock(pool, '1 min');
  expect((await app.runDue()).succeeded).toBe(1);
  expect(log.events.filter((event) => event === 'Begun.')).toHaveLength(1);
});
