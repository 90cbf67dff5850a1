import pg from 'pg';
import postgres from 'postgres';
import { describe, expect, test } from 'vitest';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';
import { poolerBinary } from '../../support/pooler.ts';
import { testPooler, testServer } from '../../support/server.ts';

const { user } = await testServer();
const pooler = poolerBinary() === undefined ? undefined : await testPooler();
const CLIENTS = 20;
const ROUNDS = Array.from({ length: CLIENTS * 5 }, (_, round) => `round ${round}`);
const send = defineJob({ type: 'email.send' });

const { app, jobs } = withJobs(await useApp({ jobs: [send] }));
await createNotes(app.database.pool);

describe.runIf(poolerBinary() !== undefined)('behind PgBouncer in transaction mode', () => {
  const address = (): { host: string; port: number; user: string; database: string } => ({
    host: '',
    port: 0,
    ...pooler,
    user,
    database: app.database.name,
  });

  test('postgres (Postgres.js) adds jobs with prepared statements off', async () => {
    const sql = postgres({ ...address(), prepare: false, max: CLIENTS });
    const added = await Promise.all(
      ROUNDS.map((note) =>
        jobs.transaction(sql, async (tx) => {
          await tx`insert into notes (note) values (${note})`;
          return await jobs.enqueue(send, undefined, { tx });
        }),
      ),
    );
    await sql.end();
    expect(await saved()).toEqual({
      notes: ROUNDS.toSorted(),
      ids: added.map(({ id }) => id).toSorted(),
    });
  });

  test('pg adds jobs', async () => {
    const pool = new pg.Pool({ ...address(), max: CLIENTS });
    const added = await Promise.all(
      ROUNDS.map((note) =>
        jobs.transaction(pool, async (tx) => {
          await tx.query('insert into notes (note) values ($1)', [note]);
          return await jobs.enqueue(send, undefined, { tx });
        }),
      ),
    );
    await pool.end();
    expect(await saved()).toEqual({
      notes: ROUNDS.toSorted(),
      ids: added.map(({ id }) => id).toSorted(),
    });
  });
});

async function saved(): Promise<{ notes: string[]; ids: string[] }> {
  const { pool } = app.database;
  const { rows } = await pool.query<{ id: string }>('select id from leasehold.jobs order by id');
  return { notes: (await notes(pool)).toSorted(), ids: rows.map(({ id }) => id) };
}
