/** The definition of a job decides the version of its payload and checks it, on every way in that knows the definition. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { advanceAllClocksTo, NO_GRACE } from '../../support/clock.ts';
import { callTool } from './support/call-tool.ts';

const schema = z.object({
  cents: z.number().transform((euros) => euros * 100),
  key: z.string().default(() => crypto.randomUUID()),
});
const seen: unknown[] = [];
const charge = defineJob({
  type: 'charge',
  schemaVersions: [2, 3],
  schema,
  run: ({ payload, attempt }) => {
    seen.push(payload);
    if (attempt === 1) throw new Error('Try again.');
  },
});
const stored = defineJob({ type: 'stored', schemaVersions: [2, 3], schema });
const parent = defineJob({
  type: 'parent',
  run: async (_job, { spawn }) => await spawn('child', [stored.job({ cents: 1 })]),
});
const nightly = defineJob({
  type: 'nightly',
  schemaVersions: [2],
  cron: '0 3 1 1 *',
  run: () => 1,
});
const shared = defineJob({ type: 'shared', schema: z.string(), fairShare: (tenant) => tenant });
const ALL = [charge, stored, parent, nightly, shared];

const cli = await withCli(await useApp({ jobs: ALL }));
const { app } = cli;
const { pool } = app.database;
const queues = { charge: { backoff: { initial: '0 ms', max: '1 ms' } } } as const;
let jobs: ReturnType<typeof leasehold>;
beforeEach(() => {
  jobs = leasehold({ jobs: ALL, queues, database: pool, logger: app.log, ...NO_GRACE });
});

async function row(id: unknown): Promise<{ payload: unknown; schema_version: number }> {
  const { rows } = await pool.query('select * from leasehold.jobs where id = $1', [id]);
  return rows[0] as Awaited<ReturnType<typeof row>>;
}

async function resultOf(id: string): Promise<unknown> {
  await jobs.runDue();
  expect((await jobs.get(id))?.state).toBe('succeeded');
  return (await jobs.get(id))?.result;
}

const post = async (path: string, body: unknown) => await app.call('POST', path, { body });
const TIMES = { cron: '0 3 1 1 *', time_zone: 'UTC' };

const addByTool = async (job: object) => (await callTool(app, 'enqueue', job)).structuredContent;

/** Lets time pass until the schedule has added its next job. */
async function fire(name: string): Promise<unknown> {
  await advanceAllClocksTo(pool, 'select next_slot_at from leasehold.schedules where name = $1', [
    name,
  ]);
  await fireSchedules(app.deps());
  return (await app.call('GET', `/v1/schedules/${name}`)).body['last_job_id'];
}

describe('a new job has the newest version of its definition, and the defaults of its schema', () => {
  const payload = { cents: 1 };
  const job = { type: 'stored', payload };
  test.each<[string, () => Promise<unknown>]>([
    ['enqueue', async () => (await jobs.enqueue(stored, payload)).id],
    ['enqueue of a list', async () => (await jobs.enqueue([stored.job(payload)]))[0]?.id],
    [
      'a transaction',
      async () => (await jobs.transaction(pool, (tx) => jobs.enqueue(stored, payload, { tx }))).id,
    ],
    ['spawn', async () => ((await resultOf((await jobs.enqueue(parent)).id)) as string[])[0]],
    ['HTTP', async () => (await post('/v1/jobs', job)).body['id']],
    [
      'a batch over HTTP',
      async () => (await cli.client.api.enqueueJobs({ jobs: [job] })).jobs[0]?.id,
    ],
    ['MCP', async () => (await addByTool(job))['id']],
    [
      'the command line',
      async () => (await cli.json<{ id: string }>(['enqueue', 'stored', '{"cents":1}'])).id,
    ],
    [
      'a schedule',
      async () => {
        const { body } = await app.call('PUT', '/v1/schedules/new', { body: { ...TIMES, ...job } });
        // Otherwise, all its jobs would share one key.
        expect(body['payload']).toEqual(payload);
        return await fire('new');
      },
    ],
  ])('%s', async (_way, add) => {
    expect(await row(await add())).toMatchObject({
      schema_version: 3,
      payload: { cents: 1, key: expect.stringMatching(/^[\da-f-]{36}$/) as string },
    });
  });

  test('cron', { tags: 'slow' }, async () => {
    await jobs.runDue();
    expect(await resultOf(String(await fire('nightly')))).toBe(1);
  });

  test('runOnce', async () => {
    const job2 = defineJob({ type: 'v', schemaVersions: [2], run: (one) => one.schemaVersion });
    expect(await runOnce(job2)).toMatchObject({ result: 2 });
  });
});

