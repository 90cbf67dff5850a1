/** Covers `migrations/routines/limits/` and `shared/limits/`, through `jobs.*`. */
import { beforeEach, expect, expectTypeOf, test } from 'vitest';

import { defineJob, defineLimit, RetryAfter, unchecked } from '../../../functions/package/index.ts';
import type { JobContext, LimitUses } from '../../../functions/package/index.ts';
import { createGates } from '../../support/node-app.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';

const { select, createApp, countClaims } = withLimits(await useDatabase({ changesSchema: true }));
const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 min' } });
const llm = defineLimit({ name: 'llm', rate: { units: 100, per: '1 h', burst: 100 } });
const plan = defineLimit({ name: 'plan', concurrency: 1 });
const ALL = [api, llm, plan];
let ran: string[] = [];
beforeEach(() => void (ran = []));

const note = (name: string) => void ran.push(name);
const job = (
  type: string,
  limit: (payload: string) => LimitUses | undefined,
  run: (payload: string, ctx: JobContext) => unknown = note,
  more: object = {},
) =>
  defineJob({
    type,
    schema: unchecked<string>(),
    limit,
    run: ({ payload }, ctx) => run(payload, ctx),
    ...more,
  });
const flow = (run: (payload: string, ctx: JobContext) => unknown, more?: object) =>
  job('flow', () => undefined, run, more);
const names = (prefix: string, length: number) => Array.from({ length }, (_, at) => prefix + at);
const FAIR = { fairShare: (name: string) => name.charAt(0) };

test('a backlog costs one claim per started job, and spends no attempt', async () => {
  const mail = job('mail', () => api, note, { maxAttempts: 1 });
  const { jobs, pass } = createApp([mail], ALL);
  const added = await jobs.enqueue(names('m', 500).map((name) => mail.job(name)));
  await pass('0 s');
  await pass('30 s', 4);
  expect(ran).toEqual(['m0', 'm1', 'm2']);
  expect(await countClaims()).toBe(3);
  expect(await jobs.get(added[3]?.id ?? '')).toMatchObject({ state: 'waiting' });
});

test('two types and a step share a rate, and an outage makes no herd', async () => {
  const [one, two] = [job('one', () => api), job('two', () => api)] as const;
  const steps = flow((name, ctx) => ctx.step('call', () => note(name), { limit: api }), {
    maxAttempts: 1,
  });
  const { jobs, pass } = createApp([one, two, steps], ALL);
  await jobs.enqueue(
    [one, two, steps].flatMap((kind) => names(kind.type, 2).map((name) => kind.job(name))),
  );
  for (let hours = 1; hours <= 6; hours += 1) {
    await pass('1 h');
    expect(ran).toHaveLength(hours);
  }
  expect(await select('select leasehold.next_wake()')).toEqual([null]);
});

test('an urgent job and a new tenant go before a backlog, even once that has aged', async () => {
  const mail = job('mail', () => api, note, FAIR);
  const { jobs, pass } = createApp([mail], ALL);
  await jobs.enqueue(names('a', 50).map((name) => mail.job(name)));
  await pass('0 s');
  await jobs.enqueue([mail.job('b0'), mail.job('b1'), mail.job('a!', { priority: 'urgent' })]);
  await pass('1 min', 4);
  await pass('11 min');
  await jobs.enqueue(mail, 'a?', { priority: 'urgent' });
  await pass('1 min');
  expect(ran).toEqual(['a0', 'a!', 'b0', 'a1', 'b1', 'a2', 'a?']);
});

for (const kind of ['paused', 'without a worker']) {
  const group = kind === 'paused' ? {} : { tags: 'slow' };
  test(`a queue that is ${kind} loses its turns, and gets them back`, group, async () => {
    const [idle, busy] = [job('idle', () => api, note, FAIR), job('busy', () => api)] as const;
    const both = createApp([idle, busy], ALL);
    const { jobs, pass } = kind === 'paused' ? both : createApp([busy], ALL);
    await both.pass('0 s');
    if (kind === 'paused') await jobs.queues.pause('idle');
    await both.jobs.enqueue(
      ['x', 'y', 'z'].flatMap((tenant) => names(tenant, 2).map((name) => idle.job(name))),
    );
    await jobs.enqueue(names('b', 4).map((name) => busy.job(name)));
    await pass('1 min', 5);
    expect(ran).toEqual(names('b', 4));
    await pass('1 min');
    expect(
      await select(
        'select leasehold.has_deferred_work() or exists (select from leasehold.limit_keys where check_at is not null)',
      ),
    ).toEqual([false]);
    await jobs.queues.resume('idle');
    await both.pass('1 min', 6);
    expect(ran).toHaveLength(10);
  });
}

test('work takes all of its limits or none', async () => {
  const both = job('both', () => [plan, api]);
  const single = job('single', () => plan);
  const { jobs, pass } = createApp([both, single], ALL);
  await jobs.enqueue(names('both', 3).map((name) => both.job(name)));
  await pass('0 s');
  await jobs.enqueue(single, 'single');
  await pass('0 s');
  expect(ran).toEqual(['both0', 'single']);
  await pass('1 min', 2);
  expect([ran.length, await countClaims()]).toEqual([4, 4]);
});

