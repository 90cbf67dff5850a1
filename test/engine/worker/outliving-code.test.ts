/**
 * What code can still do once its attempt is over. The steps and transactions of `ctx` end with their attempt, and any other write is
 * an ordinary call. The table varies how the attempt ends, where the code was started, when it goes on, and whether it awaits its
 * calls. Vitest fails the run on an unhandled rejection, which in an app would end the process.
 */
import type pg from 'pg';
import postgres from 'postgres';
import { afterAll, describe, expect, test } from 'vitest';

import { processOnce } from '../../../functions/package/inbox.ts';
import { defineJob, Snooze } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { toAdapter } from '../../../shared/database/adapters.ts';
import { outsideCallback } from '../../../shared/jobs/tx.ts';
import { next, polled, STEP_TIMEOUT, useEndings } from '../transaction/support/endings.ts';
import { notes } from '../transaction/support/notes.ts';

const { app, jobs, pool, start, stored, countOpen, countAdded } = await useEndings();
/** Postgres.js gives a transaction up by itself when the connection closes, and reuses that connection's object. */
const postgresJs = postgres(app.database.pgUrl, { max: 1 });
afterAll(() => postgresJs.end({ timeout: 0.1 }));

const execute = async (tx: unknown, text: string) => await toAdapter(tx).run({ text, values: [] });
const insert = (tx: unknown) => execute(tx, `insert into notes (note) values ('late')`);
const disconnect = (tx: unknown) => execute(tx, 'select pg_terminate_backend(pg_backend_pid())');
const CRON = { cron: '0 9 * * *' };

/** What the late code has. `tx` is only set if a transaction's callback started that code. */
interface Held {
  readonly ctx: JobContext;
  readonly tx?: unknown;
}
type Calls = Record<string, (held: Held) => Promise<unknown>>;

/** Each of these adds one job or schedule. */
const ADDS_ON_CTX: Calls = {
  'ctx.enqueue': ({ ctx }) => ctx.enqueue(next),
  'ctx.enqueue of a list': ({ ctx }) => ctx.enqueue([next.job()]),
  'ctx.publish': ({ ctx }) => ctx.publish(polled, 1),
};
const OTHER_ADDS: Calls = {
  'ctx.schedules.upsert': ({ ctx }) => ctx.schedules.upsert('ctx', next, CRON),
  'jobs.enqueue': () => jobs.enqueue(next),
  'jobs.publish': () => jobs.publish(polled, 1),
  'jobs.schedules.upsert': () => jobs.schedules.upsert('jobs', next, CRON),
  'jobs.transaction': () => jobs.transaction(pool, (tx) => jobs.enqueue(next, undefined, { tx })),
  'the inbox': () =>
    processOnce(pool, { consumer: 'c', sender: 's', event: { id: 'e' }, jobs }, (tx) =>
      jobs.enqueue(next, undefined, { tx }),
    ),
};
const WITH_TX: Calls = {
  'a query on tx': ({ tx }) => insert(tx),
  'ctx.enqueue with tx': ({ ctx, tx }) => ctx.enqueue(next, undefined, { tx: tx as object }),
};
const FINISH: Calls = { 'ctx.finish': ({ ctx }) => ctx.finish(pool, insert) };

/** Calls steps, which must never start. Their promises never settle, so that the code after them doesn't run either. */
function callSteps({ ctx }: Held, onRun: () => void): void {
  for (const step of [
    ctx.step('late', onRun),
    ctx.transaction('late 2', pool, async () => onRun()),
  ])
    step.catch(() => undefined);
}

/** How an attempt ends: by what its code does in the place where it starts the late code, or afterward, or by the worker. */
interface Ending {
  readonly inside?: (late: Promise<unknown>, tx?: unknown) => unknown;
  readonly after?: (ctx: JobContext) => Promise<unknown>;
  readonly byWorker?: Parameters<typeof start>[0];
  /** The job's state at the end. A stopping worker releases a job whenever its handler ends, so that has none. */
  readonly state?: string;
}
const hang: Ending['inside'] = (late) => late;
const ENDINGS: Record<string, Ending> = {
  success: { state: 'succeeded' },
  finish: {
    after: (ctx) => ctx.finish(pool, async () => undefined),
    state: 'succeeded',
  },
  'a throw': { inside: () => Promise.reject(new Error('no stock')), state: 'retrying' },
  'a snooze': { inside: () => Promise.reject(new Snooze('1 h')), state: 'scheduled' },
  'a wait': { after: (ctx) => ctx.sleep('nap', '1 h'), state: 'waiting' },
  'a timeout': { inside: hang, byWorker: 'its timeout', state: 'retrying' },
  "a step's timeout": { inside: hang, byWorker: "a step's timeout", state: 'retrying' },
  'a cancel': { inside: hang, byWorker: 'a cancel', state: 'cancelled' },
  'a lost lease': { inside: hang, byWorker: 'a lost lease', state: 'running' },
  'an expired lease': {
    inside: hang,
    byWorker: 'heartbeats without a response',
    state: 'retrying',
  },
  'a lost connection': {
    inside: (late, tx) =>
      isPostgresJs(tx) ? disconnect(tx).catch(() => late) : tx && disconnect(tx),
    after: (ctx) => ctx.finish(pool, disconnect),
    state: 'retrying',
  },
  'a shutdown': { inside: hang },
};
const isPostgresJs = (tx: unknown): boolean => typeof tx === 'function';

