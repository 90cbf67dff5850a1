/** Our statements in a transaction whose isolation level, role and other settings the app has chosen. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, onTestFinished, test } from 'vitest';

import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { createOpener, toAdapter } from '../../../shared/database/adapters.ts';
import type { JobContext } from '../../../shared/handlers/context.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, readClock } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { openDriver, toSerializable } from './support/drivers.ts';
import { createNotes, notes } from './support/notes.ts';
import { listLibraries } from './support/libraries.ts';

let script: (ctx: JobContext) => Promise<unknown>;
const book = defineJob({ type: 'book', maxAttempts: 1, run: (_job, ctx) => script(ctx) });
const booked = defineEvent({ type: 'booked', key: () => 'trip' });
const mail = defineJob({ type: 'mail', run: () => undefined });
const { app, jobs, work, stored } = withJobs(
  await useApp({ changesSchema: true, jobs: [book, mail] }),
);
const { pool, pgUrl } = app.database;

const TENANT = `tenant_${uuidv7().slice(-12)}`;
await createNotes(pool);
await pool.query(`
  create role ${TENANT};
  grant select, insert on notes to ${TENANT};
  alter table notes enable row level security;
  create policy own on notes using (note like 'own %');
  create function check_role() returns trigger language plpgsql as $$
    begin assert current_setting('role') = '${TENANT}' and current_user = '${TENANT}'; return null; end $$;
  create constraint trigger check_role after insert on notes initially deferred
    for each row when (new.note like 'own %') execute function check_role()`);

const execute = (tx: unknown, text: string) => toAdapter(tx).run({ text, values: [] });
const write = async (tx: unknown, note: string) => {
  await execute(tx, `insert into public.notes (note) values ('${note}')`);
};
const SUCCEEDED = { state: 'succeeded' };

async function run(handler: typeof script) {
  script = handler;
  const { id } = await jobs.enqueue(book);
  await work('book');
  return await stored(id);
}

async function readLogs(id: unknown): Promise<unknown[]> {
  const text = `select value ->> 'message' as message from leasehold.output_chunks where job_id = $1 and kind = 'log' order by position`;
  return (await pool.query<{ message: unknown }>(text, [id])).rows.map(({ message }) => message);
}

for (const [library, group] of listLibraries({ tags: 'release' }))
  test(
    `with ${library}, steps and \`finish\` commit once at serializable, as a tenant, with output and concurrent steps`,
    group,
    async () => {
      const driver = await openDriver(library, pgUrl);
      onTestFinished(() => driver.close());
      const [db, transaction] = [driver.db as pg.Pool, toSerializable(library)];
      const job = await run(async (ctx) => {
        const begun = Promise.withResolvers<void>();
        const save = (note: string) => async (tx: unknown) => {
          await execute(tx, `set local role ${TENANT}`);
          await write(tx, `own ${note}`);
          begun.resolve();
          ctx.log.info(note);
          ctx.progress(note);
        };
        await Promise.all([
          ctx.transaction('a', db, save('step'), { transaction }),
          ctx.transaction('b', db, save('step'), { transaction }),
          ctx.step('plain', () => begun.promise),
        ]);
        await ctx.finish(db, save('end'), transaction);
      });
      expect(job).toMatchObject(SUCCEEDED);
      expect(await notes(pool)).toEqual(['own step', 'own step', 'own end']);
      expect(await readLogs(job?.id)).toEqual(['step', 'step', 'end']);

      const adding = driver.begin(async ({ tx }) => {
        await execute(tx, `set local role ${TENANT}`);
        await jobs.enqueue(mail, undefined, { tx });
      });
      await expect(adding).rejects.toThrow(`select leasehold.grant_role('producer', '<role>');`);
    },
  );

for (const isolationLevel of ['repeatable read', 'serializable'] as const) {
  describe(
    `at ${isolationLevel}`,
    isolationLevel === 'repeatable read' ? { tags: 'slow' } : {},
    () => {
      /** A step commits after the transaction's first snapshot. The level is only the pool's default. */
      async function runBesideStep(more?: (ctx: JobContext) => void) {
        const options = `-c default_transaction_isolation=${isolationLevel.replace(' ', '\\ ')}`;
        const db = new pg.Pool({ connectionString: pgUrl, options });
        onTestFinished(() => db.end());
        let runs = 0;
        const job = await run(async (ctx) => {
          const begun = Promise.withResolvers<void>();
          const plain = ctx.step('plain', () => begun.promise);
          await ctx.transaction('save', db, async (tx) => {
            await write(tx, `run ${(runs += 1)}`);
            more?.(ctx);
            begun.resolve();
            await plain;
          });
        });
        return { job, runs };
      }

      test('a step that is newer than the snapshot repeats the transaction, and is not taken for a failover', async () => {
        expect(await runBesideStep()).toMatchObject({ job: SUCCEEDED, runs: 2 });
        expect(await notes(pool)).toEqual(['run 2']);
      });

      test(
        'a callback that has streamed is not repeated within its attempt',
        { tags: 'slow' },
        async () => {
          const { job, runs } = await runBesideStep((ctx) => ctx.stream('Hello'));
          expect(JSON.stringify(job)).toContain('Pass the isolation level');
          expect([runs, await notes(pool)]).toEqual([1, []]);
        },
      );

      test('a cancel during the callback rolls it back, without a repeat', async () => {
        let runs = 0;
        const job = await run((ctx) =>
          ctx.finish(
            pool,
            async (tx) => {
              await write(tx, `run ${(runs += 1)}`);
              await jobs.cancel(ctx.lease.jobId, { tx: null });
            },
            { isolationLevel },
          ),
        );
        expect([job?.state, runs, await notes(pool)]).toEqual(['cancelled', 1, []]);
      });

      test('concurrent jobs all succeed in their first attempt', { tags: 'slow' }, async () => {
        const transaction = { isolationLevel };
        script = async (ctx) => {
          await ctx.transaction('save', pool, (tx) => write(tx, 'step'), { transaction });
          await ctx.finish(pool, (tx) => ctx.enqueue(mail, undefined, { tx }), transaction);
        };
        const added = await jobs.enqueue(Array.from({ length: 8 }, () => book.job()));
        await Promise.all(added.map(() => work('book')));
        for (const { id } of added) expect(await stored(id)).toMatchObject(SUCCEEDED);
        expect(await notes(pool)).toHaveLength(8);
      });
    },
  );
}

