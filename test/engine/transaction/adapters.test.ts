/** The same promises must hold with every supported database library. */
import { inspect } from 'node:util';
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { readText, toAdapter } from '../../../shared/database/adapters.ts';
import type { JobContext } from '../../../shared/handlers/context.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import { unchecked } from '../../../shared/lib/standard-schema.ts';
import type { OutboxEventDetails } from '../../../shared/api/outbox.ts';
import { newEvent, toPublishArgs } from '../outbox/support/outbox.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
import { openDriver, toSerializable } from './support/drivers.ts';
import type { Driver, OpenForJobs } from './support/drivers.ts';
import type { createPrisma8Client } from './support/prisma-8-client.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';
import { listLibraries } from './support/libraries.ts';

/** Values that some drivers encode in their own way. */
const PAYLOADS: readonly JsonValue[] = [
  [],
  [1, 'two', null, [3, [4]]],
  ['{"a": 1}', '{1,2}'],
  { list: [], nested: { list: [[]] } },
  '1',
  '"quoted"',
  '{"looks": "like json"}',
  '2026-11-30T08:00:00.000Z',
  null,
  true,
  0,
  'ünïcödé 🚀 \\ \' " $1 \t\n',
];

const send = defineJob({
  type: 'email.send',
  schema: unchecked<JsonValue>(),
  run: () => undefined,
});
/** Replaced by each test that runs a job. */
let handle: (context: JobContext) => unknown;
const ship = defineJob({ type: 'ship', run: (_job, context) => handle(context) });

const {
  app,
  jobs,
  stored: readJob,
  wakeUps,
  work,
} = withJobs(await useApp({ jobs: [send, ship] }));
await createNotes(app.database.pool);
// The commit itself fails on two equal notes.
await app.database.pool.query('alter table notes add unique (note) deferrable initially deferred');

test('the tx of a pg pool reports a late query to its callback or query object', async () => {
  const tx = await jobs.transaction(app.database.pool, async (client) => client);
  const errors = await Promise.all([
    tx.query('select').catch((error: unknown) => error),
    new Promise((resolve) => tx.query('select', resolve)),
    new Promise((resolve) => tx.query(new pg.Query('select')).on('error', resolve)),
  ]);
  for (const error of errors) expect(String(error)).toContain('rolled back or ended early');
});

