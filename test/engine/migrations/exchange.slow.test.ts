/** A migration replaces routines while calls are running. A running call ends in the old routine. */
import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { migrate } from '../../../infra/migrate.ts';
import { createNextRelease } from './support/next-release.ts';
import { testServer } from '../../support/server.ts';

const { url: server } = await testServer();
const nextRelease = await createNextRelease();
afterAll(() => nextRelease.remove());

let admin: pg.Client;
let pool: pg.Pool;
let url: string;
let name: string;
let serial = 0;
beforeAll(async () => {
  admin = new pg.Client({ connectionString: `${server}/postgres` });
  await admin.connect();
});
afterAll(() => admin.end());
beforeEach(async () => {
  serial += 1;
  name = `exchange_${process.pid}_${serial}`;
  url = `${server}/${name}`;
  await admin.query(`create database ${name}`);
  await migrate({ connectionString: url });
  pool = new pg.Pool({ connectionString: url });
  pool.on('error', () => undefined); // an idle connection that the end of its database cut
  // The routine of an earlier release, with fewer columns. It waits for the advisory lock.
  await pool.query(`
    drop function leasehold.complete;
    create function leasehold.complete(
      p_job_id uuid, p_owner text, p_fencing_token bigint, p_result jsonb default null, p_result_problem text default null,
      p_raise boolean default false
    ) returns table (outcome text) language plpgsql as $$
    begin
      perform pg_advisory_xact_lock_shared(1);
      return query select 'by the old one'::text;
    end $$`);
});
afterEach(async () => {
  await pool.end();
  await admin.query(`drop database ${name} with (force)`);
});

test('a running call ends in the old routine, and the next call uses the new one', async () => {
  const gate = await pool.connect();
  await gate.query('select pg_advisory_lock(1)');
  const call = pool.query<{ outcome: string }>(
    `select * from leasehold.complete(gen_random_uuid(), 'me', 1)`,
  );
  await untilTrue(
    `select exists (select from pg_locks where locktype = 'advisory' and not granted)`,
  );

  const migrated = nextRelease.migrate({ connectionString: url });
  await untilTrue(`select exists (select from pg_proc where proname like 'retired%complete')`);
  const next = await pool.query<{ outcome: string }>(
    `select * from leasehold.complete(gen_random_uuid(), 'me', 1)`,
  );
  expect(next.rows).toMatchObject([{ outcome: 'lease_lost' }]);

  await gate.query('select pg_advisory_unlock(1)');
  gate.release();
  expect((await call).rows).toEqual([{ outcome: 'by the old one' }]);
  await migrated;
  expect(await retiredRoutines()).toEqual([]);
});

test('when a call outlasts the migration, the next migration drops the old routine', async () => {
  const open = await pool.connect();
  await open.query('begin isolation level repeatable read');
  await open.query('select 1');
  await nextRelease.migrate({ connectionString: url });
  expect(await retiredRoutines()).toEqual([
    'retired_claim',
    'retired_claim_as_app',
    'retired_complete',
  ]);
  await open.query('rollback');
  open.release();
  await nextRelease.migrate({ connectionString: url });
  expect(await retiredRoutines()).toEqual([]);
});

async function retiredRoutines(): Promise<string[]> {
  const { rows } = await pool.query<{ name: string }>(
    `select regexp_replace(proname, '_[0-9]+', '') as name from pg_proc
     where pronamespace = 'leasehold'::regnamespace and proname like 'retired%' order by 1`,
  );
  return rows.map((row) => row.name);
}

async function untilTrue(question: string): Promise<void> {
  await expect
    .poll(
      async () => {
        const { rows } = await pool.query<Record<string, boolean>>(question);
        return Object.values(rows[0] ?? {})[0];
      },
      { timeout: 20_000, interval: 10 },
    )
    .toBe(true);
}