const RUN_AT = new Date(Date.now() + 86_400_000);
type Target = { readonly id: string; readonly key: string; readonly tx: object };
const WRITES: [string, string[], (target: Target) => Promise<unknown>][] = [
  [
    'enqueue',
    ['producer'],
    async ({ tx }) =>
      expect(
        await jobs.enqueue(mail, undefined, { runAt: RUN_AT, orderingKey: 'a', tx }),
      ).toMatchObject({ runAt: RUN_AT }),
  ],
  ['publish', ['producer'], ({ tx }) => jobs.publish(booked, undefined, { tx })],
  ['sendSignal', ['signaler'], ({ id, tx }) => jobs.sendSignal(id, 'go', 1, { tx })],
  [
    'sendSignal by key',
    ['signaler', 'reader'],
    ({ key, tx }) => jobs.sendSignal({ job: mail, dedupKey: key }, 'go', 1, { tx }),
  ],
  [
    'sendSignal by unique key',
    ['signaler', 'reader'],
    ({ key, tx }) => jobs.sendSignal({ job: mail, uniqueKey: key }, 'go', 1, { tx }),
  ],
  ['reschedule', ['operator'], ({ id, tx }) => jobs.reschedule(id, { runAt: RUN_AT, tx })],
  ['cancel', ['operator'], ({ id, tx }) => jobs.cancel(id, { tx })],
  [
    'cancel by key',
    ['operator'],
    ({ key, tx }) => jobs.cancel({ job: mail, dedupKey: key }, { tx }),
  ],
  [
    'schedules',
    ['operator'],
    async ({ key, tx }) => {
      await jobs.schedules.upsert(key, mail, { cron: '0 6 * * *', tx });
      await jobs.schedules.pause(key, { tx });
      await jobs.schedules.resume(key, { tx });
      await jobs.schedules.delete(key, { tx });
    },
  ],
];
const ODD_SETTINGS = `set transaction isolation level serializable; set constraints all immediate;
  set local search_path = ''; set local timezone = 'Asia/Kathmandu'; set local datestyle = 'SQL, DMY';
  set local intervalstyle = iso_8601; set local standard_conforming_strings = off; set local extra_float_digits = -15;
  set local row_security = off; set local array_nulls = off; set local statement_timeout = '20s'; set local lock_timeout = '5s'`;

