/** Every call that takes `{ tx }` does the same as an entry of a list, for Neon over HTTP. */
// @module-tag slow
import { neon, neonConfig } from '@neondatabase/serverless';
import { sql as tag } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/neon-http';
import { pgTable, text } from 'drizzle-orm/pg-core';
import { beforeEach, describe, expect, expectTypeOf, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, defineLimit } from '../../../functions/package/index.ts';
import type { Enqueued, JobContext } from '../../../functions/package/index.ts';
import { PermanentError } from '../../../functions/package/index.ts';
import { clearJobs, runOnce } from '../../../functions/package/testing.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';

let handle: (context: JobContext) => unknown;
const booked = defineEvent({ type: 'booked', schema: z.object({ n: z.number() }) });
const ship = defineJob({ type: 'ship', run: (_job, context) => handle(context) });
const remind = defineJob({ type: 'remind', run: () => undefined });
const rival = defineJob({ type: 'rival', queue: 'remind', run: () => undefined });
const mail = defineJob({ type: 'mail', schema: z.object({ n: z.number() }), on: [booked] });
const plan = defineLimit({ name: 'plan', concurrency: 1 });
const { app, jobs, stored, work, wakeUps } = withJobs(
  await useApp({ changesSchema: true, jobs: [ship, remind, rival, mail] }),
);
const { pool } = app.database;
const sql = neon(app.http.connectionString);
const db = drizzle(sql);
const table = pgTable('notes', { note: text() });
await createNotes(pool);

const KEY = { job: remind, dedupKey: 'booking' };
const UNIQUE = { job: remind, uniqueKey: 'once' };
const DEBOUNCED = { job: remind, debounceKey: 'typing' };
const DEAD = { job: ship, dedupKey: 'dead' };
const DAILY = { cron: '0 6 1 1 *' };
/** No wait or delay in these tests can end at this time. */
const LATER = new Date(Date.now() + 10 * 86_400_000);
const UNKNOWN = '00000000-0000-7000-8000-000000000000';
const TAGGED = { where: { tag: 'acme' } };

/** Ids that stay the same when the scene is set again. */
const [ID, SAGA] = ['1', '2'].map(
  (last) =>
    `${Date.now().toString(16).padStart(12, '0').replace(/^.{8}/, '$&-')}-7000-8000-00000000000${last}`,
) as [string, string];

async function setScene(): Promise<void> {
  await clearJobs(pool);
  await pool.query('delete from leasehold.schedules');
  handle = () => Promise.reject(new PermanentError('No.'));
  await jobs.enqueue(ship, undefined, { dedupKey: 'dead', tags: ['lost'] });
  await work('ship');
  handle = async (ctx) => {
    await ctx.step('book', () => 1, { undo: remind.job() });
    await ctx.waitFor('paid', { timeout: '1 day' });
  };
  await jobs.enqueue(ship, undefined, { id: SAGA });
  await work('ship');
  await jobs.enqueue([
    remind.job(undefined, { id: ID, dedupKey: 'booking', tags: ['acme'] }),
    remind.job(undefined, { uniqueKey: 'once', tags: ['acme'] }),
    remind.job(undefined, { debounce: { key: 'typing', wait: '1 h' } }),
  ]);
  await jobs.schedules.upsert('on', remind, DAILY);
  await jobs.schedules.upsert('off', remind, DAILY);
  await jobs.schedules.pause('off');
  await pool.query(
    `insert into leasehold.limits (id, concurrency) values ('plan', 1) on conflict do nothing`,
  );
  await jobs.limits.set(plan.for('big'), { concurrency: 5 });
}

/** What the calls can change, without the ids and times that differ between runs. */
async function observe(): Promise<unknown> {
  await callRow(app.database.sql, 'continue_cancel', {});
  const { jobs: all } = await jobs.list();
  const { rows: signals } = await pool.query('select name, payload::text from leasehold.signals');
  return {
    jobs: all
      .map((job) => [job.type, job.dedupKey, job.state, job.priority, +job.runAt === +LATER].join())
      .toSorted(),
    signals,
    schedules: (await jobs.schedules.list()).schedules,
    limits: (await jobs.limits.list(plan)).keys,
  };
}

