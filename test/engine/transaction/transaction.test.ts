/** What `jobs.transaction` does when its caller makes a mistake, or when the connection breaks. */
import { neon } from '@neondatabase/serverless';
import { drizzle as drizzleOverHttp } from 'drizzle-orm/neon-http';
import { drizzle as drizzle1OverHttp } from 'drizzle-orm-1/neon-http';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';
import { z } from 'zod';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { useApp } from '../../support/app.ts';
import { openDriver } from './support/drivers.ts';
import { faultyPool } from './support/faulty-pool.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';

const send = defineJob({
  type: 'email.send',
  schema: z.object({ to: z.string() }),
  run: () => undefined,
});
const ADA = { to: 'ada' };

const { app, jobs, stored, wakeUps } = withJobs(await useApp({ jobs: [send] }));
const db = app.database;
await createNotes(db.pool);

test('a payload that does not fit its schema rolls everything back', async () => {
  const failing = jobs.transaction(db.pool, async (tx) => {
    await tx.query(`insert into notes (note) values ('order')`);
    await jobs.enqueue(send, { to: 7 } as unknown as typeof ADA, { tx });
  });
  await expect(failing).rejects.toMatchObject({
    code: 'invalid_request',
    problems: [{ path: 'payload.to' }],
  });
  expect(await notes(db.pool)).toEqual([]);
});

test('a call after the end is refused', async () => {
  const ended = await jobs.transaction(db.pool, async (tx) => ({ tx }));
  const id = uuidv7();
  await expect(jobs.enqueue(send, ADA, { id, ...ended })).rejects.toThrow(
    'This transaction has ended',
  );
  expect(await stored(id)).toBeNull();
});

test('calls that follow each other without await all belong to the transaction', async () => {
  const ids = [uuidv7(), uuidv7(), uuidv7()];
  await jobs.transaction(db.pool, async (tx) => {
    void (async () => {
      for (const id of ids) await jobs.enqueue(send, ADA, { id, tx });
    })();
  });
  const states = await Promise.all(ids.map(async (id) => (await stored(id))?.state));
  expect(states).toEqual(['queued', 'queued', 'queued']);
  expect(await wakeUps()).toEqual([0]);
});

test('an error that the callback has caught is reported at the end, because Postgres rolls back', async () => {
  const id = uuidv7();
  const failing = jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(send, ADA, { id, tx });
    await tx.query('insert into notes (note) values (null)').catch(() => undefined);
  });
  await expect(failing).rejects.toThrow('The transaction was rolled back');
  expect(await stored(id)).toBeNull();
});

test('a job starts although the answer to the commit was lost', async () => {
  const id = uuidv7();
  const after = (): Promise<never> => Promise.reject(new Error('connection lost'));
  const failing = jobs.transaction(faultyPool(db.pool, { after }), (tx) =>
    jobs.enqueue(send, ADA, { id, tx }),
  );
  await expect(failing).rejects.toThrow('connection lost');
  expect(await stored(id)).toMatchObject({ state: 'queued' });
  expect(await wakeUps()).toEqual([0]);
});

test('a connection that breaks fails the transaction, and not the process', async () => {
  const failing = jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(send, ADA, { tx });
    await tx.query('select pg_terminate_backend(pg_backend_pid())');
  });
  await expect(failing).rejects.toThrow(/terminat/);
  expect(await wakeUps()).toEqual([]);
  expect(await jobs.transaction(db.pool, async () => 'still works')).toBe('still works');
});

const SLOW = ['Drizzle 1.0 over postgres', 'Kysely', 'Prisma 7', 'Prisma 8'];
for (const name of ['pg', 'Drizzle over postgres', ...SLOW]) {
  test(
    `without the tables of Leasehold, the error over ${name} says what to do`,
    SLOW.includes(name) ? { tags: 'slow' } : {},
    async () => {
      const bare = new URL('/postgres', db.pgUrl).href;
      const driver = await openDriver(name, bare);
      const failing = driver.save(jobs, ({ enqueue }) => enqueue(send, ADA));
      await expect(failing).rejects.toMatchObject({
        code: 'schema_mismatch',
        message: expect.stringContaining('npx leasehold migrate') as string,
      });
      await driver.close();
    },
  );
}

describe('a client without transactions is refused, with a message that says what to do', () => {
  // The compiler refuses these too, so they arrive as another type.
  const transaction = async (client: unknown): Promise<unknown> =>
    await jobs.transaction(client as typeof db.pool, () => Promise.resolve());

  test('Neon over HTTP, also under Drizzle', async () => {
    const sql = neon(app.http.connectionString);
    for (const client of [sql, drizzleOverHttp(sql), drizzle1OverHttp({ client: sql })]) {
      await expect(transaction(client)).rejects.toThrow('pass a list of queries');
    }
  });

  test('anything else', async () => {
    const client = await db.pool.connect();
    for (const other of [client, undefined, null, 'postgres://…', {}]) {
      await expect(transaction(other)).rejects.toThrow('with a callback needs a pg Pool');
    }
    client.release();
  });
});
