/** Whoever knows one method can guess the others: each takes every kind of reference, and answers an unknown one alike. */
import { afterAll, describe, expect, test, vi } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import type {
  ActionResult,
  Enqueued,
  JobRef,
  JobSelection,
} from '../../../functions/package/index.ts';
import { createFullClient } from '../../../shared/client/full-client.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { connectAgent } from '../../api/mcp/support/connect-agent.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { advanceClock } from '../../support/clock.ts';

type Stage = 'new' | 'dead' | 'asking';

const job = defineJob({
  type: 'task',
  queue: 'tasks',
  schema: unchecked<Stage>(),
  run: async ({ payload }, ctx) => {
    if (payload === 'dead') throw new PermanentError('Broken.');
    await ctx.askPerson('go', 'Go on?');
  },
});
const fixture = withJobs(await useApp({ jobs: [job] }));
const { jobs, app } = fixture;
const { pool } = app.database;
const cli = await withCli(app);
const agent = await connectAgent(`${cli.url}/mcp`, cli.token);
afterAll(async () => {
  await agent.close();
});

/** It also serves as the id of an unknown job. */
const key = '01980000-0000-7000-8000-000000000000';

async function add(stage: Stage, options: object = {}): Promise<Enqueued> {
  const added = await jobs.enqueue(job, stage, options);
  if (stage === 'new') return added;
  await advanceClock(pool, '2 s');
  await fixture.work('tasks');
  return added;
}

interface Kind {
  readonly options?: () => object;
  readonly inCode: (id: string) => JobRef;
  readonly overHttp?: (id: string) => string | Record<string, string>;
}

const KINDS = Object.entries<Kind>({
  'an id': { inCode: (id) => id, overHttp: (id) => id },
  'a job': {
    inCode: (id) => ({
      id,
      type: 'task',
      queue: 'tasks',
      dedupKey: 'another',
      createdAt: new Date(),
    }),
  },
  'a queue and a dedup key': {
    options: () => ({ dedupKey: key }),
    inCode: () => ({ queue: 'tasks', dedupKey: key }),
    overHttp: () => ({ queue: 'tasks', dedup_key: key }),
  },
  'a dedup key': {
    options: () => ({ dedupKey: key }),
    inCode: () => ({ job, dedupKey: key }),
    overHttp: () => ({ type: 'task', dedup_key: key }),
  },
  'a unique key': {
    options: () => ({ uniqueKey: key }),
    inCode: () => ({ job, uniqueKey: key }),
    overHttp: () => ({ type: 'task', unique_key: key }),
  },
  'a debounce key': {
    options: () => ({ debounce: { key, wait: '1 s' } }),
    inCode: () => ({ job, debounceKey: key }),
    overHttp: () => ({ type: 'task', debounce_key: key }),
  },
});

interface Write {
  readonly stage: Stage;
  readonly outcome: string;
  readonly call: (ref: JobRef) => Promise<unknown>;
  readonly http?: readonly [verb: string, body: object];
}

const reason = 'Why not.';
const WRITES = Object.entries<Write>({
  cancel: {
    stage: 'new',
    outcome: 'cancelled',
    call: (ref) => jobs.cancel(ref),
    http: ['cancel', {}],
  },
  'cancel of a dead job': {
    stage: 'dead',
    outcome: 'cancelled',
    call: (ref) => jobs.cancel(ref, { state: 'dead' }),
    http: ['cancel', { state: 'dead', reason }],
  },
  retry: {
    stage: 'dead',
    outcome: 'retried',
    call: (ref) => jobs.retry(ref),
    http: ['retry', { reason }],
  },
  rerun: {
    stage: 'dead',
    outcome: 'added',
    call: (ref) => jobs.rerun(ref),
    http: ['rerun', { reason }],
  },
  delete: {
    stage: 'dead',
    outcome: 'deleted',
    call: (ref) => jobs.delete(ref),
    http: ['delete', { reason }],
  },
  reschedule: {
    stage: 'new',
    outcome: 'rescheduled',
    call: (ref) => jobs.reschedule(ref, { priority: 'low' }),
    http: ['reschedule', { priority: 'low' }],
  },
  sendSignal: {
    stage: 'new',
    outcome: 'buffered',
    call: (ref) => jobs.sendSignal(ref, 'go'),
    http: ['signal', { name: 'go' }],
  },
  answer: { stage: 'asking', outcome: 'answered', call: (ref) => jobs.answer(ref, 'go', 'yes') },
});