test('a job gives up its permit while it waits, and pays no rate when it resumes', async () => {
  const nap = job(
    'nap',
    () => [plan, llm.for('', { cost: 50 })],
    async (name, ctx) => {
      await ctx.step('first', () => note(name));
      await ctx.sleep('nap', '10 s');
      note(name);
    },
  );
  const { jobs, pass, log } = createApp([nap], ALL);
  await jobs.enqueue(names('n', 3).map((name) => nap.job(name)));
  await pass('0 s');
  await pass('11 s');
  expect(ran.toSorted()).toEqual(['n0', 'n0', 'n1', 'n1']);
  expect(log.lines.filter(({ event }) => event === 'resumed_under_rate')).toHaveLength(1);
});

test('the steps of one job share a permit', async () => {
  // A release waits 250 ms for the checkpoint beside it, which can take longer on a busy machine.
  await select(`alter function leasehold.try_lock_leased set lock_timeout = '30s'`);
  let [running, most] = [0, 0];
  const call = async () => {
    most = Math.max(most, (running += 1));
    await select('select 1');
    running -= 1;
    note('');
  };
  const fan = flow((_, ctx) =>
    Promise.all(names('s', 8).map((name) => ctx.step(name, call, { limit: plan }))),
  );
  const { jobs, pass } = createApp([fan], ALL);
  await jobs.enqueue(fan, '');
  await pass('0 s');
  expect([ran.length, most, await countClaims()]).toEqual([8, 1, 1]);
});

test('a permit lasts as long as its lease', async () => {
  const gates = createGates();
  const hold = job(
    'hold',
    () => plan,
    async (name) => {
      note(name);
      gates.open(name);
      if (name === 'hangs') await gates.wait('end');
    },
    { maxAttempts: 1 },
  );
  const [first, second] = [createApp([hold], ALL), createApp([hold], ALL)];
  await first.jobs.enqueue([hold.job('hangs'), hold.job('next', { delay: '5 s' })]);
  const hanging = first.jobs.runDue({ concurrency: 1 });
  await gates.wait('hangs');
  await second.pass('10 s');
  expect(ran).toEqual(['hangs']);
  await second.pass('1 min');
  expect(ran).toEqual(['hangs', 'next']);
  gates.open('end');
  await hanging;
});

test('a real cost above the largest estimate makes a debt too', async () => {
  const limit = llm.for('huge', { cost: 1, actual: () => 1e300 });
  const ask = flow((name, ctx) => ctx.step('ask', () => ran.push(name), { limit }));
  const { jobs, pass } = createApp([ask], ALL);
  for (const name of ['first', 'second']) {
    await jobs.enqueue(ask, name);
    await pass('0 s');
  }
  expect(ran).toEqual(['first']);
  await pass('2 h');
  expect(ran).toEqual(['first', 'second']);
});

test('the real cost corrects the estimate, in both directions', async () => {
  const ask = flow((used, ctx) =>
    ctx.step('ask', async () => ({ at: ran.push(used), tokens: Number(used) }), {
      limit: llm.for('model', {
        cost: 60,
        actual: ({ tokens }) => {
          expectTypeOf(tokens).toEqualTypeOf<number>();
          return tokens;
        },
      }),
    }),
  );
  const { jobs, pass } = createApp([ask], ALL);
  for (const used of ['10', '10', '180', '1']) {
    await jobs.enqueue(ask, used);
    await pass('0 s');
  }
  await pass('95 min');
  expect(ran).toEqual(['10', '10', '180']);
  await pass('2 min');
  expect(ran).toHaveLength(4);
});

test.for(['job', 'step'])(
  'a RetryAfter of a %s pauses only its first key, for at most an hour',
  { tags: 'slow' },
  async (kind) => {
    const limit = (name: string) => [llm.for(name.charAt(0)), plan];
    const call = (name: string) => {
      if (name === 'a429') throw new RetryAfter('5 h', 'Too many.');
      note(name);
    };
    const once = { maxAttempts: 1 };
    const ask =
      kind === 'job'
        ? job('ask', limit, call, once)
        : flow((name, ctx) => ctx.step('ask', () => call(name), { limit: limit(name) }), once);
    const { jobs, pass } = createApp([ask], ALL);
    await jobs.enqueue(ask, 'a429');
    await pass('0 s');
    await jobs.enqueue([ask.job('a'), ask.job('b')]);
    await pass('59 min');
    expect(ran).toEqual(['b']);
    await pass('2 min');
    expect(ran).toEqual(['b', 'a']);
  },
);

test('a RetryAfter also pauses the key of a job that holds no permit', async () => {
  const call = (name: string) => {
    if (name === '429') throw new RetryAfter('30 min', 'Too many.');
    note(name);
  };
  const ask = job('ask', () => llm.for('a'), call, { maxAttempts: 1 });
  const { jobs, pass } = createApp([ask], ALL);
  for (const name of ['429', 'next']) {
    await jobs.enqueue(ask, name);
    await pass('0 s');
  }
  expect(ran).toEqual([]);
  await pass('31 min');
  expect(ran).toEqual(['next']);
});

