/** `checkDeploy` says what a deploy would do to the unfinished jobs, and does nothing itself. */
import { beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import type { Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { checkDeploy } from '../../../functions/package/testing.ts';
import { advanceClock } from '../../support/clock.ts';
import { SEED } from '../../support/conditions.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { rowVersions } from '../migrations/support/schema-facts.ts';

const db = await useDatabase({ clock: 'running' });

let did: string[];
beforeEach(() => void (did = []));
const boot = (list: readonly Job[]) =>
  leasehold({ jobs: list, database: db.pool, logger: new RecordingLog(), suspendGrace: '0 s' });
const step = (ctx: JobContext, name: string, options?: object) =>
  ctx.step(name, () => did.push(name), options);
const flow = (run: (ctx: JobContext) => unknown, more?: object) =>
  defineJob({ type: 'flow', schema: unchecked(), run: (_job, ctx) => run(ctx), ...more });

/** Starts one job in the old code, and checks the new code. It must do and write nothing. */
async function check(before: Job[], after: Job[], payload: unknown = {}) {
  const old = boot(before);
  const { id } = await old.enqueue(before[0]!, payload);
  await old.runDue();
  const [rows, done] = [await rowVersions(db.pool), [...did]];
  const problems = await checkDeploy(boot(after));
  expect([await rowVersions(db.pool), did]).toEqual([rows, done]);
  return { id, problems };
}

const order = (name: string, options?: object) =>
  flow(async (ctx) => {
    await step(ctx, name, options);
    await ctx.sleep('rest', '3 days');
    did.push('after the sleep');
  });

test('an unmarked rename is found, with its remedy, and its mark cures it', async () => {
  const { id, problems } = await check([order('charge')], [order('pay')]);
  expect(problems).toEqual([
    {
      id,
      type: 'flow',
      code: 'step_not_reached',
      message: expect.stringMatching(/"pay".*"charge"/),
      remedy: expect.stringContaining('renamedFrom'),
      count: 1,
    },
  ]);
  expect(await checkDeploy(boot([order('pay', { renamedFrom: 'charge' })]))).toEqual([]);
});

const limited = { schema: z.object({ n: z.string() }) };
const other = defineJob({ type: 'other', run: () => 1 });
test.each<[string, Job[]]>([
  ['invalid_payload', [flow(() => did.push('ran'), limited)]],
  ['unsupported_schema_version', [flow(() => 1, { schemaVersions: [2] })]],
  ['unknown_type', [other]],
  ['escalated', [order('charge', { schema: z.string() })]],
  ['step_changed', [flow((ctx) => ctx.sleep('charge', '1 s'))]],
  ['replay_failed', [flow(async (ctx) => (await step(ctx, 'charge')).toUpperCase())]],
])('it finds %s', async (code, after) => {
  const { problems } = await check([order('charge')], after);
  expect(problems).toMatchObject([{ code, remedy: expect.any(String) }]);
});

test('a since that names no reached call is found', async () => {
  const opened = defineEvent({ type: 'opened', schema: z.string(), key: (id) => id });
  const campaign = (name: string, since: string) =>
    flow(async (ctx) => {
      await step(ctx, name, { renamedFrom: 'mail' });
      await ctx.waitFor(opened, { key: 'ada', since });
    });
  const { problems } = await check([campaign('mail', 'mail')], [campaign('tips', 'tps')]);
  expect(problems).toMatchObject([
    { code: 'escalated', message: expect.stringContaining('has not reached "tps"') },
  ]);
  for (const since of ['tips', 'mail'])
    expect(await checkDeploy(boot([campaign('tips', since)]))).toEqual([]);
});

test("an undo's type is needed while a job holds that undo", async () => {
  const refund = defineJob({ type: 'refund', run: () => 1, find: () => true });
  const saga = order('charge', { undo: refund.job() });
  const { id, problems } = await check([saga, refund], [order('charge')]);
  const missing = { code: 'unknown_type', message: expect.stringContaining('"refund"') };
  expect(problems).toMatchObject([{ id, ...missing }]);
  expect(await checkDeploy(boot([order('charge'), refund]))).toEqual([]);
});

test('a type that another deployment runs is left alone', async () => {
  const { problems } = await check([order('charge')], [other, defineJob({ type: 'flow' })]);
  expect(problems).toEqual([]);
});

test('a job without stored calls has only its payload parsed', async () => {
  const plain = flow(() => did.push('ran'));
  await boot([plain]).enqueue([plain.job({ n: 'a' }), plain.job({ n: 1 }), plain.job({ n: 2 })]);
  const problems = await checkDeploy(boot([flow(() => did.push('ran'), limited)]));
  expect([problems, did]).toMatchObject([[{ code: 'invalid_payload', count: 2 }], []]);
});

test('the code after the last stored result does not run, but its schema does', async () => {
  const script = (options?: object) =>
    flow(async (ctx) => {
      await Promise.all([step(ctx, 'a'), step(ctx, 'b', options)]);
      did.push('mail');
      throw new Error('Down.');
    });
  expect((await check([script()], [script()])).problems).toEqual([]);
  const problems = await checkDeploy(boot([script({ schema: z.string() })]));
  expect(problems).toMatchObject([{ code: 'escalated' }]);
});

test('neither finish, a transaction nor the app itself writes anything', async () => {
  const write = async () => void did.push('write');
  const finishing = flow((ctx) => ctx.finish(db.pool, write));
  const { id, problems } = await check([order('charge')], [finishing]);
  expect(problems).toEqual([]);
  const inserting = flow((ctx) => ctx.transaction('x', db.pool, write, { inserted: true }));
  expect(await checkDeploy(boot([inserting]))).toEqual([]);
  const adding = flow(() => app.cancel(id));
  const app = boot([adding, other]);
  const rows = await rowVersions(db.pool);
  expect(await checkDeploy(app)).toMatchObject([{ code: 'replay_failed' }]);
  expect([await rowVersions(db.pool), did]).toEqual([rows, ['charge']]);
  expect(await app.enqueue(other)).toMatchObject({ outcome: 'created' });
});

test('a rare branch is found among many jobs, also on a later page', async () => {
  const script = (name: string) =>
    defineJob({
      type: 'flow',
      schema: z.number(),
      run: async ({ payload }, ctx) => {
        await ctx.step(payload === 17 ? name : `mail ${payload}`, () => 1);
        await ctx.sleep('rest', '3 days');
      },
    });
  const old = boot([script('refund'), other]);
  await old.enqueue(Array.from({ length: 2100 }, () => other.job(undefined, { delay: '1 day' })));
  const added = await old.enqueue(Array.from({ length: 40 }, (_, at) => script('refund').job(at)));
  await old.runDue();
  expect(await checkDeploy(boot([script('repay'), other]))).toMatchObject([{ id: added[17]?.id }]);
});

test("a finished child's result that a waiting join would refuse is found", async () => {
  const part = defineJob({ type: 'part', run: () => ({ a: 1 }) });
  const parent = flow(async (ctx) => {
    await ctx.spawn('parts', [part.job(), part.job(undefined, { delay: '1 day' })]);
    await ctx.join('parts');
  });
  const stricter = part.returns(z.object({ b: z.number() }));
  expect((await check([parent, part], [parent, stricter])).problems).toMatchObject([
    { type: 'flow', code: 'escalated' },
  ]);
});

/** A call of a random program. A list runs in parallel. */
type Call = { kind: string; name: string; marks?: object } | Call[];

function drawProgram(random: () => number): readonly [before: Call[], after: Call[]] {
  const pick = <Item>(items: readonly Item[]): Item => items[Math.floor(random() * items.length)]!;
  let count = 0;
  const draw = (kinds: string[]) => ({ kind: pick(kinds), name: `call ${(count += 1)}` });
  const QUICK = ['step', 'step', 'step', 'enqueue', 'nap', 'glance', 'loop', 'race'];
  const OPEN = ['sleep', 'signal', 'question', 'failing'];
  const drawPart = (): Call => (random() < 0.2 ? [draw(QUICK), draw(QUICK)] : draw(QUICK));
  const before: Call[] = [...Array.from({ length: pick([0, 1, 2, 3]) }, drawPart), draw(OPEN)];
  before.push(draw(['step']));
  const after = structuredClone(before);
  const at = Math.floor(random() * after.length);
  const target = [after[at]].flat()[0] as Exclude<Call, Call[]>;
  const edit = pick(['none', 'rename', 'marked', 'insert', 'inserted', 'remove', 'swap', 'return']);
  if (edit === 'marked') target.marks = { renamedFrom: target.name };
  if (edit === 'rename' || edit === 'marked') target.name += ' renamed';
  const added = { ...draw([...QUICK, 'sleep']), marks: { inserted: edit === 'inserted' } };
  if (edit.startsWith('insert')) after.splice(at, 0, added);
  if (edit === 'remove') after.splice(at, 1);
  if (edit === 'swap') after.splice(at, 2, ...after.slice(at, at + 2).reverse());
  if (edit === 'return') after.length = at;
  return [before, after];
}

async function perform(ctx: JobContext, call: Call): Promise<unknown> {
  if (Array.isArray(call)) return await Promise.all(call.map((one) => perform(ctx, one)));
  const { kind, name, marks } = call;
  const work = () => did.push(name);
  const fail = ({ attempt }: { attempt: number }) =>
    attempt > 1 || Promise.reject(new Error('No.'));
  const calls: Record<string, () => unknown> = {
    step: () => ctx.step(name, work, marks),
    failing: () => ctx.step(name, fail, { backoff: { initial: '1 h', max: '1 h' }, ...marks }),
    enqueue: () => ctx.enqueue(name, other, undefined, marks),
    nap: () => ctx.sleep(name, '0 s', marks),
    sleep: () => ctx.sleep(name, '1 h', marks),
    glance: () => ctx.waitFor(name, { timeout: '0 s', ...marks }),
    signal: () => ctx.waitFor(name, { timeout: '1 h', ...marks }),
    question: () => ctx.askPerson(name, 'Ok?', { timeout: '1 h', ...marks }),
    loop: () => ctx.loop(name, 0, async (_, it) => it.end(await it.step('x', work)), marks),
    race: () =>
      ctx.race(name, { only: () => ctx.step(`in ${name.slice(0, 7).trim()}`, work) }, marks),
  };
  return await calls[kind]!();
}

test('it agrees with the deploy on random programs and edits', { timeout: 900_000 }, async () => {
  const random = seededRandom(SEED);
  const length = Number(process.env['TEST_SCENES'] ?? 60);
  const programs = Array.from({ length }, () => drawProgram(random));
  const define = (side: 0 | 1) =>
    programs.map((program, at) =>
      defineJob({
        type: `p${at}`,
        queue: 'programs',
        run: async (_job, ctx) => {
          for (const call of program[side]) await perform(ctx, call);
        },
      }),
    );
  const [before, after] = [boot([...define(0), other]), boot([...define(1), other])];
  await before.enqueue(define(0).map((job) => job.job()));
  await before.runDue({ concurrency: 20 });
  const [rows, done] = [await rowVersions(db.pool), did.length];
  const foretold = (await checkDeploy(after)).map(({ type }) => type);
  expect([await rowVersions(db.pool), did.length]).toEqual([rows, done]);

  for (let round = 0; round < 3; round += 1) {
    await advanceClock(db.pool, '2 hours');
    await after.runDue({ concurrency: 20 });
  }
  const { rows: stops } = await db.pool.query(
    `select distinct j.type from leasehold.attempts a join leasehold.jobs j on j.id = a.job_id
     where a.error_code <> 'handler_error'`,
  );
  const stopped = stops.map(({ type }) => type);
  const describe = (types: string[]) =>
    types.toSorted().map((type) => `${type} ${JSON.stringify(programs[Number(type.slice(1))])}`);
  expect(describe(foretold)).toEqual(describe(stopped));
  expect(stopped.length).toBeGreaterThan(length / 10);
});