const withoutIds = (value: unknown): unknown =>
  JSON.parse(
    JSON.stringify(value).replaceAll(/[\da-f-]{36}/g, (id) =>
      [ID, SAGA].includes(id) ? id : 'id',
    ),
  );

/** A method, its arguments before the options, its options, and a part of its result or error. */
type Row = [title: string, method: string, args: unknown[], options: object, expected: unknown];

const throws = (pattern: RegExp): unknown => expect.stringMatching(pattern);

// prettier-ignore
const ROWS: Row[] = [
  ['a job', 'enqueue', [mail, { n: 1 }], { runAt: LATER }, { outcome: 'created' }],
  ['an event', 'publish', [booked, { n: 1 }], {}, { jobs: [{ type: 'mail' }] }],
  ['an id', 'cancel', [ID], { reason: "It's paid." }, { id: ID, outcome: 'cancelled', count: 1 }],
  ['references', 'cancel', [[KEY, ID, UNIQUE, DEBOUNCED, UNKNOWN, 'no id', { ...KEY, job: rival }, DEAD]], {}, { count: 4 }],
  ['a saga', 'cancel', [SAGA], {}, { outcome: 'cancel_requested', undos: 1 }],
  ['no undos', 'cancel', [SAGA], { skipUndos: true, reason: 'Done by hand.' }, { undos: 0 }],
  ['unlessStarted', 'cancel', [[SAGA, ID]], { unlessStarted: true }, { count: 1 }],
  ['only the dead', 'cancel', [[DEAD, KEY, UNIQUE, UNKNOWN]], { state: 'dead' }, { count: 1 }],
  ['a tag', 'cancelMany', [TAGGED], { expectedCount: 2 }, { count: 2, results: [] }],
  ['unlessStarted', 'cancelMany', [{ where: { queue: 'ship' } }], { unlessStarted: true }, { results: [{ outcome: 'already_started' }] }],
  ['the dead', 'cancelMany', [{ where: { tag: 'lost', state: 'dead' } }], {}, { count: 1 }],
  ['a dry run', 'cancelMany', [{ where: { type: ship } }], { dryRun: true }, { count: 1, undos: 1 }],
  ['a wrong count', 'cancelMany', [TAGGED], { expectedCount: 3 }, throws(/count_mismatch.*matches 2 jobs/)],
  ['an unknown queue', 'cancelMany', [{ where: { queue: 'remnd' } }], {}, throws(/not_found.*"remind"/)],
  ['an empty filter', 'cancelMany', [{ where: {} }], {}, throws(/invalid_request/)],
  ['an id', 'sendSignal', [SAGA, 'paid', { at: LATER }], {}, { outcome: 'woken' }],
  ['a dedup key', 'sendSignal', [KEY, 'paid', 'text'], { id: UNKNOWN }, { id: ID, outcome: 'buffered' }],
  ['a unique key', 'sendSignal', [UNIQUE, 'paid', undefined], {}, { outcome: 'buffered' }],
  ["another type's key", 'sendSignal', [{ ...KEY, job: rival }, 'paid', 1], {}, { outcome: 'not_found' }],
  ['no id', 'sendSignal', ['no id', 'paid', 1], {}, { outcome: 'not_found' }],
  ['a bad name', 'sendSignal', [ID, '', 1], {}, throws(/invalid_request.*name/)],
  ['a key', 'reschedule', [KEY], { runAt: LATER }, { id: ID, outcome: 'rescheduled' }],
  ['an id', 'reschedule', [ID], { priority: 'high' }, { outcome: 'rescheduled' }],
  ['an unknown id', 'reschedule', [UNKNOWN], { delay: '1 h' }, { outcome: 'not_found' }],
  ['a new name', 'schedules.upsert', ['new', remind], DAILY, { name: 'new', paused: false }],
  ['a name', 'schedules.pause', ['on'], {}, { paused: true }],
  ['an unknown name', 'schedules.pause', ['of'], {}, throws(/not_found.*"of"/)],
  ['a name', 'schedules.resume', ['off'], {}, { paused: false }],
  ['a name', 'schedules.delete', ['on'], {}, true],
  ['an unknown name', 'schedules.delete', ['other'], {}, false],
  ['a key', 'limits.set', [plan.for('acme'), { concurrency: 3 }], {}, { concurrency: 3 }],
  ['an unknown limit', 'limits.set', [{ name: 'other', key: 'a' }, { concurrency: 3 }], {}, throws(/not_found/)],
  ['a key', 'limits.reset', [plan.for('big')], {}, { concurrency: 1 }],
];