const writesOf = (...verbs: string[]) =>
  WRITES.filter(([, { http }]) => http && verbs.includes(http[0]));

const NOT_FOUND = { outcome: 'not_found', count: 0, results: [{ outcome: 'not_found' }] };

async function changedOne({ id: old }: Enqueued, outcome: string) {
  const id = (await fixture.stored(old))?.replaced_by ?? old;
  return { id, outcome, count: 1, results: [{ id, outcome }] };
}

describe.each(KINDS)('by %s', (_kind, { options, inCode, overHttp }) => {
  test.each(WRITES)('%s', async (_name, { stage, outcome, call }) => {
    expect(await call(inCode(key))).toMatchObject(NOT_FOUND);
    const added = await add(stage, options?.());
    expect(await call(inCode(added.id))).toEqual(await changedOne(added, outcome));
  });

  test.each(WRITES.filter(([, { http }]) => http && overHttp))(
    '%s over HTTP, only in the queues of the token',
    async (_name, { stage, outcome, http }) => {
      const [verb, fields] = http ?? [];
      const send = async (id: string, queue: string) =>
        (
          await app.call('POST', `/v1/jobs/${verb}`, {
            body: { ...fields, job: overHttp?.(id) },
            queues: [queue],
          })
        ).body;
      expect(await send(key, 'tasks')).toMatchObject(NOT_FOUND);
      const added = await add(stage, options?.());
      expect(await send(added.id, 'others')).toMatchObject(
        options ? { code: 'forbidden' } : NOT_FOUND,
      );
      expect(await send(added.id, 'tasks')).toEqual(await changedOne(added, outcome));
    },
  );

  test('get, result, watch and watchToken', async () => {
    const unknown = inCode(key);
    expect(await jobs.get(unknown)).toBeUndefined();
    for (const read of [
      () => jobs.result(unknown),
      () => jobs.watch(unknown).next(),
      () => jobs.watchToken(unknown),
    ])
      await expect(read()).rejects.toMatchObject({ code: 'not_found' });
    const { id } = await add('new', options?.());
    const ref = inCode(id);
    expect(await jobs.get(ref)).toMatchObject({ id });
    await expect(jobs.result(ref, { timeout: '0 s' })).rejects.toMatchObject({ job: { id } });
    expect(await jobs.watch(ref).next()).toMatchObject({ done: false });
    expect(await jobs.watchToken(ref)).toMatchObject({ jobId: id });
  });

  test('get, result, sendSignal and cancel of the clients', async () => {
    const inClient = (id: string) => {
      const ref = inCode(id);
      return typeof ref === 'object' && 'job' in ref ? { ...ref, job: 'task' } : ref;
    };
    const full = createFullClient(cli);
    expect(await cli.client.get(inClient(key))).toBeUndefined();
    await expect(full.result(inClient(key))).rejects.toMatchObject({ code: 'not_found' });
    const { id } = await add('new', options?.());
    const ref = inClient(id);
    expect(await cli.client.get(ref)).toMatchObject({ id });
    await expect(full.result(ref, { timeout: '0 s' })).rejects.toMatchObject({ job: { id } });
    expect(await cli.client.sendSignal(ref, 'go')).toMatchObject({ id, count: 1 });
    expect(await cli.client.cancel(ref)).toMatchObject({ id, count: 1 });
  });

  if (overHttp === undefined) return;
  const callTool = async (name: string, id: string, fields?: object) => {
    const ref = overHttp(id);
    const named = typeof ref === 'string' ? { job_id: ref } : ref;
    return (await agent.call(name, { ...named, ...fields })).content;
  };
  const runCommand = (name: string, id: string, fields: object = {}) => {
    const ref = overHttp(id);
    const flags = Object.entries(fields).map(([field, value]) => `--${field}=${value}`);
    return cli.run([name, typeof ref === 'string' ? ref : JSON.stringify(ref), ...flags, '--json']);
  };

  test.each(writesOf('cancel', 'retry', 'rerun', 'signal'))(
    '%s as a tool',
    async (_name, { stage, outcome, http }) => {
      const [verb = '', fields] = http ?? [];
      const all = verb === 'signal' ? fields : { reason, ...fields };
      expect(await callTool(verb, key, all)).toMatchObject(NOT_FOUND);
      const added = await add(stage, options?.());
      expect(await callTool(verb, added.id, all)).toEqual(await changedOne(added, outcome));
    },
  );

  test.each(writesOf('cancel', 'retry', 'rerun'))(
    '%s as a command',
    async (_name, { stage, outcome, http }) => {
      const [verb = '', fields] = http ?? [];
      const added = await add(stage, options?.());
      const { out } = await runCommand(verb, added.id, fields);
      const { count, results } = await changedOne(added, outcome);
      expect(JSON.parse(out)).toMatchObject({ count, results });
    },
  );

  test('the tools and commands that read', async () => {
    expect(await callTool('get_job', key)).toMatchObject({ code: 'not_found' });
    expect(await runCommand('get', key)).toMatchObject({ code: 3 });
    const { id } = await add('new', options?.());
    expect(await callTool('get_job', id)).toMatchObject({ id });
    expect(await callTool('get_job_history', id)).toMatchObject({ events: [{ type: 'created' }] });
    expect(await callTool('get_job_logs', id)).toMatchObject({ lines: [] });
    expect(JSON.parse((await runCommand('get', id)).out)).toMatchObject({ id });
    expect(await runCommand('logs', id)).toMatchObject({ code: 0 });
  });

  if (options === undefined) return;
  test('findJob reaches a dead job if asked, and only in the queues of the token', async () => {
    const { id } = await add('dead', options());
    const path = `/v1/jobs/find?prefer=stopped&${new URLSearchParams(overHttp(id)).toString()}`;
    expect((await app.call('GET', path, { queues: ['tasks'] })).body).toEqual({ id });
    expect((await app.call('GET', path, { queues: ['others'] })).status).toBe(403);
  });
});

