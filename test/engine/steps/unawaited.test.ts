/** A job doesn't succeed while a step or an enqueue that nobody awaited is unfinished or has failed. */
import { setTimeout as delay } from 'node:timers/promises';
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { BatchContext, BatchJob } from '../../../functions/package/index.ts';
import { runBatchOnce, runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { NO_IDLE } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const schema = z.string().min(1);
const told = defineEvent({ type: 'told', schema });
const mail = defineJob({ type: 'mail', on: [told], run: () => void done.push('child') });
let script: Script;
const flow = defineJob({ type: 'flow', maxAttempts: 3, run: (_job, ctx) => script(ctx) });
let batchScript: (all: BatchJob<undefined>[], ctx: BatchContext) => unknown;
const batch = defineJob({ type: 'batch', runBatch: (all, ctx) => batchScript([...all], ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [flow, mail, batch] }));
const { pool } = app.database;

let done: string[];
beforeEach(() => void (done = []));

/** Work that is still running when a handler that doesn't await it returns. */
const send = async () => void done.push(await delay(30, 'sent'));
const refuse = () => Promise.reject(new PermanentError('No such address.', { code: 'bounced' }));

async function runToEnd(handler: Script) {
  script = handler;
  const added = await jobs.enqueue(flow);
  for (let runs = 0; runs < 6; runs += 1) {
    await work('flow', NO_IDLE);
    const job = await jobs.get(added);
    if (job?.state === 'succeeded' || job?.state === 'dead') return job;
    await work('mail');
    await advanceAllClocks(pool, '1 h');
  }
  throw new Error('The job has not ended.');
}

const countMails = async () => (await jobs.list(mail)).jobs.length;

/** The places where a step can be forgotten. */
const PLACES: [string, (run: () => Promise<void>) => Script][] = [
  ['as the last line', (run) => (ctx) => void ctx.step('mail', run)],
  [
    'before another step',
    (run) => async (ctx) => {
      void ctx.step('mail', run);
      await ctx.step('quick', () => undefined);
    },
  ],
  [
    'in a loop',
    (run) => (ctx) =>
      ctx.loop('pages', 0, async (_page, { step, end }) => {
        void step('mail', run);
        await step('quick', () => undefined);
        return end();
      }),
  ],
  [
    'in the winner of a race',
    (run) => (ctx) =>
      ctx.race('first', {
        quick: () => void ctx.step('mail', run),
        late: () => ctx.sleep('limit', '1 day'),
      }),
  ],
  [
    'before finish',
    (run) => async (ctx) => {
      void ctx.step('mail', run);
      await ctx.finish(pool, async () => expect(done).toEqual(['sent']));
    },
  ],
];

describe.each(PLACES)('a step that is forgotten %s', { tags: 'slow' }, (_place, toHandler) => {
  test('is retried until it has succeeded', async () => {
    let tries = 0;
    const job = await runToEnd(
      toHandler(async () => {
        if (tries++ === 0) throw new Error(await delay(30, 'The mail server is down.'));
        await send();
      }),
    );
    expect([job.state, done]).toEqual(['succeeded', ['sent']]);
  });

  test('fails its job, also in the test kit', async () => {
    const job = await runToEnd(toHandler(() => delay(30).then(refuse)));
    expect(job).toMatchObject({ state: 'dead', error: { code: 'bounced' } });
    await expect(runOnce(flow)).rejects.toThrow('No such address.');
  });
});

test('a forgotten call waits for its child', async () => {
  const job = await runToEnd((ctx) => void ctx.call('child', mail, 'a'));
  expect([job.state, done]).toEqual(['succeeded', ['child']]);
});

describe.each<[string, (text: string) => Script]>([
  ['ctx.enqueue', (text) => (ctx) => void ctx.enqueue(mail, text)],
  ['ctx.publish', (text) => (ctx) => void ctx.publish(told, text)],
  ['jobs.enqueue', (text) => () => void jobs.enqueue(mail, text)],
  ['named enqueue', (text) => (ctx) => void ctx.enqueue('mail', mail, text)],
  ['spawn', (text) => (ctx) => void ctx.spawn('mails', [mail.job(text)])],
  [
    'enqueue inside a step',
    (text) => async (ctx) => {
      await ctx.step('tell', () => void ctx.enqueue(mail, text));
      await ctx.sleep('pause', '1 min');
    },
  ],
])('a forgotten %s', { tags: 'slow' }, (_call, toHandler) => {
  test('has added its job when its own job succeeds', async () => {
    expect([(await runToEnd(toHandler('a'))).state, await countMails()]).toEqual(['succeeded', 1]);
  });

  test('that is invalid fails its job, and not the process', async () => {
    expect(await runToEnd(toHandler(''))).toMatchObject({
      state: 'dead',
      error: { message: expect.stringContaining('does not match its schema') as string },
    });
  });
});

test.each<[string, typeof batchScript]>([
  ['the batch', (_all, ctx) => void ctx.enqueue(mail, '')],
  [
    'a batch that marks its jobs',
    (all, ctx) => {
      void ctx.enqueue(mail, '');
      for (const job of all) job.succeed();
    },
  ],
  [
    'a batch that finishes its jobs',
    async (all, ctx) => {
      void ctx.enqueue(mail, '');
      for (const job of all) await job.context.finish(pool, async () => undefined);
    },
  ],
  ['each job of a batch', (all) => all.map((job) => void job.context.enqueue(mail, ''))],
])('no job succeeds beside an invalid enqueue that %s has forgotten', async (_who, handler) => {
  batchScript = handler;
  const { outcomes } = await runBatchOnce(batch, [undefined, undefined]);
  expect(outcomes).toMatchObject([0, 1].map(() => ({ error: { code: 'invalid_request' } })));
});

describe('a job still succeeds', () => {
  const hang = () => new Promise<void>(() => undefined);
  test.each<[string, Script]>([
    [
      'without the loser of Promise.race',
      (ctx) => Promise.race([ctx.step('slow', hang), ctx.step('quick', () => 1)]),
    ],
    [
      'without a step that the loser of ctx.race has forgotten',
      (ctx) =>
        ctx.race('first', {
          slow: async () => {
            void ctx.step('slow', hang);
            await ctx.sleep('long', '30 days');
          },
          quick: () => ctx.step('quick', () => 1),
        }),
    ],
    [
      'without a step that a loser calls after the race',
      async (ctx) => {
        const ended = Promise.withResolvers<void>();
        await ctx.race('first', {
          quick: () => undefined,
          slow: () => void ended.promise.then(() => void ctx.step('late', hang)),
        });
        ended.resolve();
        await ctx.step('after', () => undefined);
      },
    ],
    [
      'without waits that it did not need',
      async (ctx) => {
        void ctx.waitFor('approved');
        void ctx.sleep('limit', '30 days');
        await ctx.step('quick', () => 1);
      },
    ],
    [
      'without the loser of a race that is written with then',
      (ctx) =>
        new Promise((resolve) => {
          void ctx.step('slow', hang).then(resolve);
          void ctx.step('quick', () => 1).then(resolve);
        }),
    ],
    [
      'without a race of waits that it did not need',
      async (ctx) => {
        void ctx.race('answer', {
          approved: () => ctx.waitFor('approved'),
          late: () => ctx.sleep('limit', '30 days'),
        });
        await ctx.step('quick', () => 1);
      },
    ],
    [
      'without a loop that reminds for ever',
      async (ctx) => {
        void ctx.loop('remind', 0, (_count, { sleep }) => sleep('pause', '30 days'));
        await ctx.step('quick', () => 1);
      },
    ],
    [
      'if it catches the error of a step that it started earlier',
      async (ctx) => {
        const mailing = ctx.step('mail', refuse);
        await ctx.step('slow', send);
        await mailing.catch(() => undefined);
      },
    ],
    [
      'if it ignores the error of an enqueue',
      (ctx) => void ctx.enqueue(mail, '').catch(() => undefined),
    ],
    [
      'if it catches the error of a transaction that a forgotten enqueue has rolled back',
      (ctx) =>
        jobs
          .transaction(pool, async (tx) => void ctx.enqueue(mail, '', { tx }))
          .catch(() => undefined),
    ],
  ])('%s', async (_how, handler) => {
    expect(await runToEnd(handler)).toMatchObject({ state: 'succeeded' });
  });

  test('in a batch that looks at its enqueue after it has marked its jobs', async () => {
    batchScript = async (all, ctx) => {
      const adding = ctx.enqueue(mail, '');
      for (const job of all) job.succeed('ok');
      await adding.catch(() => undefined);
    };
    const { outcomes } = await runBatchOnce(batch, [undefined, undefined]);
    expect(outcomes).toMatchObject([{ result: 'ok' }, { result: 'ok' }]);
  });
});

describe('the end of a job that cuts off a helper is logged', () => {
  const listWarnings = () => app.log.events.filter((event) => event === 'step_cut_off');
  const inHelpers =
    (first: (ctx: Parameters<Script>[0], id: number) => unknown, last: Script): Script =>
    async (ctx) => {
      // oxlint-disable-next-line typescript/no-misused-promises -- the mistake under test
      [1, 2].forEach(async (id) => {
        await first(ctx, id);
        await ctx.step(`mail ${id}`, send);
      });
      await last(ctx);
    };
  const quick: Script = (ctx) => ctx.step('quick', () => undefined);

  test.each<[string, Script]>([
    ['in a step', inHelpers((ctx, id) => ctx.step(`load ${id}`, () => delay(500)), quick)],
    ['in a wait', inHelpers((ctx, id) => ctx.sleep(`nap ${id}`, '1 day'), quick)],
    ['in its own I/O', inHelpers(() => delay(500), quick)],
    [
      'in a job that had no step yet',
      inHelpers(
        () => delay(100),
        () => undefined,
      ),
    ],
  ])('%s, and nothing more runs', async (_, handler) => {
    expect((await runToEnd(handler)).state).toBe('succeeded');
    await expect.poll(listWarnings).not.toEqual([]);
    expect(done).toEqual([]);
  });

  test('but not the loser of ctx.race', async () => {
    await runToEnd((ctx) =>
      ctx.race('first', { quick: () => quick(ctx), late: () => ctx.sleep('nap', '1 day') }),
    );
    expect(listWarnings()).toEqual([]);
  });
});