function callMethod(path: string, args: unknown[]): unknown {
  const method = path
    .split('.')
    .reduce((at, name) => Reflect.get(at, name) as object, jobs as object);
  return (method as (...all: unknown[]) => unknown)(...args);
}

function toEntry([, method, args, options]: Row): unknown {
  if (method === 'enqueue') return mail.job(args[1] as never, options);
  if (method === 'publish') return booked.event(args[1] as never, options);
  return callMethod(`${method}Query`, [...args, options]);
}

const CLIENTS = {
  Neon: { client: sql, fail: () => sql`select 1 / 0` },
  Drizzle: { client: db, fail: () => db.execute(tag`select 1 / 0`) },
};

const settle = (call: Promise<unknown>) =>
  call.then(
    // The job of an event is due now.
    (value) =>
      withoutIds(Object(value).jobs ? { jobs: [{ ...Object(value).jobs[0], runAt: 0 }] } : value),
    (error: { code: string; message: string }) => `${error.code}: ${error.message}`,
  );

test.for(ROWS.map((row) => [row[1], row[0], row] as const))(
  '%s with %s',
  { tags: 'slow' },
  async ([, , row]) => {
    const [, method, args, options, expected] = row;
    await setScene();
    const before = await observe();
    for (const { client, fail } of Object.values(CLIENTS)) {
      await expect(jobs.transaction(client, [toEntry(row), fail()])).rejects.toThrow(/./);
      expect(await observe()).toEqual(before);
    }
    const withTx = await settle(
      jobs.transaction(pool, async (tx) => await callMethod(method, [...args, { ...options, tx }])),
    );
    expect([withTx]).toMatchObject([expected]);
    const after = await observe();

    for (const { client } of Object.values(CLIENTS)) {
      await setScene();
      const inList = await settle(jobs.transaction(client, [toEntry(row)]).then(([one]) => one));
      expect(inList).toEqual(withTx);
      expect(await observe()).toEqual(after);
    }
  },
);

test('the table has every method that builds a query', () => {
  const builders = Object.entries({
    '': jobs,
    'schedules.': jobs.schedules,
    'limits.': jobs.limits,
  })
    .flatMap(([prefix, owner]) => Object.keys(owner).map((name) => prefix + name))
    .filter((name) => name.endsWith('Query'));
  expect(ROWS.map(([, method]) => `${method}Query`)).toEqual(expect.arrayContaining(builders));
});