test.each(WRITES)('%s says how to name a job', async (_name, { call }) => {
  const wrong = [
    undefined,
    job,
    { id: undefined },
    { job, dedupKey: 17 },
    { job, dedupKey: key, state: 'dead' },
    Promise.resolve(),
  ];
  for (const ref of wrong) await expect(call(ref as never)).rejects.toThrow('Specify the job by');
  expect(await call('no id')).toMatchObject(NOT_FOUND);
});

type Named = (jobs: JobRef | JobRef[], options?: object) => Promise<ActionResult<string>>;
type Many = (selection: JobSelection, options?: object) => Promise<ActionResult<string>>;

describe.each<[string, Stage, string, Named, Many]>([
  ['cancel', 'new', 'cancelled', jobs.cancel, jobs.cancelMany],
  [
    'cancel of dead jobs',
    'dead',
    'cancelled',
    (which, options) => jobs.cancel(which, { ...options, state: 'dead' }),
    (which, options) => jobs.cancelMany(which, { ...options, state: 'dead' }),
  ],
  ['retry', 'dead', 'retried', jobs.retry, jobs.retryMany],
  ['delete', 'dead', 'deleted', jobs.delete, jobs.deleteMany],
])('%s', (_name, stage, outcome, call, callMany) => {
  test('a list has one result per entry, and counts each job once', async () => {
    const [one, two] = [await add(stage), await add(stage, { uniqueKey: key })];
    expect(await call([{ job, uniqueKey: key }, key, one, one.id.toUpperCase()])).toEqual({
      count: 2,
      results: [
        { id: two.id, outcome },
        { id: key, outcome: 'not_found' },
        { id: one.id, outcome },
        { id: one.id, outcome },
      ],
    });
    expect(await call([])).toEqual({ count: 0, results: [] });
  });

  test.each([
    ['a tag', () => ({ tag: key })],
    ['definitions', () => ({ type: job, queue: job, tag: key })],
    [
      'a list of states and a time',
      () => ({
        tag: key,
        state: stage === 'new' ? (['scheduled', 'queued'] as const) : (['dead'] as const),
        from: new Date(0),
      }),
    ],
  ])(
    'S1.11 a filter with %s takes what the list shows, if the count is right',
    async (_fields, filter) => {
      const other = await fixture.stored((await add(stage)).id);
      for (let at = 0; at < 2; at += 1) await add(stage, { tags: [key] });
      expect((await jobs.list(filter())).jobs).toHaveLength(2);
      expect(await callMany({ where: filter() }, { dryRun: true })).toEqual({
        count: 2,
        results: [],
      });
      await expect(callMany({ where: filter() }, { expectedCount: 1 })).rejects.toMatchObject({
        code: 'count_mismatch',
      });
      expect(await callMany({ where: filter() }, { expectedCount: 2 })).toEqual({
        count: 2,
        results: [],
      });
      expect((await callMany({ where: filter() }, { dryRun: true })).count).toBe(0);
      expect((await jobs.get(other?.id ?? ''))?.state).toBe(other?.state);
    },
  );

  test('a mistake in a filter or an option changes nothing', async () => {
    const added = await add(stage);
    for (const [where, options, message] of [
      [{}, {}, 'The filter is empty'],
      [{ type: job, tag: undefined }, {}, '"tag" is undefined'],
      [{ type: job, tag: null }, {}, 'tag must'],
      [{ type: job, tags: ['a'] }, {}, '"tags" is not an option'],
      [{ type: job, limit: 1 }, {}, '"limit" is not an option'],
      [{ search: '""' }, {}, 'You cannot change jobs by "search"'],
      [{ queue: 'taks' }, {}, 'no queue "taks"'],
      [{ type: job }, { dryrun: true }, '"dryrun" is not an option'],
    ] as const)
      await expect(callMany({ where } as never, options)).rejects.toThrow(message);
    await expect(call(added, { dryRun: true })).rejects.toThrow('need a filter');
    expect((await call(added)).count).toBe(1);
  });
});

