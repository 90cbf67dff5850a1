/** Neon over HTTP. A transaction is one batch, and its answer can get lost. */
import { neon } from '@neondatabase/serverless';
import { sql as drizzleTag } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/neon-http';
import { withReplicas } from 'drizzle-orm/pg-core';
import { sql as drizzle1Tag } from 'drizzle-orm-1';
import { drizzle as drizzle1 } from 'drizzle-orm-1/neon-http';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { JobContext } from '../../../shared/handlers/context.ts';
import { defineEvent } from '../../../shared/jobs/define-event.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';

const send = defineJob({
  type: 'email.send',
  schema: z.object({ to: z.array(z.string()) }),
  run: () => undefined,
});
const placed = defineEvent({
  type: 'order.placed',
  schema: z.object({ order: z.string() }),
  outbox: { aggregateType: 'order', aggregateId: ({ order }) => order },
});
const pack = defineJob({ type: 'pack', on: [placed] });
const ADA = { to: ['ada', '1'] };
/** Replaced by each test that runs a job. */
let handle: (context: JobContext) => unknown;
const ship = defineJob({ type: 'ship', run: (_job, context) => handle(context) });

const { app, jobs, stored, wakeUps, work } = withJobs(
  await useApp({ changesSchema: true, jobs: [send, ship, pack] }),
);
const sql = neon(app.http.connectionString);
await createNotes(app.database.pool);

const allNotes = (): Promise<string[]> => notes(app.database.pool);

describe('jobs.transaction with a list', () => {
  test('S4.1 saves rows, jobs and events together, and answers in their order', async () => {
    const event = { id: uuidv7() };
    const [rows, job, published] = await jobs.transaction(sql, [
      sql`insert into notes (note) values ('order') returning note`,
      send.job(ADA, { delay: '1 s' }),
      placed.event({ order: uuidv7() }, event),
    ]);
    expect(rows).toEqual([{ note: 'order' }]);
    expect(job.outcome).toBe('created');
    expect(await stored(job.id)).toMatchObject({ payload: ADA, created_by: 'app' });
    expect(published).toMatchObject({
      id: event.id,
      jobs: [{ type: 'pack', outcome: 'created' }],
      outbox: { outcome: 'appended', version: 1 },
    });
    expect(
      await callValue(app.database.sql, 'get_outbox_event', { event_id: event.id }),
    ).not.toBeNull();
    expect(await wakeUps()).toEqual([0]);
  });

  test('works with Drizzle on the same driver', async () => {
    const db = drizzle(sql);
    const [, job] = await jobs.transaction(db, [
      db.execute(drizzleTag`insert into notes (note) values ('order')`),
      send.job(ADA),
    ]);
    expect(await stored(job.id)).toMatchObject({ payload: ADA });
    expect(await allNotes()).toEqual(['order']);
  });

  test("works with Drizzle's replicas, and runs on the primary", async () => {
    const db = withReplicas(drizzle(sql), [drizzle.mock() as never]);
    const [, job] = await jobs.transaction(db, [
      db.execute(drizzleTag`insert into notes (note) values ('order')`),
      send.job(ADA),
    ]);
    expect(await stored(job.id)).toMatchObject({ payload: ADA });
    expect(await allNotes()).toEqual(['order']);
  });

  test('works with Drizzle 1.0 on the same driver', async () => {
    const db = drizzle1({ client: sql });
    const [, job] = await jobs.transaction(db, [
      db.execute(drizzle1Tag`insert into notes (note) values ('order')`),
      send.job(ADA),
    ]);
    expect(await stored(job.id)).toMatchObject({ payload: ADA });
    expect(await allNotes()).toEqual(['order']);
  });

  test('S4.1 saves nothing if one part fails', async () => {
    const [id, event] = [uuidv7(), { id: uuidv7() }];
    const failing = jobs.transaction(sql, [
      send.job(ADA, { id }),
      placed.event({ order: uuidv7() }, event),
      sql`insert into notes (note) values (null)`,
    ]);
    await expect(failing).rejects.toMatchObject({ code: '23502' });
    expect(await stored(id)).toBeNull();
    expect(
      await callValue(app.database.sql, 'get_outbox_event', { event_id: event.id }),
    ).toBeNull();
    const refused = jobs.transaction(sql, [
      sql`insert into notes (note) values ('order')`,
      send.job(ADA, { orderingKey: '' }),
    ]);
    await expect(refused).rejects.toMatchObject({ code: 'invalid_request' });
    const wrong = jobs.transaction(sql, [
      sql`insert into notes (note) values ('order')`,
      send.job({ to: 'ada' } as unknown as typeof ADA),
    ]);
    await expect(wrong).rejects.toMatchObject({ code: 'invalid_request' });
    expect(await allNotes()).toEqual([]);
    expect(await wakeUps()).toEqual([]);
  });

  test('reads the answer in every format that the driver supports', async () => {
    const url = app.http.connectionString;
    const [id, at] = [uuidv7(), new Date(Date.now() + 60_000)];
    const added = await Promise.all([
      jobs.transaction(neon(url, { arrayMode: true }), [send.job(ADA, { id, runAt: at })]),
      jobs.transaction(neon(url, { fullResults: true }), [send.job(ADA, { id, runAt: at })]),
      jobs.transaction(neon(url, { arrayMode: true, fullResults: true }), [
        send.job(ADA, { id, runAt: at }),
      ]),
    ]);
    expect(added.map(([job]) => [job.id, job.runAt])).toEqual([1, 2, 3].map(() => [id, at]));
  });

  test('rejects a client that takes callbacks, and says what to pass', async () => {
    const { pool } = app.database;
    await expect(jobs.transaction(pool as never, [send.job(ADA)])).rejects.toThrow(
      'pass a callback in place of the list',
    );
  });

  test('a job starts although the answer was lost', async () => {
    const id = uuidv7();
    app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /enqueue/ });
    await expect(jobs.transaction(sql, [send.job(ADA, { id })])).rejects.toThrow(/./);
    expect(await stored(id)).toMatchObject({ state: 'queued' });
    expect(await wakeUps()).toEqual([0]);
  });
});

