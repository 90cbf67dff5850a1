/** The test kit against Postgres: the same handler must end in the same way, and add the same jobs. */
import { setTimeout } from 'node:timers/promises';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import {
  defineEvent,
  defineJob,
  defineLimit,
  PermanentError,
  Snooze,
} from '../../../functions/package/index.ts';
import type { EnqueueOptions, JobContext, Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { clearJobs, rehearse, runOnce } from '../../../functions/package/testing.ts';
import { readRelease } from '../../../functions/platforms/node/migrations/release.ts';
import { createTestQueue } from '../../../functions/testing/pglite.ts';
import * as limits from '../../../shared/lib/limits.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import type { Script } from '../../support/flow-app.ts';

const db = await useDatabase();

const mail = defineJob({ type: 'mail', schema: z.unknown() });
const paid = defineEvent({ type: 'paid', schema: z.unknown() });
const listener = defineJob({ type: 'paid', on: [paid] });
const jobOf = (script: Script, more: { timeout?: '1 s'; maxAttempts?: number } = {}) =>
  defineJob({ type: 'flow', ...more, run: (_job, ctx) => script(ctx) });
const codeOf = (error: unknown) => (error as { code?: string }).code;
const fail = () => Promise.reject(new PermanentError('No.', { code: 'no' }));

async function compare(script: Script, more: { timeout?: '1 s' } = {}) {
  const job = jobOf(script, { ...more, maxAttempts: 1 });
  const inKit = await runOnce(job)
    .then(({ result, enqueued }) => ({
      result,
      added: enqueued.map(({ type, payload, options }) => ({
        type,
        size: JSON.stringify(payload).length,
        unique_key: options?.uniqueKey ?? null,
        ordering_key: options?.orderingKey ?? null,
        max_attempts: options?.maxAttempts ?? 15,
      })),
    }))
    .catch((error: unknown) => ({ code: codeOf(error) }));

  await clearJobs(db.pool);
  const app = { database: db.pool, logger: new RecordingLog(), suspendGrace: '0 s' } as const;
  const jobs = leasehold({ ...app, jobs: [job, mail, listener] });
  const { id } = await jobs.enqueue(job);
  await jobs.runDue();
  const { rows: added } = await db.pool.query(
    `select type, char_length(payload::text) as size, unique_key, j.ordering_key, j.max_attempts
     from leasehold.jobs j join leasehold.job_state s on s.job_id = j.id
     where type <> 'flow' order by (select min(e.id) from leasehold.job_events e where e.job_id = j.id)`,
  );
  const { rows: errors } = await db.pool.query<{ code: string }>(
    `select coalesce(error ->> 'own_code', error ->> 'code') as code from leasehold.job_state where job_id = $1`,
    [id],
  );
  const onPostgres =
    errors[0] ??
    (await jobs.result(id, { timeout: '1 s' }).then(
      (result) => ({ result, added }),
      (thrown: unknown) => ({ code: codeOf(thrown) }),
    ));
  expect(inKit).toEqual(onPostgres);
  return inKit;
}

/** A text with this many bytes as JSON. */
const sized = (bytes: number) => 'x'.repeat(bytes - 2);
const names = (count: number) => Array.from({ length: count }, (_, at) => `n${at}`);
const key = (over: number) => '😀'.repeat(limits.MAX_KEY_CHARS + over);
const longest = (over: number) => `${limits.MAX_DELAY_SECONDS + over} s` as const;
const nested = (depth: number): unknown => (depth === 0 ? 1 : [nested(depth - 1)]);
const NOW = { timeout: '0 s' } as const;

/** Each is at its limit for 0, and above it for 1. */
const OPTIONS: Record<string, (over: number) => EnqueueOptions> = {
  uniqueKey: (over) => ({ uniqueKey: key(over) }),
  dedupKey: (over) => ({ dedupKey: key(over) }),
  replace: (over) => ({ dedupKey: key(over), onDuplicate: 'replace' }),
  debounce: (over) => ({ debounce: { key: key(over), wait: '1 h' } }),
  maxWait: (over) => ({ debounce: { key: 'a', wait: `${60 + over} s`, maxWait: '60 s' } }),
  orderingKey: (over) => ({ orderingKey: key(over) }),
  delay: (over) => ({ delay: longest(over) }),
  expiresIn: (over) => ({ expiresIn: longest(over) }),
  maxAttempts: (over) => ({ maxAttempts: limits.MAX_ATTEMPTS + over }),
  tags: (over) => ({ tags: names(limits.MAX_TAGS + over) }),
  tag: (over) => ({ tags: ['x'.repeat(limits.MAX_TAG_CHARS + over)] }),
  headers: (over) => ({ headers: { a: sized(limits.MAX_JOB_HEADERS_BYTES - 6 + over) } }),
};

type Call = (ctx: JobContext, name: string, over: number) => Promise<unknown>;
const CALLS: Record<string, Call> = {
  payload: (ctx, name, over) => ctx.enqueue(name, mail, sized(limits.MAX_PAYLOAD_BYTES + over)),
  depth: (ctx, name, over) => ctx.enqueue(name, mail, nested(limits.MAX_PAYLOAD_DEPTH + over)),
  event: (ctx, name, over) => ctx.publish(name, paid, sized(limits.MAX_PAYLOAD_BYTES + over)),
  'step result': (ctx, name, over) => ctx.step(name, () => sized(4 * 1024 * 1024 + over)),
  'step name': (ctx, name, over) =>
    ctx.step(name.padEnd(limits.MAX_STEP_NAME_CHARS + over, 'x'), () => 1),
  signals: (ctx, name, over) => ctx.waitFor(name, { ...NOW, signals: names(20 + over) }),
  sleep: (ctx, name, over) =>
    ctx.race(name, {
      a: () => ctx.sleep(`${name}a`, longest(over)),
      b: () => ctx.sleep(`${name}b`, '0 s'),
    }),
};

type Add = (ctx: JobContext, name: string, options: EnqueueOptions) => Promise<unknown>;
const ADDS: Record<string, Add> = {
  unnamed: (ctx, name, options) => ctx.enqueue(mail, name, options),
  named: (ctx, name, options) => ctx.enqueue(name, mail, name, options),
  list: (ctx, name, options) => ctx.enqueue(name, [mail.job(1, options), mail.job(2, options)]),
  step: (ctx, name, options) => ctx.step(name, () => ctx.enqueue(mail, name, options)),
  spawn: (ctx, name, options) => ctx.spawn(name, [mail.job(name, options)]),
  commit: (ctx, name, options) =>
    ctx.transaction(name, db.pool, (tx) => ctx.enqueue(mail, name, { ...options, tx })),
  rollback: (ctx, name, options) =>
    ctx.transaction(name, db.pool, (tx) => ctx.enqueue(mail, name, { ...options, tx }).then(fail)),
};
const toOutcome = (value: unknown) => (value as { outcome?: string } | null)?.outcome ?? 'ok';

describe('the kit agrees with Postgres', () => {
  test.for<[string, Call]>([
    ...Object.entries(CALLS),
    ...Object.entries(OPTIONS).map(([name, get]): [string, Call] => [
      name,
      (ctx, _name, over) => ctx.enqueue(mail, 1, get(over)),
    ]),
  ])('at and above the limit: %s', { tags: 'slow' }, async ([, call]) => {
    expect(await compare((ctx) => call(ctx, 'a', 0).then(toOutcome))).toHaveProperty('result');
    expect(await compare((ctx) => call(ctx, 'a', 1).then(toOutcome))).toHaveProperty('code');
  });

  test.for<[string, Script]>([
    ['result', () => sized(limits.MAX_RESULT_BYTES)],
    ['code', () => sized(limits.MAX_RESULT_BYTES + 1)],
    ['result', () => [new Date(0), new URL('https://shop.test')]],
    ['result', (ctx) => ctx.finish(db.pool, async () => 'first').then(() => 'second')],
    ['code', (ctx) => ctx.fetch('http://127.0.0.1:1')],
  ])('on the %s of a plain job', async ([part, script]) => {
    expect(await compare(script)).toHaveProperty(part);
  });

  test('on an overrun timeout', { tags: 'slow' }, async () => {
    const end = await compare(({ signal }) => setTimeout(60_000, 1, { signal }), {
      timeout: '1 s',
    });
    expect(end).toEqual({ code: 'run_deadline_exceeded' });
  });

  test('on random handlers', { tags: 'slow', timeout: 120_000 }, async () => {
    const pick = (from: object) => fc.constantFrom(...Object.keys(from));
    const line = fc.record({
      how: fc.oneof({ arbitrary: pick(ADDS), weight: 9 }, pick(CALLS)),
      // Keys come more often, so that they meet.
      option: fc.oneof(pick(OPTIONS), fc.constantFrom('uniqueKey', 'dedupKey', 'replace')),
      over: fc.constantFrom(0, 0, 0, 0, 0, 0, 0, 1),
    });
    const property = fc.property(fc.array(line, { minLength: 2, maxLength: 5 }), async (lines) => {
      await compare(async (ctx) => {
        const seen: unknown[] = [];
        for (const [at, { how, option, over }] of lines.entries()) {
          // Its length tells the payloads apart. With the delay, no added job can end during a wait.
          const name = 's'.repeat(at + 1);
          const options = { delay: '1 day', ...OPTIONS[option]?.(over) } as const;
          const call = ADDS[how]?.(ctx, name, options) ?? CALLS[how]?.(ctx, name, over);
          seen.push(await call?.then(toOutcome, codeOf));
        }
        return seen;
      });
    });
    await expect(fc.assert(property, { numRuns: 10 })).resolves.toBeUndefined();
  });
});

test(
  'a drip campaign shows its three mails with their options, and without names fails with the cure',
  { tags: 'slow' },
  async () => {
    const drip = (send: (ctx: JobContext, name: string) => Promise<unknown>) =>
      jobOf(async (ctx) => {
        for (const name of names(3)) {
          await send(ctx, name);
          await ctx.sleep(`after ${name}`, '1 day');
        }
      });
    const named = drip((ctx, name) => ctx.enqueue(name, mail, name, { delay: '1 s' }));
    const mails = names(3).map((payload) => ({
      type: 'mail',
      payload,
      options: { delayMs: 1000 },
    }));
    expect((await runOnce(named)).enqueued).toEqual(mails);
    expect((await rehearse(named)).enqueued).toEqual(mails);
    await expect(runOnce(drip((ctx, name) => ctx.enqueue(mail, name)))).rejects.toThrow(
      "ctx.enqueue('a name'",
    );
  },
);

test('runOnce replays after each wait and moves the clock of the job alone, also with fake timers', async () => {
  vi.useFakeTimers({ now: 1e12 });
  onTestFinished(() => void vi.useRealTimers());
  const hours: number[] = [];
  await runOnce(
    jobOf(async (ctx) => {
      hours.push((Date.now() - 1e12) / 3_600_000);
      await ctx.sleep('a', '1 h');
      await ctx.sleep('b', new Date(1e12 + 3 * 3_600_000));
    }),
  );
  expect([hours, Date.now()]).toEqual([[0, 1, 3], 1e12]);
});

test('runOnce throws a Snooze as it is', async () => {
  const snooze = new Snooze('1 h');
  await expect(runOnce(jobOf(() => Promise.reject(snooze)))).rejects.toBe(snooze);
});

test.for<[string, Script]>([
  ['the listeners of "paid"', async (ctx) => (await ctx.publish(paid, 1)).jobs],
  ['the listeners of "paid"', async (ctx) => (await ctx.publish('a', [paid.event(1)]))[0]?.jobs],
  [
    'the listeners of "paid"',
    async (ctx) => (await ctx.step('a', () => ctx.publish(paid, 1))).jobs,
  ],
  ['how much time your host allows', (ctx) => ctx.timeLeftMs()],
  ['what the call "a" returns', (ctx) => ctx.call('a', mail, 1).catch(String)],
  [
    'how the children of "a" end',
    (ctx) => ctx.spawn('a', [mail.job(1)]).then(() => ctx.join('a').catch(String)),
  ],
  [
    'whether your own transaction commits',
    (ctx) => ctx.enqueue(mail, 1, { tx: db.pool as never }).catch(String),
  ],
  [
    'whether the earlier "mail" with this key ended',
    async (ctx) => {
      await ctx.enqueue('a', mail, 1, { dedupKey: 'k' });
      await ctx.sleep('b', '1 h');
      await ctx.enqueue('c', mail, 1, { dedupKey: 'k' });
    },
  ],
])('the kit says that it cannot know %s', async ([what, script]) => {
  await expect(runOnce(jobOf(script))).rejects.toThrow(`cannot know ${what}`);
});

test.for<[string, Script]>([
  [
    'depends on the clock',
    async (ctx) => {
      const until = Date.now() + 9_000_000;
      // Without a bound, a replay would go on to the limit of 10,000 steps.
      for (let at = 0; at < 10 && Date.now() < until; at += 1) await ctx.sleep(`poll ${at}`, '1 h');
    },
  ],
  [
    'depends on Math.random()',
    async (ctx) => {
      if (Math.random() < 0.0001) await ctx.step('audit', () => 1);
      await ctx.step('ship', () => 1);
    },
  ],
  [
    '"a" added its jobs again',
    (ctx) =>
      ctx.step('a', async ({ attempt }) => {
        await ctx.enqueue(mail, 1);
        if (attempt === 1) throw new Error('Down.');
      }),
  ],
])('rehearse reports: %s', async ([message, script]) => {
  await expect(rehearse(jobOf(script, { maxAttempts: 2 }))).rejects.toThrow(message);
});

test(
  'rehearse accepts time and chance in steps and payloads, and a loop that they pace',
  { tags: 'slow' },
  async () => {
    const job = jobOf(async (ctx) => {
      const until = await ctx.step('until', () => Date.now() + 9_000_000);
      await ctx.step('tell', () => ctx.publish(paid, [Date.now(), Math.random()]));
      await ctx.enqueue('later', mail, Date.now(), { runAt: new Date(Date.now() + 1000) });
      return await ctx.loop('poll', 0, async (count, iteration) => {
        if (await iteration.step('late', () => Date.now() > until)) return iteration.end(count);
        await iteration.sleep('pause', '1 h');
        return count + 1;
      });
    });
    expect((await rehearse(job)).result).toBe(3);
  },
);

const flaky = (ctx: JobContext) =>
  ctx.step('a', ({ attempt }) => (attempt < 3 ? Promise.reject(new Error('Down.')) : 'up'));

test(
  'the kit takes the attempts from `queues`, and does not guess them',
  { tags: 'slow' },
  async () => {
    const queues = { flow: { maxAttempts: 2 } };
    const job = jobOf((ctx) => flaky(ctx).catch(() => 'caught'));
    await expect(rehearse(job)).rejects.toThrow('cannot know how many attempts the step "a" has');
    expect((await rehearse(job, undefined, { queues: {} })).result).toBe('up');
    expect((await rehearse(job, undefined, { queues })).result).toBe('caught');
    await expect(
      rehearse(job, undefined, { queues: { flow: { retryFor: '1 s' } } }),
    ).rejects.toThrow('cannot know whether `retryFor`');

    const reads = defineJob({ type: 'flow', run: ({ maxAttempts }) => maxAttempts });
    await expect(runOnce(reads)).rejects.toThrow('cannot know how many attempts the job has');
    expect((await runOnce(reads, undefined, { queues })).result).toBe(2);

    const use: Middleware[] = [{ run: (_job, ctx, next) => next().catch(() => ctx.willRetry()) }];
    const fails = jobOf(() => Promise.reject(new Error('Down.')));
    await expect(runOnce(fails, undefined, { use })).rejects.toThrow('cannot know how many');
    await expect(runOnce(fails, undefined, { use, queues })).rejects.toThrow('Down.');
  },
);

test('the kit takes a backoff that decides a race from `queues`', { tags: 'slow' }, async () => {
  const job = jobOf(
    (ctx) => ctx.race('r', { a: () => flaky(ctx), b: () => ctx.sleep('b', '10 s') }),
    { maxAttempts: 3 },
  );
  await expect(rehearse(job)).rejects.toThrow('cannot know whether the backoff of "a" ends first');
  const { result } = await rehearse(job, undefined, { queues: { flow: { backoff: '1 s' } } });
  expect(result).toMatchObject({ winner: 'a' });
});

test('a long attempt needs the time limit of the host, and keeps it', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const job = jobOf(async (ctx) => {
    await vi.advanceTimersByTimeAsync(26_000);
    return ctx.signal.aborted;
  });
  await expect(runOnce(job)).rejects.toThrow('cannot know whether your host allows');
  expect((await runOnce(job, undefined, { timeLimit: '55 s' })).result).toBe(false);
  await expect(runOnce(job, undefined, { timeLimit: '25 s' })).rejects.toMatchObject({
    code: 'run_deadline_exceeded',
  });
});

