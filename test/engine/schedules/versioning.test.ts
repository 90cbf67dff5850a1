/** What the first deployment, and each later one, means for the jobs that exist. */
import { type } from 'arktype';
import * as v from 'valibot';
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { hashCode } from '../../../shared/lib/hash.ts';
import { slotJobId } from '../../../shared/schedules/slots.ts';
import { addJob, claimJob, expireLease } from '../../support/sql/lease-core.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { FAR_DAY } from './support/far-day.ts';

const db = await useDatabase();
const { pool, sql } = db;
let log: RecordingLog;
beforeEach(() => {
  log = new RecordingLog();
});

const deploy = (jobs: Job[], options?: Partial<NodeOptions>) =>
  leasehold({ database: pool, logger: log, jobs, ...NO_GRACE, ...options });
/** A version that has called `runDue` counts as running for three minutes. */
const endOtherVersions = () => advanceClock(pool, '4 min');
const getState = async (id: string) => (await deploy([]).get(id))?.state;
const access = () => ({ name: 'ada', scopes: 'everything' as const });
const post = (app: ReturnType<typeof deploy>, path: string, body: object) =>
  app.fetch(
    new Request(`http://localhost/leasehold/v1/${path}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'sec-fetch-site': 'same-origin' },
      body: JSON.stringify(body),
    }),
  );

describe('before any worker has started', () => {
  const pay = defineJob({ type: 'pay', run: () => Promise.reject(new Error('No.')) });
  const queues = { pay: { maxAttempts: 1 } };
  const getAttempts = async () =>
    (await pool.query('select max_attempts from leasehold.job_state order by 1')).rows.map(
      (row: { max_attempts: number }) => row.max_attempts,
    );

  test('each way to add a job sends the attempts of its queue, and stores no setting', async () => {
    const app = deploy([pay], { queues, access });
    await app.enqueue(pay);
    await app.enqueue([pay.job(), pay.job(undefined, { maxAttempts: 4 })]);
    await app.transaction(pool, (tx) => app.enqueue(pay, undefined, { tx }));
    await post(app, 'jobs', { type: 'pay', payload: null });
    expect(await getAttempts()).toEqual([1, 1, 1, 1, 4]);
    expect(await app.queues.get('pay')).toMatchObject({ settings: { maxAttempts: 15 } });
  });

  test('a job brings along that the code has removed the limit of unknown errors', async () => {
    await deploy([pay], { queues: { pay: { maxErrors: 1 } } }).runDue();
    await deploy([pay], { queues: { pay: { maxErrors: null } } }).enqueue(pay);
    const { rows } = await pool.query('select max_errors from leasehold.job_state');
    expect(rows).toEqual([{ max_errors: 100 }]);
  });

  test(
    'jobs of plain SQL get those attempts from the first worker, unless they have their own',
    { tags: 'slow' },
    async () => {
      const ids = [
        await addJob(sql, { queue: 'pay', type: 'pay' }),
        await addJob(sql, { queue: 'pay', type: 'pay', max_attempts: 15 }),
      ];
      await deploy([pay], { queues }).runDue();
      expect(await Promise.all(ids.map(getState))).toEqual(['dead', 'retrying']);
    },
  );

  test('a claim over HTTP respects the limits of the code', async () => {
    const pulled = defineJob({ type: 'pay' });
    const app = deploy([pulled], { queues: { pay: { delivery: 'pull', concurrency: 1 } }, access });
    await app.enqueue([pulled.job(), pulled.job()]);
    const claimed = await post(app, 'queues/pay/claims', { limit: 2 });
    expect(await claimed.json()).toMatchObject({ jobs: [{ type: 'pay' }] });
  });

  test('and later, what a person has set wins over what the producer sends', async () => {
    const app = deploy([pay], { queues });
    await app.runDue();
    await app.queues.configure('pay', { maxAttempts: 3 });
    await app.enqueue(pay);
    expect(await getAttempts()).toEqual([3]);
  });
});

describe('old code that gets a new payload', () => {
  const run = ({ payload }: { payload: unknown }) => payload;
  const narrow = defineJob({ type: 'charge', schema: z.enum(['usd']), run });
  const wide = defineJob({ type: 'charge', schema: z.enum(['usd', 'jpy']), run });
  const addBySql = () => addJob(sql, { queue: 'charge', type: 'charge', payload: 'jpy' });

  test.each([
    [
      'a new version',
      defineJob({ type: 'charge', schema: z.string(), schemaVersions: [1, 2], run }),
      'usd',
    ],
    ['a wider schema', wide, 'jpy'],
  ])(
    'leaves %s to the new code, although no worker of that has started',
    async (_, job: Job, payload) => {
      const { id } = await deploy([job]).enqueue(job, payload as never, { maxAttempts: 1 });
      await deploy([narrow]).runDue();
      expect(await getState(id)).toBe('scheduled');
      await advanceClock(pool, '6 s');
      await deploy([job]).runDue();
      expect(await getState(id)).toBe('succeeded');
    },
  );

  test('declines it only while another build runs', async () => {
    await deploy([wide]).runDue();
    const id = await addBySql();
    await deploy([narrow]).runDue();
    expect(await getState(id)).toBe('scheduled');
    await endOtherVersions();
    await deploy([narrow]).runDue();
    expect(await deploy([]).get(id)).toMatchObject({
      state: 'dead',
      error: { code: 'invalid_payload' },
    });
  });

  test('declines it for at most an hour', async () => {
    const { id } = await deploy([wide]).enqueue(wide, 'jpy');
    await deploy([narrow]).runDue();
    await advanceClock(pool, '61 min');
    await deploy([wide]).runDue({ stopAfter: '0 s' });
    await deploy([narrow]).runDue();
    expect(await getState(id)).toBe('dead');
  });

  test('S1.8 lets it die at once if the other process has the same build', async () => {
    await deploy([narrow]).runDue();
    const id = await addBySql();
    await deploy([narrow]).runDue();
    expect(await getState(id)).toBe('dead');
  });

  test.each([
    [
      'zod',
      (most: number) =>
        z.object({ a: z.array(z.number().max(most)), b: z.number().default(Math.random) }),
    ],
    ['valibot', (most: number) => v.object({ a: v.array(v.pipe(v.number(), v.maxValue(most))) })],
    ['arktype', (most: number) => type({ a: type.number.atMost(most).array() })],
  ])('a build changes with a schema of %s, but not with its use', (_, create) => {
    const used = create(1);
    void used['~standard'].validate({ a: [2] });
    expect(hashCode(used)).toBe(hashCode(create(1)));
    expect(hashCode(used)).not.toBe(hashCode(create(2)));
  });
});

describe('an open wait', () => {
  const waitFor = (...signals: string[]) => {
    const job = defineJob({
      type: 'offer',
      run: async (_job, ctx) => (await ctx.waitFor('reply', { signals }))?.signal,
    });
    return { job, app: deploy([job], { version: signals.join() }) };
  };
  const before = () => waitFor('accepted', 'postponed');
  const after = () => waitFor('accepted', 'declined').app;
  const open = async () => {
    const { job, app } = before();
    const { id } = await app.enqueue(job);
    await app.runDue();
    return id;
  };

  test.each([
    ['by the app', (id: string) => after().sendSignal(id, 'declined')],
    ['in SQL', (id: string) => pool.query(`select leasehold.signal($1, 'declined')`, [id])],
  ])('takes a signal that a deployment has added, sent %s', async (_, send) => {
    const id = await open();
    await after().runDue();
    await send(id);
    await after().runDue();
    expect(await after().get(id)).toMatchObject({ result: 'declined' });
  });

  test('takes such a signal also if old code has seen it first', { tags: 'slow' }, async () => {
    const id = await open();
    expect((await before().app.sendSignal(id, 'declined')).outcome).toBe('buffered');
    await before().app.runDue();
    await after().runDue();
    expect(await after().get(id)).toMatchObject({ result: 'declined' });
  });

  test(
    'ignores a signal that a deployment has removed, and then rests',
    { tags: 'slow' },
    async () => {
      const id = await open();
      await after().sendSignal(id, 'postponed');
      expect(await after().runDue()).toMatchObject({ succeeded: 0 });
      expect(await after().runDue()).toMatchObject({ succeeded: 0, other: 0 });
    },
  );
});

test(
  'without a name, a deleted cron line goes, and what may belong to another app is logged',
  { tags: 'slow' },
  async () => {
    const job = (name: string, more?: object) => defineJob({ type: name, run: () => 1, ...more });
    const cron = `0 0 ${FAR_DAY} *`;
    await deploy([job('report', { cron, concurrency: 1 }), job('gone', { cron })]).runDue();
    const app = deploy([job('report')]);
    await app.runDue();
    expect(await app.schedules.get('report')).toBeTruthy();
    await endOtherVersions();
    await app.runDue();
    expect((await pool.query('select name from leasehold.schedules')).rows).toEqual([
      { name: 'gone' },
    ]);
    expect(log.lines.filter(({ event }) => event === 'declaration_left_over')).toMatchObject([
      { fields: { what: 'schedule "gone", concurrency of queue "report"' } },
    ]);
  },
);

for (const name of [{ name: 'shop' }, {}]) {
  describe(
    `after a change of queue, in the app ${JSON.stringify(name)}`,
    !('name' in name) ? { tags: 'slow' } : {},
    () => {
      test('a job that cannot move yet keeps its settings and its onCancel', async () => {
        const cancelled: string[] = [];
        const [before, after] = ['old', 'new'].map((queue) =>
          defineJob({
            type: 'sync',
            queue,
            concurrency: 1,
            run: () => 1,
            onCancel: ({ id }) => void cancelled.push(id),
          }),
        ) as [Job, Job];
        const old = deploy([before], name);
        await old.runDue();
        await old.queues.pause('old');
        const { id } = await old.enqueue(before);
        await endOtherVersions();
        const app = deploy([after], name);
        await app.runDue();
        await app.cancel(id);
        expect(await app.queues.get('old')).toMatchObject({ settings: { concurrency: 1 } });
        await app.queues.resume('old');
        await app.runDue();
        expect(cancelled).toEqual([id]);
      });

      test('the old queue stays closed to tokens while an internal job waits there', async () => {
        const other = defineJob({ type: 'other', queue: 'old', run: () => 1 });
        const [before, after] = ['old', 'new'].map((queue) =>
          defineJob({ type: 'sync', queue, internal: true, run: () => 1 }),
        ) as [Job, Job];
        const isClosed = async () =>
          (await pool.query(`select where leasehold.is_internal_queue('old')`)).rowCount === 1;
        const old = deploy([before, other], name);
        await old.runDue();
        await old.queues.pause('old');
        const { id } = await old.enqueue(before);
        await endOtherVersions();
        const app = deploy([after, other], name);
        await app.runDue();
        expect(await isClosed()).toBe(true);
        await app.cancel(id);
        await app.runDue();
        expect(await isClosed()).toBe(false);
      });

      test('the unique key of a job counts in both queues', async () => {
        const type = 'book';
        const [before, after] = ['old', 'new'].map((queue): Job =>
          defineJob({ type, queue, run: () => 1 }),
        ) as [Job, Job];
        const [old, app] = [deploy([before], name), deploy([after], name)];
        const ended = await old.enqueue(before, null, { uniqueKey: 'ended' });
        await old.runDue();
        const waiting = await old.enqueue(before, null, { uniqueKey: 'waiting' });
        // No worker of the new version has declared its queue yet.
        const early = await app.enqueue(after, null, { uniqueKey: 'early' });

        const expectDuplicates = async () => {
          for (const [uniqueKey, { id }] of Object.entries({ ended, waiting, early }))
            for (const job of [before, after]) {
              const added = await app.enqueue(job, null, { uniqueKey });
              expect(added).toMatchObject({ id, outcome: 'duplicate' });
              expect(await app.get({ job, uniqueKey })).toMatchObject({ id });
            }
        };
        await expectDuplicates();
        await endOtherVersions();
        await app.runDue();
        await expectDuplicates();
      });

      test('the jobs of an ordering key run one after another in both queues', async () => {
        const ran: number[] = [];
        const [began, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
        onTestFinished(() => mayEnd.resolve());
        const [old, app] = ['old', 'new'].map((queue) => {
          const job = defineJob({
            type: 'sync',
            queue,
            schema: z.number(),
            orderingKey: () => 'acme',
            run: async ({ payload }) => {
              began.resolve();
              if (payload === 1) await mayEnd.promise;
              ran.push(payload);
            },
          });
          const jobs = deploy([job], name);
          return { add: (payload: number) => jobs.enqueue(job, payload), run: () => jobs.runDue() };
        });
        await old?.add(1);
        const running = old?.run();
        await began.promise;
        await app?.add(2);
        await app?.run();
        await old?.add(3);
        await app?.add(4);
        mayEnd.resolve();
        await running;
        await app?.run();
        expect(ran).toEqual([1, 2]);
        await endOtherVersions();
        await app?.run();
        expect(ran).toEqual([1, 2, 3, 4]);
        await app?.run();
        await advanceClock(pool, '10 min');
        await app?.run();
        const shared = await pool.query(
          'select from leasehold.queues where shares_keys_with is not null',
        );
        expect(shared.rowCount).toBe(0);
      });
    },
  );
}

test.each([
  ['the same ordering key', ['a'], ['a']],
  ['crossed ordering keys', ['a', 'b'], ['b', 'a']],
])(
  'old and new jobs with one dedup key and %s do not wait for each other',
  { tags: 'slow' },
  async (_title, oldKeys, newKeys) => {
    const ran: string[] = [];
    const [before, after] = ['old', 'new'].map((queue) =>
      defineJob({ type: 'sync', queue, run: () => void ran.push(queue) }),
    ) as [Job, Job];
    const [old, app] = [deploy([before]), deploy([after])];
    await old.runDue();
    for (const [at, orderingKey] of oldKeys.entries())
      await old.enqueue(before, null, { orderingKey, dedupKey: `sync ${at}` });
    const ids: string[] = [];
    for (const [at, orderingKey] of newKeys.entries())
      ids.push((await app.enqueue(after, null, { orderingKey, dedupKey: `sync ${at}` })).id);
    await endOtherVersions();
    for (const _tick of newKeys) await app.runDue();
    expect(ran).toHaveLength(oldKeys.length + newKeys.length);
    for (const id of ids) expect(await getState(id)).toBe('succeeded');
  },
);

test('a job that moves with an expired lease needs a place of its tenant', async () => {
  for (const queue of ['old', 'new'])
    await callSql(sql, 'configure_queue', {
      queue,
      settings: { key_mode: 'fair', key_concurrency: 1 },
      actor: 'test',
    });
  const crashed = await addJob(sql, { queue: 'old', type: 'sync', ordering_key: 'acme' });
  await addJob(sql, { queue: 'new', type: 'sync', ordering_key: 'acme' });
  for (const queue of ['old', 'new']) await claimJob(sql, queue, 'w', queue === 'old' ? 1 : 60);
  await expireLease(pool, crashed);
  await pool.query(`select leasehold.move_jobs('sync', 'old', 'new')`);
  expect(await deploy([]).get(crashed)).toMatchObject({ queue: 'new' });
  const claimed = await pool.query(`select from leasehold.claim('new', 'w', gen_random_uuid())`);
  expect(claimed.rowCount).toBe(0);
});

test('two apps that define a type in different queues have their own unique keys', async () => {
  const apps = ['shop', 'office'].map((name) => {
    const job = defineJob({ type: 'greet', queue: name, run: () => 1 });
    return { job, jobs: deploy([job], { name }) };
  });
  for (const { jobs } of apps) await jobs.runDue();
  for (const { job, jobs } of apps)
    expect(await jobs.enqueue(job, undefined, { uniqueKey: 'ada' })).toMatchObject({
      outcome: 'created',
    });
});

test.each([
  ['pull workers', {}, {}, {}],
  ['the pull workers of a second app', { name: 'shop' }, { name: 'office' }, {}],
  ['a second app that has never started', { name: 'shop' }, { name: 'office' }, { run: () => 1 }],
])(
  'the queue of %s has its own unique keys',
  { tags: 'slow' },
  async (title, first, second, handler) => {
    const own = defineJob({ type: 'notify', run: () => 1 });
    const foreign = defineJob({ type: 'notify', queue: 'other', ...handler });
    const sides = [
      { job: own as Job, jobs: deploy([own], first) },
      { job: foreign as Job, jobs: deploy([foreign], second) },
    ];
    await sides[0]?.jobs.runDue();
    for (const [index, order] of [sides, sides.toReversed()].entries())
      for (const { job, jobs } of order) {
        const uniqueKey = `${title} ${index}`;
        expect(await jobs.get({ job, uniqueKey })).toBeUndefined();
        expect(await jobs.enqueue(job, null, { uniqueKey })).toMatchObject({ outcome: 'created' });
      }
  },
);

test.each([
  ['its handler', {}, { run: () => 1 }],
  ['the name of its app', { name: 'shop' }, {}],
])(
  'before any worker, a producer with %s keeps the unique keys of a type',
  async (uniqueKey, name, handler) => {
    const [before, after] = ['old', 'new'].map(
      (queue) => defineJob({ type: 'remind', queue, ...handler }) as Job,
    ) as [Job, Job];
    const { id } = await deploy([before], name).enqueue(before, null, { uniqueKey });
    const app = deploy([after], { ...name, access });
    const duplicate = { id, outcome: 'duplicate' };
    expect(await app.enqueue(after, null, { uniqueKey })).toMatchObject(duplicate);
    const response = await post(app, 'jobs', {
      type: 'remind',
      payload: null,
      unique_key: uniqueKey,
    });
    expect(await response.json()).toMatchObject(duplicate);
    await app.cancel({ job: after, uniqueKey });
    expect(await getState(id)).toBe('cancelled');
  },
);

test('a token for another queue can neither take nor reach the unique keys of a type', async () => {
  const job = defineJob({ type: 'bonus', run: () => 1 });
  const app = deploy([job]);
  await app.runDue();
  const api = deploy([], {
    access: () => ({ name: 'eve', scopes: ['enqueue', 'signal'], queues: ['other'] }),
  });
  const send = async (path: string, body: object) => await (await post(api, path, body)).json();
  const toKey = (key: string) => ({ queue: 'other', type: 'bonus', unique_key: key });
  const created = { outcome: 'created' };

  expect(await send('jobs', { ...toKey('ada'), payload: null })).toMatchObject(created);
  expect(await app.enqueue(job, undefined, { uniqueKey: 'ada' })).toMatchObject(created);

  await app.enqueue(job, undefined, { uniqueKey: 'bob' });
  expect(await send('jobs/signal', { job: toKey('bob'), name: 'go' })).toMatchObject({
    outcome: 'not_found',
  });
  expect(await send('jobs', { ...toKey('bob'), payload: null })).toMatchObject(created);
});

test(
  'in a rollback, limits hold at once, and a schedule that has to wait is logged',
  { tags: 'slow' },
  async () => {
    const mail = defineJob({ type: 'mail', run: () => 1 });
    const pay = defineJob({ type: 'pay', concurrency: 1, cron: `0 0 ${FAR_DAY} *`, run: () => 1 });
    await deploy([mail, pay], { name: 'shop' }).runDue();
    await endOtherVersions();
    await deploy([mail], { name: 'shop' }).runDue();
    const app = deploy([mail, pay], { name: 'shop' });
    await app.runDue();
    expect(await app.queues.get('pay')).toMatchObject({ settings: { concurrency: 1 } });
    expect(log.events).toContain('schedule_not_applied');
  },
);

test(
  'in a rollback, a changed cron line that has to wait is logged',
  { tags: 'slow' },
  async () => {
    const deployAt = (hour: number) =>
      deploy([defineJob({ type: 'pay', cron: `0 ${hour} ${FAR_DAY} *`, run: () => 1 })], {
        name: 'shop',
      }).runDue();
    await deployAt(1);
    await endOtherVersions();
    await deployAt(2);
    expect(log.events).not.toContain('schedule_not_applied');
    await deployAt(1);
    expect(log.events).toContain('schedule_not_applied');
  },
);

test(
  'the job of an old producer that outlives its workers keeps its place in its key',
  { tags: 'slow' },
  async () => {
    const ran: string[] = [];
    const [before, after] = ['old', 'new'].map((queue) =>
      defineJob({
        type: 'sync',
        queue,
        orderingKey: () => 'acme',
        run: ({ id }) => void ran.push(id),
      }),
    ) as [Job, Job];
    const [old, app] = [deploy([before]), deploy([after])];
    await old.runDue();
    await endOtherVersions();
    await app.runDue();
    const ids = [(await old.enqueue(before)).id, (await app.enqueue(after)).id];
    await app.runDue();
    expect(ran).toEqual(ids);
  },
);

test(
  'a job that has taken the id of a slot does not stand in for it',
  { tags: 'slow' },
  async () => {
    let runs = 0;
    const hourly = defineJob({ type: 'hourly', cron: '0 * * * *', run: () => (runs += 1) });
    const app = deploy([hourly]);
    await app.runDue();
    const { rows } = await pool.query<{ at: Date }>(
      'select next_slot_at as at from leasehold.schedules',
    );
    const slot = Number(rows[0]?.at);
    const id = await slotJobId({ schedule: 'hourly', slot, now: slot, round: 0 });
    await app.enqueue(hourly, undefined, { id, delay: '300 days' });
    await advanceClock(pool, '1 h');
    await app.runDue();
    expect(runs).toBe(1);
  },
);