describe('finish with a list', () => {
  const finish = (context: JobContext, note: string): Promise<unknown> =>
    context.finish(sql, [sql`insert into notes (note) values (${note})`], { note });

  test('finishes the job with its changes', async () => {
    const { id } = await jobs.enqueue(ship);
    handle = (context) => finish(context, 'shipped');
    expect((await work('ship')).body).toMatchObject({ outcome: 'succeeded' });
    expect(await stored(id)).toMatchObject({ result: { note: 'shipped' } });
    expect(await allNotes()).toEqual(['shipped']);
  });

  test('works at serializable after a change of role, which needs a grant only to add jobs', async () => {
    const { id } = await jobs.enqueue(ship);
    const queries = [
      sql`set local role pg_write_all_data`,
      sql`insert into notes (note) values ('shipped')`,
    ];
    handle = (context) => context.finish(sql, queries, 1, { isolationLevel: 'Serializable' });
    await work('ship');
    expect(await stored(id)).toMatchObject({ state: 'succeeded', result: 1 });
    await expect(jobs.transaction(sql, [...queries, send.job(ADA)])).rejects.toThrow(
      "grant_role('producer'",
    );
    expect(await allNotes()).toEqual(['shipped']);
  });

  test.each(['drop_after_commit', 'truncate', 'drop_before'] as const)(
    'saves the changes once after %s',
    async (kind) => {
      await jobs.enqueue(ship);
      app.http.endpoint.faults.next({ kind }, { match: /leasehold\.complete/ });
      handle = (context) => finish(context, 'shipped');
      expect((await work('ship')).body).toMatchObject({ outcome: 'succeeded' });
      expect(await allNotes()).toEqual(['shipped']);
    },
  );

  test('a job that lost its lease saves nothing', async () => {
    const { id } = await jobs.enqueue(ship);
    handle = async (context) => {
      await expireLease(app.database.pool, id);
      await finish(context, 'late');
    };
    expect((await work('ship')).body).toMatchObject({ outcome: 'lease_lost' });
    expect(await allNotes()).toEqual([]);
  });
});