test('a filter reaches dead jobs only if it names their state, and then no others', async () => {
  const dead = await add('dead');
  for (const filter of [{ type: job }, { from: new Date(0) }])
    expect(await jobs.cancelMany({ where: filter })).toEqual({ count: 0, results: [] });
  const live = await add('new');
  expect(await jobs.cancel(live, { state: 'dead' })).toMatchObject({
    outcome: 'not_dead',
    count: 0,
  });
  expect((await jobs.cancelMany({ where: { type: job, state: 'dead' } })).count).toBe(1);
  expect((await jobs.get(dead))?.state).toBe('cancelled');
});

test('counts are exact beyond one page, also if the dispatcher does a part of the work', async () => {
  const many = Array.from({ length: 505 }, () => ({ type: 'task', payload: 'new', tags: [key] }));
  for (let at = 0; at < 2; at += 1)
    await app.call('POST', '/v1/jobs/batch', { body: { jobs: many } });
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  using _spy = vi.spyOn(sql, 'query').mockImplementation(async (...args) => {
    await pool.query('select leasehold.continue_cancel()');
    return await query(...args);
  });
  expect((await jobs.cancelMany({ where: { tag: key } })).count).toBe(1010);
  expect(
    await jobs.deleteMany({ where: { tag: key, state: 'cancelled' } }, { expectedCount: 1010 }),
  ).toEqual({
    count: 1010,
    results: [],
  });
});

test.each([
  ['human', 'cancel', { filter: { tag: 'a' } }, 403],
  ['human', 'cancel', { jobs: [webIds.uuidv7()] }, 403],
  ['human', 'cancel', { job: { type: 'task', unique_key: 'a' } }, 403],
  ['human', 'cancel', { job: webIds.uuidv7(), state: 'dead', reason }, 403],
  ['delete', 'delete', { filter: { search: 'a' }, dry_run: true }, 403],
  ['delete', 'delete', { filter: { search: 'a' }, expected_count: 0, reason }, 403],
  ['delete', 'delete', { filter: { search: 'a' }, reason }, 400],
  ['operate', 'cancel', { filter: { state: 'dead' }, reason }, 400],
  ['operate', 'cancel', { job: webIds.uuidv7(), dry_run: true }, 400],
])('with the scope %s, %s is refused: case %#', async (scope, verb, body, status) => {
  expect((await app.call('POST', `/v1/jobs/${verb}`, { body, scope })).status).toBe(status);
});
