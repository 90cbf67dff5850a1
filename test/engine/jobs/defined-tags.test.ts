/** The `tags` of a definition reach every job that it describes, however the job is added. */
import { neon } from '@neondatabase/serverless';
import { describe, expect, expectTypeOf, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const schema = z.object({ tenant: z.string().toLowerCase() });
const ACME = { tenant: 'ACME' };
const run = () => undefined;
const paid = defineEvent({ type: 'paid', schema });
const signed = defineEvent({
  type: 'signed',
  schema,
  key: () => 'k',
  outbox: { aggregateType: 'deal', aggregateId: () => '1' },
  tags: (data) => {
    expectTypeOf(data).toEqualTypeOf<{ tenant: string }>();
    return [`signer:${data.tenant}`];
  },
});
const mail = defineJob({
  type: 'mail',
  schema,
  on: [paid, signed],
  tags: (payload) => {
    expectTypeOf(payload).toEqualTypeOf<{ tenant: string }>();
    return [`tenant:${payload.tenant}`];
  },
  run,
});
const plain = defineJob({ type: 'plain', run });
const report = defineJob({ type: 'report', tags: ['reports'], run });
const flow = defineJob({
  type: 'flow',
  tags: ['flows'],
  run: async (_job, ctx) => {
    await ctx.enqueue('named', [mail.job(ACME), plain.job()]);
    await ctx.spawn('children', [mail.job(ACME), plain.job()]);
    await ctx.call('called', mail, ACME);
    await ctx.step('undone', () => 1, { undo: mail.job(ACME) });
    throw new PermanentError('No.');
  },
  onDead: run,
});

const app = await useApp({ jobs: [mail, report] });
const { pool, select } = app.database;
const deploy = (jobs: Job[] = [mail, plain, report, flow], name = 'shop') =>
  leasehold({ ...NO_GRACE, name, jobs, database: pool, logger: new RecordingLog() });

/** Each job's tags, without that of its event. */
const tagsOf = (type: string) =>
  select(
    `select array(select t from unnest(tags) t where t not like 'event:%' order by 1)
     from leasehold.jobs where type = '${type}' order by id`,
  );
const erase = (tag: string) => deploy().deleteMany({ where: { tag } });
const DAILY = { cron: '0 6 * * *', payload: ACME };

async function passDay(jobs = deploy()): Promise<void> {
  await advanceAllClocks(pool, '1 day');
  await jobs.runDue();
}

describe("the tags of a call are added to the definition's", () => {
  const tags = ['call', 'tenant:acme'];
  const body = { type: 'mail', payload: ACME, tags };
  const overNeon = () => neon(app.http.connectionString);

  test.each<[string, (jobs: ReturnType<typeof deploy>) => Promise<unknown>]>([
    ['enqueue', (jobs) => jobs.enqueue(mail, ACME, { tags: ['call'] })],
    ['a list', (jobs) => jobs.enqueue([mail.job(ACME, { tags })])],
    ['a list of queries', (jobs) => jobs.transaction(overNeon(), [mail.job(ACME, { tags })])],
    ['publish', (jobs) => jobs.publish(paid, ACME, { tags: ['call'] })],
    ['HTTP', () => app.call('POST', '/v1/jobs', { body: { ...body, tags: ['call'] } })],
    ['a batch over HTTP', () => app.call('POST', '/v1/jobs/batch', { body: { jobs: [body] } })],
    [
      'a schedule',
      async (jobs) => {
        await jobs.schedules.upsert('daily', mail, { ...DAILY, tags: ['call'] });
        await passDay(jobs);
      },
    ],
  ])('by %s', async (_way, add) => {
    await add(deploy());
    expect(await tagsOf('mail')).toEqual([['call', 'tenant:acme']]);
  });
});

test('children, added jobs and undos get their own tags, and inherit none', async () => {
  const jobs = deploy();
  await jobs.enqueue(flow);
  await jobs.runDue();
  expect(await tagsOf('mail')).toEqual(Array.from({ length: 4 }, () => ['tenant:acme']));
  expect(await tagsOf('plain')).toEqual([[], []]);
  expect(await tagsOf('flow.onDead')).toEqual([[]]);
});

test('the test kit shows the same tags', async () => {
  const adder = defineJob({
    type: 'adder',
    tags: ['adders'],
    run: async (_job, ctx) => {
      await ctx.enqueue(mail, ACME, { tags: ['call'] });
    },
  });
  expect((await runOnce(adder)).enqueued).toMatchObject([
    { options: { tags: ['tenant:acme', 'call'] } },
  ]);
});

test('a list of tags also applies to a schema version that this code lacks', async () => {
  const body = { type: 'report', payload: null, schema_version: 2 };
  await app.call('POST', '/v1/jobs', { body });
  expect(await tagsOf('report')).toEqual([['reports']]);
});

describe('an event', () => {
  test.each([
    ['listed', [mail]],
    ['unlisted', []],
  ])('gives its tags to the job of a listener that is %s', async (_, listed) => {
    const worker = deploy();
    await worker.runDue();
    await deploy(listed, listed[0] ? 'shop' : 'web').publish(signed, ACME, { tags: ['call'] });
    await worker.runDue();
    expect(await tagsOf('mail')).toEqual([['call', 'signer:acme', 'tenant:acme']]);
  });

  test('is erased by the tags of its definition', async () => {
    const { id } = await deploy([]).publish(signed, ACME);
    expect(await select('select tags from leasehold.keyed_events')).toEqual([['signer:acme']]);
    expect((await erase('signer:acme')).results).toEqual([]);
    expect(await select('select id from leasehold.keyed_events')).toEqual([]);
    expect(await select('select id from leasehold.outbox_events where payload is null')).toEqual([
      id,
    ]);
  });

  test("leaves no delivery behind if its listener's tag is erased", async () => {
    const worker = deploy();
    await worker.runDue();
    await deploy([], 'web').publish(paid, ACME);
    await worker.runDue();
    expect(await tagsOf('leasehold.delivery')).toEqual([[]]);
    expect(await erase('tenant:acme')).toEqual({ count: 1, results: [] });
    expect(await select('select type from leasehold.jobs')).toEqual([]);
  });
});

describe('a schedule', () => {
  test('follows its payload and the deployed code', async () => {
    await deploy().schedules.upsert('daily', mail, DAILY);
    const body = { payload: { tenant: 'bolt' } };
    expect((await app.call('PATCH', '/v1/schedules/daily', { body })).status).toBe(200);
    const tags = ({ tenant }: typeof ACME) => [`org:${tenant}`];
    await passDay(deploy([defineJob({ type: 'mail', schema, tags, run })]));
    expect(await tagsOf('mail')).toEqual([['org:bolt']]);
  });

  test('in a cron line gets them too', async () => {
    const jobs = deploy([defineJob({ type: 'tidy', cron: DAILY.cron, tags: ['nightly'], run })]);
    await jobs.runDue();
    await passDay(jobs);
    expect(await tagsOf('tidy')).toEqual([['nightly']]);
  });

  test('keeps the saved tags if a deployment without the definition fires it', async () => {
    const body = { ...DAILY, type: 'mail', time_zone: 'UTC' };
    await app.call('PUT', '/v1/schedules/daily', { body });
    await passDay(deploy([plain], 'other'));
    expect(await tagsOf('mail')).toEqual([['tenant:acme']]);
  });

  test("has its history erased by the definition's tag", async () => {
    const { schedules } = deploy();
    await schedules.upsert('daily:acme', mail, DAILY);
    await schedules.delete('daily:acme');
    const history = `select type from leasehold.queue_events where details::text like '%acme%'`;
    expect(await select(history)).toHaveLength(2);
    await erase('tenant:acme');
    expect(await select(history)).toEqual([]);
  });
});

describe('invalid tags', () => {
  const twenty = Array.from({ length: 20 }, (_, n) => `t${n}`);

  test.each<[string, () => unknown]>([
    ['a string', () => 'tenant:1'],
    ['an undefined tag', () => [undefined]],
    ['an empty tag', () => ['']],
    ['a long tag', () => ['x'.repeat(101)]],
    ['U+0000', () => ['a\0']],
    ['a promise', async () => ['a']],
    ['an error', () => JSON.parse('{') as unknown],
  ])('add nothing, and name their definition: %s', async (_, tags) => {
    const definition = { type: 'bad', tags: tags as never };
    const message = 'The tags of "bad" must be a list of up to 20 strings';
    await expect(deploy().enqueue(defineJob(definition))).rejects.toThrow(message);
    await expect(deploy().publish(defineEvent(definition))).rejects.toThrow(message);
    expect(await select('select id from leasehold.jobs')).toEqual([]);
  });

  test('in a list stop the app at its start', async () => {
    const bad = defineJob({ type: 'bad', tags: 'billing' as never, run });
    await expect(deploy([bad]).runDue()).rejects.toThrow('has tags that are not a list');
  });

  test("are more than 20 together with the call's", async () => {
    await expect(deploy().enqueue(mail, ACME, { tags: twenty })).rejects.toThrow('at most 20');
    const body = { ...DAILY, type: 'mail', time_zone: 'UTC', tags: twenty };
    expect((await app.call('PUT', '/v1/schedules/daily', { body })).status).toBe(400);
  });
});