describe('a list', () => {
  beforeEach(() => clearJobs(pool));
  const note = (value: string) => sql`insert into notes (note) values (${value}) returning note`;

  test('runs its entries in order, and wakes the app after its commit', async () => {
    const old = await jobs.enqueue(remind, undefined, { dedupKey: 'booking' });
    await wakeUps();
    const [cancelled, rows, added, moved] = await jobs.transaction(sql, [
      jobs.cancelQuery(KEY),
      note('moved'),
      remind.job(undefined, { dedupKey: 'booking' }),
      jobs.rescheduleQuery(KEY, { runAt: LATER }),
    ]);
    expect([cancelled.id, rows, moved.id]).toEqual([old.id, [{ note: 'moved' }], added.id]);
    expect(await jobs.get(added)).toMatchObject({ runAt: LATER });
    expect(new Set(await wakeUps())).toEqual(new Set([0]));
  });

  test('is rolled back by an entry that is refused', async () => {
    const list = [note('lost'), remind.job(), jobs.schedules.pauseQuery('unknown')];
    await expect(jobs.transaction(sql, list)).rejects.toMatchObject({ code: 'not_found' });
    expect([await notes(pool), (await jobs.list()).jobs]).toEqual([[], []]);
  });

  test('cancels the job that another transaction is still adding with the key', async () => {
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin');
    const { id } = await jobs.enqueue(remind, undefined, { dedupKey: 'booking', tx });
    const cancelling = jobs.transaction(sql, [jobs.cancelQuery(KEY)]);
    await untilBlocked(pool);
    await tx.query('commit');
    expect(await cancelling).toMatchObject([{ id, outcome: 'cancelled' }]);
  });

  test('cancels more jobs than a page has', async () => {
    await jobs.enqueue(
      Array.from({ length: 450 }, () => remind.job(undefined, { tags: ['acme'] })),
    );
    expect(await jobs.transaction(db, [jobs.cancelManyQuery(TAGGED)])).toMatchObject([
      { count: 450 },
    ]);
  });

  test('refuses a promise, whose call then does nothing', async () => {
    const { id } = await jobs.enqueue(remind);
    // @ts-expect-error -- a promise is no entry
    const refused = jobs.transaction(sql, [note('paid'), jobs.cancel(id), jobs.enqueue(remind)]);
    await expect(refused).rejects.toThrow(/promise at index 1.*cancelQuery/);
    expect([await notes(pool), (await jobs.list()).jobs]).toMatchObject([
      [],
      [{ state: 'queued' }],
    ]);
  });

  test.for<[string, typeof handle]>([
    // @ts-expect-error -- a promise is no entry
    ['finish', (ctx) => ctx.finish(sql, [note('paid'), ctx.enqueue(remind)])],
    // @ts-expect-error -- a promise is no entry
    ['ctx.transaction', (ctx) => ctx.transaction('pay', sql, [note('paid'), jobs.cancel(ID)])],
  ])('with a promise ends its job in %s, without a retry', async ([, run]) => {
    await jobs.enqueue(remind, undefined, { id: ID });
    const { id } = await jobs.enqueue(ship);
    handle = run;
    await work('ship');
    expect(await stored(id)).toMatchObject({
      state: 'dead',
      last_error: { message: expect.stringMatching(/a promise/) },
    });
    expect((await jobs.list(remind)).jobs).toMatchObject([{ state: 'queued' }]);
  });

  describe('in ctx.transaction', () => {
    test('returns its results, also on a replay', async () => {
      const seen: unknown[] = [];
      handle = async (ctx) => {
        const results = await ctx.transaction('book', db, [
          db.insert(table).values({ note: 'a' }).returning(),
          db.insert(table).values({ note: 'b' }),
          remind.job(undefined, { runAt: LATER }),
          jobs.cancelQuery(UNKNOWN),
        ]);
        expectTypeOf(results[0]).toEqualTypeOf<{ note: string | null }[]>();
        expectTypeOf(results[2]).toExtend<Enqueued>();
        seen.push(results);
        await ctx.waitFor('go', { timeout: '1 day' });
      };
      const { id } = await jobs.enqueue(ship);
      await work('ship');
      await jobs.sendSignal(id, 'go');
      expect((await work('ship')).body).toMatchObject({ outcome: 'succeeded' });
      expect(seen[0]).toMatchObject([
        [{ note: 'a' }],
        { rowCount: 1 },
        { runAt: LATER },
        { outcome: 'not_found' },
      ]);
      expect([seen[1], await notes(pool)]).toEqual([seen[0], ['a', 'b']]);
    });

    test.for([
      ['succeeds if it ignores them', false, { state: 'succeeded' }],
      [
        'stops if it reads them',
        true,
        { state: 'dead', last_error: { code: 'result_not_stored' } },
      ],
    ] as const)(
      'runs once if its results are lost, and its job %s',
      async ([, reads, expected]) => {
        handle = async (ctx) => {
          const results = await ctx.transaction('book', sql, [note('once')]);
          return reads ? results[0] : undefined;
        };
        const { id } = await jobs.enqueue(ship);
        app.http.endpoint.faults.next(
          { kind: 'drop_after_commit' },
          { match: /insert into notes/ },
        );
        await work('ship');
        expect([await stored(id), await notes(pool)]).toMatchObject([expected, ['once']]);
      },
    );

    test('runs in runOnce, which keeps its jobs in memory', async () => {
      handle = async (ctx) => {
        const [job, rows] = await ctx.transaction('book', sql, [mail.job({ n: 1 }), note('a')]);
        return await ctx.finish(sql, [booked.event({ n: 2 })], [job.outcome, rows]);
      };
      const ran = await runOnce(ship, undefined);
      expect(ran.result).toEqual(['created', [{ note: 'a' }]]);
      expect(ran.enqueued.map(({ type }) => type)).toEqual(['mail', 'booked']);
      expect((await jobs.list()).jobs).toEqual([]);
    });
  });

  describe('with many jobs', () => {
    /** Records the bodies of the requests that complete a job. */
    function recordFinishes(): string[] {
      const bodies: string[] = [];
      neonConfig.fetchFunction = (url: string, init: { body: string }) => {
        if (init.body.includes('p_result_types => $6')) bodies.push(init.body);
        return fetch(url, init);
      };
      onTestFinished(() => void (neonConfig.fetchFunction = undefined));
      return bodies;
    }

    test(
      'stores each as enqueue does, whatever they have in common',
      { tags: 'slow' },
      async () => {
        const create = (round: string) =>
          Array.from({ length: 30 }, (_, n) => [
            mail.job(
              { n },
              {
                tags: [round],
                ...(n % 3 === 0 && { priority: 'high', dedupKey: round + (n % 2) }),
              },
            ),
            remind.job(undefined, { tags: [round, `"$1" \\ ${n}`], headers: { a: 'b' } }),
          ]).flat();
        const describeAll = (added: readonly Enqueued[]) =>
          Promise.all(
            added.map(async ({ id, outcome }) => {
              const { type, payload, priority, tags, headers } = (await stored(id))!;
              return {
                outcome,
                type,
                payload,
                priority,
                headers,
                tags: tags.filter((one) => one.length > 1),
              };
            }),
          );
        const inList = await describeAll(await jobs.transaction(db, create('a')));
        expect(inList).toEqual(await describeAll(await jobs.enqueue(create('b'))));
      },
    );

    test(
      'commits 20,000 in one finish, in at most twice their size',
      { tags: 'slow' },
      async () => {
        const given = Array.from(
          { length: 20_000 },
          (_, n) => [{ n }, { dedupKey: `mail:${n}`, tags: ['import:7'] }] as const,
        );
        const bodies = recordFinishes();
        handle = (ctx) =>
          ctx.finish(sql, [
            note('sent'),
            ...given.map(([payload, options]) => mail.job(payload, options)),
          ]);
        await jobs.enqueue(ship);
        expect((await work('ship')).body).toMatchObject({ outcome: 'succeeded' });
        expect(bodies.map((body) => (JSON.parse(body) as { queries: [] }).queries.length)).toEqual([
          4,
        ]);
        expect(bodies[0]!.length).toBeLessThanOrEqual(2 * JSON.stringify(given).length);
        const { rows } = await pool.query(
          `select count(distinct payload)::int from leasehold.jobs where tags = '{import:7}'`,
        );
        expect(rows).toEqual([{ count: 20_000 }]);
      },
    );

    const HUGE = 'x'.repeat(65 * 2 ** 20);
    test.for<[string, typeof handle, RegExp]>([
      ["Neon's queries", (ctx) => ctx.finish(sql, [note(HUGE)]), /66 MiB, and Neon accepts 64/],
      [
        "Drizzle's queries",
        (ctx) => ctx.finish(db, [db.insert(table).values({ note: HUGE })]),
        /64 MiB/,
      ],
      [
        'jobs',
        (ctx) =>
          ctx.finish(
            sql,
            Array.from({ length: 40 }, () =>
              remind.job(undefined, { headers: { a: HUGE.slice(0, 1e6) } }),
            ),
          ),
        /32 MiB/,
      ],
    ])('is refused unsent if its %s are too large, and not retried', async ([, run, message]) => {
      const bodies = recordFinishes();
      handle = run;
      const { id } = await jobs.enqueue(ship);
      await work('ship');
      expect(await stored(id)).toMatchObject({
        state: 'dead',
        last_error: { message: expect.stringMatching(message) },
      });
      expect(bodies).toEqual([]);
    });

    test("says so if a proxy's limit is lower", async () => {
      app.http.endpoint.faults.next({ kind: 'status', status: 413 }, { match: /notes/ });
      await expect(
        jobs.transaction(db, [db.insert(table).values({ note: 'a' })]),
      ).rejects.toMatchObject({
        code: 'invalid_request',
        message: expect.stringContaining('too large'),
      });
    });
  });
});