for (const [name, group] of listLibraries({ tags: 'slow' }))
  describe(`with ${name}`, group, () => {
    let driver: Driver;
    beforeAll(async () => {
      driver = await openDriver(name, app.database.pgUrl);
    });
    afterAll(() => driver.close());

    test('a job and a row of the caller are committed together, and then the job is started', async () => {
      const added = await driver.save(jobs, async ({ enqueue, write }) => {
        await write('order');
        const job = await enqueue(send, { to: 'ada' }, { maxAttempts: 7, tags: ['a', 'b'] });
        expect(await readJob(job.id)).toBeNull();
        await app.backgroundDone();
        expect(app.launched).toEqual([]);
        return job;
      });
      expect(await wakeUps()).toEqual([0]);
      const stored = await readJob(added.id);
      expect(stored).toMatchObject({
        state: 'queued',
        created_by: 'app',
        payload: { to: 'ada' },
        max_attempts: 7,
        tags: ['a', 'b'],
      });
      expect(added).toEqual({
        id: added.id,
        outcome: 'created',
        runAt: new Date(stored?.run_at ?? ''),
      });
      expect(await notes(app.database.pool)).toEqual(['order']);
    });

    test('S4.1 an event and a row of the caller are committed together', async () => {
      const event = newEvent({
        aggregateId: uuidv7(),
        payload: [[], '1', { 'ünï $1': [null, '{1,2}'] }],
        schemaVersion: 3,
        headers: { traceparent: '00-a' },
        occurredAt: '2026-01-02T03:04:05.678Z',
      });
      const appended = await driver.save(jobs, async ({ publish, write }) => {
        await write('order');
        return await publish(...toPublishArgs(event));
      });
      const stored: OutboxEventDetails | null = await callValue(
        app.database.sql,
        'get_outbox_event',
        { event_id: event.id },
      );
      expect(stored).toMatchObject({
        payload: event.payload,
        schema_version: 3,
        headers: { traceparent: '00-a' },
        occurred_at: '2026-01-02T03:04:05.678Z',
        created_by: 'app',
      });
      expect(appended).toEqual({
        id: event.id,
        jobs: [],
        outbox: { outcome: 'appended', version: 1 },
      });
      expect(await notes(app.database.pool)).toEqual(['order']);
    });

    test.each(['the callback', 'a refused job', 'the commit itself'])(
      'after an error of %s nothing exists',
      async (fault) => {
        const [id, event] = [uuidv7(), newEvent({ aggregateId: uuidv7() })];
        const failing = driver.save(jobs, async ({ enqueue, publish, write }) => {
          await write('order');
          await publish(...toPublishArgs(event));
          await enqueue(send, null, { id });
          if (fault === 'the callback') throw new Error('no stock');
          if (fault === 'a refused job') await enqueue(send, null, { orderingKey: '' });
          else await write('order');
        });
        const error: unknown = await failing.catch((thrown: unknown) => thrown);
        const expected = { 'the callback': 'no stock', 'a refused job': 'ordering_key' }[fault];
        expect(inspect(error, { depth: 6 })).toContain(expected ?? 'notes_note_key');
        expect(await readJob(id)).toBeNull();
        expect(
          await callValue(app.database.sql, 'get_outbox_event', { event_id: event.id }),
        ).toBeNull();
        expect(await notes(app.database.pool)).toEqual([]);
        // After a failed commit the outcome is unknown, so the service looks for the job.
        expect(await wakeUps()).toHaveLength(fault === 'the commit itself' ? 1 : 0);
      },
    );

    describe.each<[string, (open: OpenForJobs) => Promise<void>]>([
      [
        'has caught a database error',
        ({ execute }) => execute('select 1 / 0').catch(() => undefined),
      ],
      ['has ended the transaction', ({ execute }) => execute('rollback')],
      ['is in another transaction', ({ execute }) => execute('rollback and chain')],
    ])('if the callback %s', (_fault, breakTransaction) => {
      const ENDED = {
        code: 'database_error',
        message: expect.stringContaining('rolled back') as string,
      };
      const run = async (open: OpenForJobs): Promise<void> => {
        await open.write('order');
        await breakTransaction(open);
      };

      test('`enqueue` and `publish` throw, and write nothing', async () => {
        const [id, event] = [uuidv7(), newEvent({ aggregateId: uuidv7() })];
        const errors: unknown[] = [];
        const failing = driver.save(jobs, async (open) => {
          await run(open);
          await open.enqueue(send, null, { id }).catch((error: unknown) => errors.push(error));
          await open.publish(...toPublishArgs(event)).catch((error: unknown) => errors.push(error));
        });
        await expect(failing).rejects.toMatchObject(ENDED);
        expect(errors).toMatchObject([ENDED, ENDED]);
        expect(await readJob(id)).toBeNull();
        expect(
          await callValue(app.database.sql, 'get_outbox_event', { event_id: event.id }),
        ).toBeNull();
      });

      test('the transaction and the inbox throw, although no call of ours follows', async () => {
        await expect(driver.save(jobs, run)).rejects.toMatchObject(ENDED);
        await expect(driver.receive(jobs, uuidv7(), run)).rejects.toMatchObject(ENDED);
      });

      test.each(['finish', 'step'] as const)('`%s` records no success', async (call) => {
        const { id } = await jobs.enqueue(ship, undefined, { maxAttempts: 1 });
        handle = (context) => driver[call](context, run);
        await work('ship');
        expect(await readJob(id)).toMatchObject({ state: 'dead' });
      });
    });

    test('the callback can choose the isolation level, and recover with a savepoint', async () => {
      const { id } = await driver.save(jobs, async ({ enqueue, execute }) => {
        await execute('set transaction isolation level serializable');
        await execute('savepoint mine');
        // Postgres.js fails its transaction after any error, unless its own `savepoint` is used.
        if (!/postgres/.test(name)) await execute('select 1 / 0').catch(() => undefined);
        await execute('rollback to mine');
        return await enqueue(send, null);
      });
      expect(await readJob(id)).toMatchObject({ state: 'queued' });
    });

    test('`transaction`, `finish` and a step pass the options of the library on', async () => {
      const db = driver.db as pg.Pool;
      const options = toSerializable(name);
      const levels: unknown[] = [];
      const run = async (tx: unknown): Promise<void> => {
        const text = `select current_setting('transaction_isolation') as level`;
        levels.push(readText(await toAdapter(tx).run({ text, values: [] })));
      };
      await jobs.transaction(db, run, options);
      const { id } = await jobs.enqueue(ship);
      handle = async (context) => {
        await context.transaction('step', db, run, { transaction: options });
        await context.finish(db, run, options);
      };
      await work('ship');
      expect(levels).toEqual(Array(3).fill('serializable'));
      expect(await readJob(id)).toMatchObject({ state: 'succeeded', result: null });
    });

    test('queries that outlive a failed callback write nothing', async () => {
      let branches: Promise<unknown> | undefined;
      let writeLater: OpenForJobs['write'] | undefined;
      const failing = driver.save(jobs, async ({ execute, write }) => {
        writeLater = write;
        branches = Promise.allSettled([
          execute('select 1').then(() => write('during the rollback')),
          ...['first', 'second', 'third'].map(write),
        ]);
        throw new Error('no stock');
      });
      await expect(failing).rejects.toThrow('no stock');
      await branches;
      await expect(writeLater?.('after the rollback')).rejects.toBeInstanceOf(Error);
      expect(await notes(app.database.pool)).toEqual([]);
    });

    test('a query that the library is still preparing when the callback fails writes nothing', async () => {
      for (let ticks = 0; ticks < 50; ticks += 1) {
        let writing: Promise<unknown> | undefined;
        const failing = driver.save(jobs, async ({ write }) => {
          const wait = async (count: number) => {
            for (let left = count; left > 0; left -= 1) await Promise.resolve();
          };
          writing = Promise.allSettled([wait(ticks).then(() => write(`after ${ticks} ticks`))]);
          await wait(20);
          throw new Error('no stock');
        });
        await expect(failing).rejects.toThrow('no stock');
        await writing;
      }
      expect(await notes(app.database.pool)).toEqual([]);
    });

    test.for([name].filter((one) => /postgres|Drizzle/.test(one)))(
      'a nested transaction works, but cannot outlive the callback',
      async () => {
        const nest = (tx: unknown, note: string, before?: () => Promise<unknown>) =>
          (tx as Record<string, (run: unknown) => Promise<void>>)[
            /Drizzle/.test(name) ? 'transaction' : 'savepoint'
          ]!(async (inner: unknown) => {
            await before?.();
            await toAdapter(inner).run({
              text: 'insert into notes (note) values ($1)',
              values: [note],
            });
          });
        let late: Promise<void> | undefined;
        const saving: Promise<void> = driver.save(jobs, async ({ tx }) => {
          await nest(tx, 'kept');
          await new Promise<void>((resolve) => {
            late = nest(tx, 'late', () => {
              resolve();
              return saving;
            });
          });
        });
        await saving;
        await expect(late).rejects.toBeInstanceOf(Error);
        expect(await notes(app.database.pool)).toEqual(['kept']);
      },
    );

    test.for([name].filter((one) => one === 'Prisma 8'))(
      'a nested transaction takes its own jobs back, and nothing commits while one is open',
      async () => {
        const db = driver.db as ReturnType<typeof createPrisma8Client>;
        const [kept, undone, lost] = [uuidv7(), uuidv7(), uuidv7()];
        await jobs.transaction(db, async (outer) => {
          await outer.transaction((tx) => jobs.enqueue(send, null, { id: kept, tx }));
          const failing = outer.transaction(async (tx) => {
            await jobs.enqueue(send, null, { id: undone, tx });
            throw new Error('no stock');
          });
          await expect(failing).rejects.toThrow('no stock');
        });
        const leaving = jobs.transaction(db, async (tx) => {
          await jobs.enqueue(send, null, { id: lost, tx });
          await new Promise((isOpen) => void tx.transaction(() => new Promise(isOpen)));
        });
        await expect(leaving).rejects.toMatchObject({
          cause: { code: 'RUNTIME.TRANSACTION_SUSPENDED' },
        });
        const stored = await Promise.all([kept, undone, lost].map((id) => readJob(id)));
        expect(stored).toMatchObject([{ state: 'queued' }, null, null]);
      },
    );

    test.for([name].filter((one) => /Drizzle(?:.* over pg)?$|Prisma 8/.test(one)))(
      'a broken connection fails the transaction without crashing the process',
      async () => {
        const failing = driver.save(jobs, ({ execute }) =>
          execute('select pg_terminate_backend(pg_backend_pid())'),
        );
        await expect(failing).rejects.toBeInstanceOf(Error);
        await driver.save(jobs, ({ write }) => write('next'));
        expect(await notes(app.database.pool)).toEqual(['next']);
      },
    );

    test('a call without await still belongs to the transaction', async () => {
      const [kept, lost] = [uuidv7(), uuidv7()];
      await driver.save(jobs, async ({ enqueue, write }) => {
        void enqueue(send, null, { id: kept });
        await write('order');
      });
      expect(await readJob(kept)).toMatchObject({ state: 'queued' });
      let late: Promise<unknown> | undefined;
      const failing = driver.save(jobs, async ({ enqueue }) => {
        late = enqueue(send, null, { id: lost });
        throw new Error('no stock');
      });
      await expect(failing).rejects.toThrow('no stock');
      await late?.catch(() => undefined);
      expect(await readJob(lost)).toBeNull();
    });

    test('JSON arrives unchanged, including lists and texts that look like JSON', async () => {
      const ids = await driver.save(jobs, async ({ enqueue }) => {
        const added: string[] = [];
        for (const payload of PAYLOADS) added.push((await enqueue(send, payload)).id);
        return added;
      });
      const { rows } = await app.database.pool.query<{ payload: string }>(
        `select j.payload::text from leasehold.jobs j
       join unnest($1::uuid[]) with ordinality i (id, ord) on i.id = j.id order by i.ord`,
        [ids],
      );
      expect(rows.map(({ payload }) => JSON.parse(payload) as JsonValue)).toEqual(PAYLOADS);
    });

    test('a job finishes together with its changes and its next job', async () => {
      const { id } = await jobs.enqueue(ship);
      const next = uuidv7();
      handle = async (context) => {
        await driver.finish(context, async ({ enqueue, write }) => {
          await write('shipped');
          await enqueue(send, null, { id: next });
          return ['a', ['b'], '1'];
        });
        return 'not stored';
      };
      expect((await work('ship')).body).toMatchObject({ outcome: 'succeeded' });
      expect(await readJob(id)).toMatchObject({
        state: 'succeeded',
        result: ['a', ['b'], '1'],
      });
      expect(await readJob(next)).toMatchObject({ state: 'queued' });
      expect(await notes(app.database.pool)).toEqual(['shipped']);
    });

    test('a job that lost its lease saves nothing', async () => {
      const { id } = await jobs.enqueue(ship);
      handle = async (context) => {
        await expireLease(app.database.pool, id);
        await driver.finish(context, ({ write }) => write('late'));
      };
      expect((await work('ship')).body).toMatchObject({ outcome: 'lease_lost' });
      expect(await notes(app.database.pool)).toEqual([]);
      expect((await jobs.cancel(id)).outcome).toBe('cancelled');
    });
  });