describe('a payload that does not fit the schema is rejected', () => {
  const wrong = { type: 'stored', payload: { cents: 'one' } };
  const problem = (path: string) => ({ code: 'invalid_request', problems: [{ path }] });

  test('over HTTP and MCP, with the path of the field', async () => {
    expect((await post('/v1/jobs', wrong)).body).toMatchObject(problem('payload.cents'));
    const batch = await post('/v1/jobs/batch', { jobs: [{ type: 'other', payload: 1 }, wrong] });
    expect(batch.body).toMatchObject(problem('jobs[1].payload.cents'));
    expect(await addByTool(wrong)).toMatchObject(problem('payload.cents'));
  });

  test('in a new schedule, and in an edit of its payload or its type', async () => {
    const save = async (method: string, body: object) =>
      (await app.call(method, '/v1/schedules/edited', { body })).body;
    expect(await save('PUT', { ...TIMES, ...wrong })).toMatchObject(problem('payload.cents'));
    await save('PUT', { ...TIMES, ...wrong, type: 'other' });
    expect(await save('PATCH', { type: 'stored' })).toMatchObject(problem('payload.cents'));
    expect(await save('PATCH', { type: 'stored', payload: { cents: 1 } })).toMatchObject({
      schema_version: 3,
    });
    expect(await save('PATCH', { payload: null })).toMatchObject(problem('payload'));
  });

  test('on the command line', async () => {
    const { code, err } = await cli.run(['enqueue', 'stored', '{"cents":"one"}']);
    expect(code).not.toBe(0);
    expect(err).toContain('payload.cents');
  });

  test('unless it is for newer code; a version that the definition has dropped is rejected', async () => {
    const newer = await post('/v1/jobs', { ...wrong, schema_version: 4 });
    expect(await row(newer.body['id'])).toMatchObject({ ...wrong, schema_version: 4 });
    const older = await post('/v1/jobs', { ...wrong, payload: { cents: 1 }, schema_version: 1 });
    expect(older.body).toMatchObject(problem('schema_version'));
  });
});

test('a job from HTTP takes its turn with the tenant that fairShare names', async () => {
  const { body } = await post('/v1/jobs', { type: 'shared', payload: 'acme' });
  expect(await row(body['id'])).toMatchObject({ ordering_key: 'acme' });
});

describe('defaults and transforms', () => {
  const random = () => crypto.randomUUID();
  const storedBy = async (own: z.ZodType, payload: unknown): Promise<unknown> => {
    const job = defineJob({ type: 'any', schema: own });
    const [added] = await jobs.enqueue([job.job(payload)]);
    return (await row(added?.id)).payload;
  };
  const text = expect.any(String) as string;

  test('each attempt gets the same payload, transformed once', async () => {
    await resultOf((await jobs.enqueue(charge, { cents: 5 })).id);
    expect(seen).toEqual([{ cents: 500, key: text }, seen[0]]);
  });

  test('a repeat with the same id is the same job, but not with another payload', async () => {
    const id = uuidv7();
    await jobs.enqueue(stored, { cents: 1 }, { id });
    const first = await row(id);
    expect(await jobs.enqueue(stored, { cents: 1 }, { id })).toMatchObject({ outcome: 'exists' });
    const again = await post('/v1/jobs', { id, type: 'stored', payload: { cents: 1 } });
    expect(again.body).toMatchObject({ outcome: 'exists' });
    expect(await row(id)).toEqual(first);
    await expect(jobs.enqueue(stored, { cents: 2 }, { id })).rejects.toMatchObject({
      code: 'job_id_conflict',
    });
  });

  test.each<[string, z.ZodType, unknown, unknown]>([
    [
      'in lists',
      z.array(z.object({ key: z.string().default(random) })),
      [{}, { key: 'a' }],
      [{ key: text }, { key: 'a' }],
    ],
    ['of the time', z.object({ at: z.coerce.date().default(() => new Date()) }), {}, { at: text }],
    [
      'beside one that is no valid input',
      z.object({
        key: z.string().default(random),
        size: z.string().transform(BigInt).default(0n),
        list: z
          .string()
          .transform((all) => all.split(','))
          .default([]),
      }),
      {},
      { key: text, size: '0' },
    ],
    [
      'without what a transform adds',
      z
        .strictObject({ key: z.string().default(random) })
        .transform((one) => ({ ...one, secret: 's' })),
      {},
      { key: text },
    ],
  ])('defaults are stored %s', async (_case, own, payload, expected) => {
    expect(await storedBy(own, payload)).toEqual(expected);
  });

  describe('a default that reads the clock, when all runs of the schema see the same time', () => {
    const now = Date.now();

    test('is stored beside defaults that are no valid input', async () => {
      const own = z.object({
        at: z.coerce.date().default(() => new Date(now)),
        list: z
          .string()
          .transform((all) => all.split(','))
          .default([]),
        cents: z
          .number()
          .default(5)
          .transform((euros) => euros * 100),
        since: z
          .number()
          .transform((ms) => new Date(ms))
          .default(new Date(0)),
      });
      expect(await storedBy(own, {})).toEqual({ at: new Date(now).toISOString() });
    });

    test('is rejected if it cannot be stored, with the field and the remedy', async () => {
      const own = z.object({
        at: z
          .number()
          .transform((ms) => new Date(ms))
          .default(() => new Date()),
      });
      vi.setSystemTime(now);
      onTestFinished(() => void vi.useRealTimers());
      await expect(storedBy(own, {})).rejects.toThrow(/payload\.at: .*z\.date/);
    });
  });

  test('a transform with a new value each time is rejected, with the remedy', async () => {
    await expect(storedBy(z.string().transform(random), '')).rejects.toThrow(
      /would differ in each attempt.*in a default or a step/,
    );
  });
});

test('each missed slot of a schedule gets its own defaults', async () => {
  const body = {
    ...TIMES,
    cron: '* * * * *',
    missed: 'all',
    type: 'stored',
    payload: { cents: 1 },
  };
  await app.call('PUT', '/v1/schedules/often', { body });
  await advanceAllClocksTo(
    pool,
    `select next_slot_at + interval '2 min' from leasehold.schedules`,
    [],
  );
  await fireSchedules(app.deps());
  expect(
    await app.database.select(`select count(distinct payload ->> 'key')::int from leasehold.jobs`),
  ).toEqual([3]);
});
