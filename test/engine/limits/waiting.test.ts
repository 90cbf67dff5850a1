/** Covers `migrations/routines/limits/explain.sql`, and the ways in which work comes under a limit. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { generateText, streamText } from 'ai';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineChat, durable } from '../../../functions/package/ai.ts';
import type { StoredChat } from '../../../functions/package/ai.ts';
import { createClient } from '../../../functions/package/client.ts';
import { signJwt } from '../../../shared/lib/jwt.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import {
  defineEvent,
  defineJob,
  defineLimit,
  RetryAfter,
  unchecked,
} from '../../../functions/package/index.ts';
import type { LimitUses } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { describeProblem } from '../../../shared/health/problems.ts';
import type { Problems } from '../../../shared/health/problems.ts';
import { job as jobSchema } from '../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../support/clock.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import type { Reply } from '../output/support/anthropic.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';

const { db, select, createApp, countClaims } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 h' } });
const plan = defineLimit({ name: 'plan', concurrency: 1 });
const limit = api.for('shop:7');
const run = () => 1;
const plain = defineJob({ type: 'plain', limit, run });
const flow = defineJob({ type: 'flow', run: (_, ctx) => ctx.step('call', run, { limit }) });
const readHealth = async () => (await select<Problems>('select leasehold.problems()'))[0];
const readProblems = async () => {
  const health = await readHealth();
  return health?.problems.map((problem) => describeProblem(problem, Date.parse(health.at)));
};

test.for([
  [null, plain],
  ['call', flow],
] as const)('a job names its limit, and no time in a year (step: %s)', async ([step, job]) => {
  const { jobs, pass } = createApp([plain, flow], [api]);
  await jobs.enqueue(plain);
  await pass('0 s');
  const { id } = await jobs.enqueue(job);
  const { nextRunAt } = await jobs.runDue();
  const awaited = { state: 'waiting', limit: { name: 'api', key: 'shop:7', step } };
  expect(await jobs.get(id)).toMatchObject(awaited);
  expect((await jobs.list({ state: 'waiting' })).jobs).toMatchObject([awaited]);
  const read = async () => jobSchema.parse((await select('select leasehold.get_job($1)', id))[0]);
  const shown = await read();
  expect(shown).toMatchObject({ waiting_for: 'limit', steps: step ? [awaited] : [] });
  const [queue] = await select(`select leasehold.overview($1) #> '{queues,0}'`, `["${job.type}"]`);
  expect(queue).toMatchObject({ delayed_by: { limit: { count: 1 } } });
  await jobs.cancel(id);
  const cancelled = await read();
  expect(cancelled.limit).toBeUndefined();
  expect(nextRunAt).toBeDefined();
  const times = JSON.stringify([shown, queue, nextRunAt, cancelled]).match(
    /\d{4}-\d\d-\d\dT[^"]+/g,
  );
  expect(times?.filter((at) => Date.parse(at) > Date.now() + 30 * 86_400_000)).toEqual([]);
});

test('sign-in codes expire while their only step waits for a rate', async () => {
  const sms = defineLimit({ name: 'sms', rate: { units: 1, per: '5 s' } });
  const send = vi.fn<() => void>();
  const code = defineJob({
    type: 'code',
    expiresIn: '8 s',
    run: (_, ctx) => ctx.step('send', send, { limit: sms }),
  });
  const { jobs, pass } = createApp([code], [sms]);
  await jobs.enqueue(Array.from({ length: 10 }, () => code.job()));
  await pass('0 s');
  await pass('5 s', 3);
  expect(send).toHaveBeenCalledTimes(2);
  expect(await select('select reason from leasehold.finished_jobs order by 1')).toEqual([
    ...Array.from({ length: 8 }, () => 'expired'),
    null,
    null,
  ]);
  expect((await jobs.runDue()).nextRunAt).toBeUndefined();
});

test('a slow list is no problem, until it misses its turn', async () => {
  const { jobs, pass } = createApp([plain], [api]);
  await jobs.enqueue([plain.job(), plain.job(), plain.job()]);
  await pass('0 s');
  await pass('59 min');
  expect(await readProblems()).toEqual([]);
  await advanceClock(db.pool, '390 s');
  expect(await readProblems()).toEqual([
    'plain is 65 min behind: 2 jobs are waiting for the limit "api" of "shop:7"',
  ]);
  await pass('0 s');
  expect(await readProblems()).toEqual([]);
  await pass('61 min');
  expect(await readHealth()).toMatchObject({ problems: [], check_at: null });
});

test('only a long pause is a problem', async () => {
  const busy = defineJob({
    type: 'busy',
    limit: plan,
    run: () => Promise.reject(new RetryAfter('50 min', 'Busy.')),
  });
  const { jobs, pass } = createApp([busy], [plan]);
  const first = await jobs.enqueue(busy);
  await pass('0 s');
  await jobs.cancel(first);
  await jobs.enqueue(busy);
  await pass('14 min');
  expect(await readProblems()).toEqual([]);
  await pass('6 min');
  expect((await readHealth())?.problems).toMatchObject([{ cause: 'limit', limit: 'plan' }]);
});

test('jobs of a schedule, an event and a spawn join the list without a claim', async () => {
  const paid = defineEvent({ type: 'paid', schema: unchecked<number>() });
  const heard = defineJob({ type: 'heard', schema: unchecked<number>(), on: [paid], limit, run });
  const timed = defineJob({ type: 'timed', cron: '* * * * *', limit, run });
  const parent = defineJob({
    type: 'parent',
    run: async (_, ctx) => {
      await ctx.call('child', plain);
    },
  });
  const { jobs, pass } = createApp([plain, heard, timed, parent], [api]);

  await jobs.enqueue([plain.job(), parent.job()]);
  await pass('0 s');
  await jobs.publish(paid, 1);
  await pass('61 s');
  expect(await select('select distinct type from leasehold.tickets order by 1')).toEqual([
    'heard',
    'plain',
    'timed',
  ]);
  expect(await countClaims()).toBe(2);
});

test('a pull queue rejects a type with a limit', () => {
  const jobs = [defineJob({ type: 'remote', limit })];
  const queues = { remote: { delivery: 'pull' } } as const;
  expect(() => leasehold({ jobs, queues, limits: [api], database: db.pool })).toThrow(
    /"remote".*rateLimit/,
  );
});

test.for([false, true])(
  'a model pays its tokens, and a 429 pauses its key (stream: %s)',
  { tags: 'slow' },
  async (streams) => {
    const replies: Reply[] = [{ text: 'Hi.' }, { status: 429, headers: { 'retry-after': '50' } }];
    const server = await startModelServer(() => replies.shift() ?? { text: 'Later.' });
    onTestFinished(() => server.close());
    const llm = defineLimit({ name: 'llm', rate: { units: 900, per: '1 day', burst: 900 } });
    const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
    const agent = defineJob({
      type: 'agent',
      run: async (_, ctx) => {
        const call = {
          model: durable(ctx).model(model, { limit: llm.for('', { cost: 100 }) }),
          prompt: 'Hi.',
        };
        return streams ? await streamText(call).text : (await generateText(call)).text;
      },
    });
    const { jobs, pass } = createApp([agent], [llm]);
    const ask = async () => {
      const job = await jobs.enqueue(agent);
      await pass('0 s');
      return job;
    };
    await ask();
    expect(await select('select round(debt) from leasehold.limit_keys')).toEqual([15]);
    await ask();
    const held = await ask();
    expect(await jobs.get(held)).toMatchObject({ limit: { name: 'llm', step: 'model 1' } });
    expect(server.requests).toHaveLength(2);
    await pass('51 s');
    expect(await jobs.get(held)).toMatchObject({ result: 'Later.' });
  },
);

test('the answer of a chat waits for the limit of its model', { tags: 'slow' }, async () => {
  const server = await startModelServer(() => ({ text: 'Later.' }));
  onTestFinished(() => server.close());
  const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
  let saved: StoredChat | undefined;
  const chat = defineChat({
    type: 'chat',
    access: () => true,
    load: () => saved,
    save: (stored) => {
      if (stored.version > (saved?.version ?? 0)) saved = stored;
    },
    answer: ({ messages, ai }) => streamText({ model: ai.model(model, { limit }), messages }),
  });
  const { jobs, pass } = createApp([plain, chat.job], [api]);
  await jobs.enqueue(plain);
  await pass('0 s');
  const turn = await jobs.enqueue(chat.job, {
    chatId: 'c',
    version: 0,
    input: { id: 'm', role: 'user', parts: [{ type: 'text', text: 'Hi.' }] },
  });
  await pass('0 s');
  expect(await jobs.get(turn)).toMatchObject({ limit: { name: 'api', step: 'model 1' } });
  await pass('61 min');
  expect(JSON.stringify(saved?.messages.at(-1))).toContain('Later.');
  expect(server.requests).toHaveLength(1);
});

test('a job that is added over HTTP joins the list', async () => {
  const secret = 'a-secret-of-at-least-32-characters-for-tests';
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', secret);
  onTestFinished(() => void vi.unstubAllEnvs());
  const { jobs, pass } = createApp([plain], [api]);
  await jobs.enqueue(plain);
  await pass('0 s');
  const claims = {
    sub: 'ada',
    scope: SCOPES.join(' '),
    queues: 'all',
    exp: Date.now() / 1000 + 3600,
  } as const;
  const client = createClient({
    url: 'https://app.test/leasehold',
    token: await signJwt(claims, secret),
    fetch: (request) => jobs.fetch(request),
  });
  expect(await client.get(await client.enqueue('plain'))).toMatchObject({ limit: { name: 'api' } });
  expect(await countClaims()).toBe(1);
});

test('the test kit runs limits, and rejects what production would', async () => {
  const using = (ofStep: LimitUses) =>
    defineJob({
      type: 'kit',
      limit: [plan, api],
      run: (_, ctx) => ctx.step('call', run, { limit: ofStep }),
    });
  expect(await runOnce(using(api))).toMatchObject({ result: 1 });
  await rehearse(using(limit));
  await expect(runOnce(using(plan.for('other')))).rejects.toThrow('the limit "plan". List both');
  await expect(runOnce(using(api.for('', { cost: 2 })))).rejects.toThrow(
    'at most 1, so a cost of 2',
  );
  await expect(runOnce(using(api.for(undefined as never)))).rejects.toThrow('needs .for(key)');
});