test.each(WRITES)(
  '%s asks for %j, and then works with odd settings',
  async (_name, roles, call) => {
    const ours = (use: (tx: pg.PoolClient) => Promise<void>) => jobs.transaction(pool, use);
    for (const transact of [ours, createOpener(pool)]) {
      const key = uuidv7();
      const { id } = await jobs.enqueue(mail, undefined, { dedupKey: key });
      await pool.query(`create role "${key}"`);
      const attempt = () =>
        transact(async (tx) => {
          await tx.query(`${ODD_SETTINGS}; set local role "${key}"`);
          await call({ id, key, tx });
        });
      for (const role of roles) {
        const grant = `select leasehold.grant_role('${role}', '<role>');`;
        await expect(attempt()).rejects.toThrow(grant);
        await pool.query(grant.replace('<role>', key));
      }
      await attempt();
    }
  },
);

test('a step and `finish` work with odd settings and type parsers', { tags: 'slow' }, async () => {
  const getTypeParser = (oid: number) => (oid === 25 ? String : () => 'parsed by the app');
  const db = new pg.Pool({ connectionString: pgUrl, types: { getTypeParser } });
  onTestFinished(() => db.end());
  const save = (tx: pg.PoolClient) => tx.query(ODD_SETTINGS).then(() => 'a \\ b');
  const job = await run(async (ctx) => {
    const first = await ctx.transaction('save', db, save);
    await ctx.finish(db, async (tx) => [first, await save(tx)]);
  });
  expect(job).toMatchObject({ ...SUCCEEDED, result: ['a \\ b', 'a \\ b'] });
});

test('`finish` asks for `worker` if the connection lacks it too', { tags: 'slow' }, async () => {
  const db = new pg.Pool({ connectionString: pgUrl, options: `-c role=${TENANT}` });
  onTestFinished(() => db.end());
  const job = await run((ctx) => ctx.finish(db, (tx) => write(tx, 'own end')));
  expect(JSON.stringify(job)).toContain(`grant_role('worker', '<role>')`);
  expect(await notes(pool)).toEqual([]);
});

test.each([
  ['set transaction read only', 'read-only transaction'],
  [`set local role ${TENANT}; insert into notes (note) values ('foreign')`, 'row-level security'],
])('Postgres explains its own refusal (%#)', { tags: 'slow' }, async (text, reason) => {
  const job = await run((ctx) =>
    ctx.finish(pool, async (tx) => {
      await tx.query(text);
    }),
  );
  expect(JSON.stringify(job)).toContain(reason);
});

test('an event gets the time of its commit, also if constraints are immediate', async () => {
  const { id } = await jobs.transaction(pool, async (tx) => {
    await tx.query('set constraints all immediate');
    const event = await jobs.publish(booked, undefined, { tx });
    await advanceClock(pool, '1 s');
    return event;
  });
  const { rows } = await pool.query<{ at: Date }>(
    'select at from leasehold.keyed_events where id = $1',
    [id],
  );
  expect(Number(rows[0]?.at)).toBeCloseTo(Number(await readClock(pool)), -2);
});