test('clearJobs refuses a database of production', async () => {
  const adopt = (name: string | null) =>
    db.pool.query('update leasehold.installation set environment = $1', [name]);
  await adopt('production');
  onTestFinished(async () => {
    await adopt(null);
  });
  await expect(clearJobs(db.pool)).rejects.toThrow('belongs to "production"');
});

test("clearJobs keeps the limits that the code declares, and removes a key's overrides", async () => {
  const plan = defineLimit({ name: 'plan', concurrency: 1 });
  const job = defineJob({ type: 'limited', limit: () => plan.for('acme'), run: () => undefined });
  const jobs = leasehold({ database: db.pool, jobs: [job], limits: [plan] });
  await jobs.runDue();
  await jobs.limits.set(plan.for('acme'), { concurrency: 5 });

  await clearJobs(db.pool);
  await jobs.enqueue(job);
  expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
  expect(await jobs.limits.get(plan.for('acme'))).toMatchObject({ concurrency: 1, own: undefined });
});

test('clearJobs names each of our tables, except those of the installation and the code', async () => {
  let sent = '';
  await clearJobs({ query: async (text) => (sent = text) });
  const cleared: string[] = /'\{([^}]+)\}'/.exec(sent)?.[1]?.match(/\w+/g) ?? [];
  const kept =
    'installation queues queue_events schedules builds code_versions processes job_types listeners maintenance outbox_owner outbox_shards outbox_slot';
  const ours = readRelease().migrations.flatMap(
    ({ text }) => text.match(/(?<=^create (?:unlogged )?table leasehold\.)\w+/gm) ?? [],
  );
  expect([...cleared, ...kept.split(' ')].toSorted()).toEqual(ours.toSorted());
});

test(
  'a job is replayed after each of its first waits, and then ever more rarely',
  { tags: 'slow' },
  async () => {
    const countRuns = async (calls: number) => {
      let runs = 0;
      const flow = jobOf(async (ctx) => {
        runs += 1;
        for (let at = 0; at < calls; at += 1) await ctx.call(`mail ${at}`, mail, at);
      });
      const ran = await runOnce(flow, undefined, { children: () => ({}) });
      expect(ran.enqueued).toHaveLength(calls);
      return runs;
    };
    expect(await countRuns(50)).toBe(51);
    expect(await countRuns(500)).toBeLessThan(65);
  },
);

test('inside a Worker, createTestQueue says to run the test in Node', async () => {
  vi.stubGlobal('navigator', { userAgent: 'Cloudflare-Workers' });
  await expect(createTestQueue(leasehold({ jobs: [] }), {} as never)).rejects.toThrow(
    'Run these tests in Node',
  );
});