/** The places that can start the late code. */
type Place = (ctx: JobContext, run: (tx?: unknown) => Promise<void>, options: object) => unknown;
const PLACES: Record<string, Place> = {
  'the handler': (_, run) => run(),
  runBatch: (_, run) => run(),
  'a step': (ctx, run, options) => ctx.step('first', () => run(), options),
  'ctx.transaction': (ctx, run, options) => ctx.transaction('first', pool, run, options),
  'finish with Postgres.js': (ctx, run) => ctx.finish(postgresJs as unknown as pg.Pool, run),
};

const DELAYS = { 'at once': 0, 'after a heartbeat': 10_000, 'after the lease': 31_000 };

function isPossible(ending: string, place: string): boolean {
  if (ending === "a step's timeout") return place === 'a step' || place === 'ctx.transaction';
  if (ending === 'a wait') return place !== 'runBatch' && !place.startsWith('finish');
  return ending !== 'finish' || !place.startsWith('finish');
}

/** Builds a handler that starts the late code in `place`, and then ends. That code runs whatever is passed to `goOn`. */
function createScene(ending: string, place: string, timeout: object = STEP_TIMEOUT) {
  const { inside, after } = ENDINGS[ending] as Ending;
  const [started, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const woken = Promise.withResolvers<(held: Held) => Promise<unknown>>();
  let late: Promise<unknown>;
  const handler = async (ctx: JobContext): Promise<void> => {
    const run = async (tx?: unknown): Promise<void> => {
      // Inside a callback, a write without `tx` is a mistake, whether or not its attempt is over.
      late ??= outsideCallback(() => woken.promise.then((call) => call({ ctx, tx })));
      started.resolve();
      await inside?.(late, tx);
    };
    await PLACES[place]?.(ctx, run, ending === "a step's timeout" ? timeout : {});
    await after?.(ctx);
    // Only after `finish` can a handler itself outlive its job.
    if (ending === 'finish') await (finished.resolve(), late);
  };
  const goOn = <Value>(run: (held: Held) => Promise<Value>) =>
    (woken.resolve(run), late) as Promise<Value>;
  return { handler, started: started.promise, finished: finished.promise, goOn };
}

/** Ends an attempt, and moves the clock by `delayMs`. */
async function endAttempt(ending: string, place: string, delayMs: number) {
  const { byWorker } = ENDINGS[ending] as Ending;
  const scene = createScene(ending, place);
  const attempt = await start(
    byWorker ?? 'a lost lease',
    place === 'runBatch'
      ? { batch: ([job], shared) => scene.handler({ ...job?.context, ...shared } as JobContext) }
      : scene.handler,
  );
  await scene.started;
  if (byWorker) await attempt.end();
  else if (ending === 'a shutdown') attempt.shutDown();
  else if (ending === 'finish') await scene.finished;
  else await attempt.working;
  if (ending === 'finish' && delayMs === DELAYS['after a heartbeat']) await attempt.beat();
  else attempt.time.skip(delayMs);
  await attempt.time.timer.sleep(0);
  return { ...attempt, goOn: scene.goOn };
}

/** Makes each call in turn, and returns the names of those that were refused. */
async function findRefused(calls: Calls, held: Held): Promise<string[]> {
  const refused: string[] = [];
  for (const [name, call] of Object.entries(calls))
    await call(held).catch(() => refused.push(name));
  return refused;
}

const CASES = Object.keys(ENDINGS).flatMap((ending) =>
  Object.keys(PLACES).flatMap((place) =>
    isPossible(ending, place) ? [[ending, place] as const] : [],
  ),
);

describe.each(CASES)('after %s, code that %s started', { tags: 'slow' }, (ending, place) => {
  const isCancelled = ending === 'a cancel';
  const adds = { ...ADDS_ON_CTX, ...OTHER_ADDS };
  const added = Object.keys(isCancelled ? OTHER_ADDS : adds).length;

  for (const [when, delayMs] of Object.entries(DELAYS)) {
    // A stopping worker waits for its handlers, and lets them commit until their lease ends. given-up.test.ts shows that.
    const isOver = ending !== 'a shutdown' || when === 'after the lease';
    const options = when === 'after the lease' ? {} : { tags: 'slow' };
    test(`adds its jobs ${when}, but runs no step or transaction of ctx`, options, async () => {
      const { id, goOn, working } = await endAttempt(ending, place, delayMs);
      const { state = expect.any(String) as string } = ENDINGS[ending] as Ending;
      expect(await stored(id)).toMatchObject({ state });
      let [steps, hasFired, ended] = [0, false, {} as Calls];
      const refused = await goOn(async (held) => {
        if (isOver) ended = { ...(held.tx ? WITH_TX : {}), ...FINISH };
        // A repeat of a `finish` that has committed is rolled back, and counts as done.
        if (ending === 'finish')
          await held.ctx.finish(pool, insert).then(() => delete ended['ctx.finish']);
        const names = await findRefused({ ...adds, ...ended }, held);
        if (ending === 'finish') hasFired = held.ctx.signal.aborted;
        else if (isOver) callSteps(held, () => (steps += 1));
        await jobs.queues.pause('next');
        return names;
      });
      expect(refused).toEqual(Object.keys({ ...(isCancelled && ADDS_ON_CTX), ...ended }));
      await working;
      await expect.poll(countOpen).toBe(0);
      expect([await countAdded(), await notes(pool), steps]).toEqual([added, [], 0]);
      const alarms = app.log.events.filter((event) => /lost|stopped|failed/.test(event));
      expect([hasFired, ending === 'finish' ? alarms : []]).toEqual([false, []]);
    });
  }

  test.skipIf(ending === 'a shutdown')('need not await its calls', { tags: 'slow' }, async () => {
    const { goOn, working } = await endAttempt(ending, place, 0);
    await goOn(async (held) => {
      for (const call of Object.values({ ...adds, ...FINISH })) void call(held);
    });
    await working;
    await expect.poll(countAdded).toBe(added);
    await expect.poll(countOpen).toBe(0);
    expect(await notes(pool)).toEqual([]);
  });
});

test("while its workflow goes on, a branch of a step that has thrown isn't taken for a call that replays would repeat", async () => {
  const hasThrown = Promise.withResolvers<void>();
  const { working } = await start('a lost lease', async (ctx) => {
    let late: Promise<unknown> | undefined;
    const fanOut = () => {
      late = hasThrown.promise.then(() => Promise.all([ctx.enqueue(next), jobs.enqueue(next)]));
      throw new Error('no stock');
    };
    await ctx.step('fan out', fanOut, { maxAttempts: 1 }).catch(() => hasThrown.resolve());
    await ctx.step('after', async () => {
      await late;
    });
  });
  expect([(await working).body, await countAdded()]).toMatchObject([{ outcome: 'succeeded' }, 2]);
});

describe('the test kit answers the same', { tags: 'slow' }, () => {
  const KNOWN = ['success', 'finish', 'a throw', 'a snooze', "a step's timeout", 'a cancel'];

  test.each(CASES.filter(([ending, place]) => KNOWN.includes(ending) && place !== 'runBatch'))(
    'after %s, for code that %s started',
    async (ending, place) => {
      const scene = createScene(ending, place, { timeout: '200 ms', maxAttempts: 1 });
      const job = defineJob({ type: 'late', run: (_, ctx) => scene.handler(ctx) });
      const cancel = new AbortController();
      const running = runOnce(job, undefined, { signal: cancel.signal }).catch(() => undefined);
      await scene.started;
      if (ending === 'a cancel') cancel.abort();
      await (ending === 'finish' ? scene.finished : running);
      let ended: Calls = {};
      const refused = await scene.goOn((held) => {
        ended = { ...(held.tx ? WITH_TX : {}), ...(ending !== 'finish' && FINISH) };
        return findRefused({ ...ADDS_ON_CTX, ...ended }, held);
      });
      await running;
      expect(refused).toEqual(Object.keys({ ...(cancel.signal.aborted && ADDS_ON_CTX), ...ended }));
      expect(await notes(pool)).toEqual([]);
    },
  );
});