test.for([
  [defineLimit({ name: 'other', concurrency: 1 }), 'Add it to leasehold({ limits })'],
  [llm.for('', { cost: 101 }), 'at most 100'],
  [api.for('', { cost: 2 }), 'at most 1,'],
  [llm.for('', { cost: NaN }), 'from 0 to 1e12'],
  [llm.for('', { cost: 1e30 }), 'from 0 to 1e12'],
  [llm.for('', { cost: '3' as never }), 'of type number'],
  [llm.for(undefined as never), 'needs .for(key)'],
  [llm.for(7 as never), 'not number'],
  [llm.for('', 50 as never), '{ cost, actual }'],
  [llm.for('', { tokens: 50 } as never), '{ cost, actual }'],
  ['llm' as never, 'from defineLimit'],
  [(() => llm) as never, 'from defineLimit'],
  [Promise.resolve(llm) as never, 'from defineLimit'],
  [[llm, llm], 'each key only once'],
  [plan, 'holds the limit "plan"'],
  [plan.for('other'), 'List both in one place'],
] as const)(
  'a limit that no wait can satisfy is an error: %#',
  { tags: 'slow' },
  async ([limit, message]) => {
    const wrong = job(
      'wrong',
      () => plan,
      (name, ctx) => ctx.step('call', () => note(name), { limit }),
    );
    const { jobs, pass } = createApp([wrong], ALL);
    const { id } = await jobs.enqueue(wrong, '');
    await pass('0 s');
    expect(await jobs.get(id)).toMatchObject({
      state: 'dead',
      error: { code: 'invalid_limit', message: expect.stringContaining(message) as unknown },
    });
    expect(await select('select count(*)::int from leasehold.permits')).toEqual([0]);
  },
);

test('an undeclared or wrong limit fails before any job is stored', async () => {
  const mail = job('mail', () => api);
  await expect(createApp([mail], []).jobs.enqueue(mail, '')).rejects.toThrow('not declared');
  expect(() => createApp([], [defineLimit({ name: 'empty' })])).toThrow('Specify a "rate"');
  expect(() => createApp([], [api, defineLimit({ name: 'api', concurrency: 1 })])).toThrow(
    'unique',
  );
});

test('a deploy that raises or removes a limit reaches the backlog', async () => {
  const slow = defineLimit({ name: 'api', rate: { units: 1, per: '1 day' } });
  const mail = job('mail', () => api);
  const old = createApp([mail], [slow]);
  await old.jobs.enqueue(names('m', 20).map((name) => mail.job(name)));
  await old.pass('0 s');
  await createApp([mail], [api]).pass('1 min');
  expect(ran).toHaveLength(2);
  const free = defineJob({ type: 'mail', schema: unchecked<string>(), run: () => note('') });
  await createApp([free], [api]).pass('5 min');
  expect(ran).toHaveLength(20);
});

test('a job that is cancelled or postponed gives up its place', async () => {
  const mail = job('mail', () => api);
  const { jobs, pass } = createApp([mail], ALL);
  const [, cancelled, postponed] = await jobs.enqueue(names('m', 4).map((name) => mail.job(name)));
  await pass('0 s');
  await jobs.cancel(cancelled?.id ?? '');
  await select(
    `select leasehold.edit_job($1, clock_timestamp() + interval '1 hour', null, 'ada')`,
    postponed?.id,
  );
  await pass('1 min', 2);
  expect(ran).toEqual(['m0', 'm3']);
  await pass('1 h');
  expect(ran).toEqual(['m0', 'm3', 'm2']);
});

test('a plan that fairShare caps is logged', { tags: 'slow' }, async () => {
  const large = defineLimit({ name: 'large', concurrency: 25 });
  const report = job('report', (name) => large.for(name), note, FAIR);
  const { jobs, pass, log } = createApp([report], [large]);
  await jobs.enqueue([report.job('a'), report.job('a')]);
  await pass('0 s');
  expect(log.lines.filter(({ event }) => event === 'limit_capped')).toHaveLength(1);
});

test.for([api, plan])(
  'a backlog leaves a key of $name that a deploy has replaced',
  { tags: 'slow' },
  async (limit) => {
    const before = job('mail', () => limit);
    await createApp([before], ALL).jobs.enqueue(names('m', 6).map((name) => before.job(name)));
    await createApp([job('mail', (name) => limit.for(name))], ALL).pass('0 s');
    expect(ran.toSorted()).toEqual(names('m', 6));
  },
);

test('a backlog goes on at once when its limit function begins to return none', async () => {
  let isLimited = true;
  const mail = job('mail', () => (isLimited ? api : undefined));
  const { jobs, pass } = createApp([mail], ALL);
  await jobs.enqueue(names('m', 10).map((name) => mail.job(name)));
  await pass('0 s');
  isLimited = false;
  await pass('1 min', 2);
  expect(ran).toHaveLength(10);
});
