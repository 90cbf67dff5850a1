/** Which lasting failures are an outage, and what the alert says about them. */
// @module-tag slow
import pg from 'pg';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { webIds, webRandom } from '../../../shared/lib/web-ports.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { startFaultyPooler } from '../database/support/faulty-pooler.ts';
import { createNotes } from '../transaction/support/notes.ts';

const db = await useDatabase({ clock: 'shared', changesSchema: true });
await createNotes(db.pool);
const mail = defineJob({ type: 'mail', run: () => undefined });
beforeEach(() => void vi.spyOn(webRandom, 'next').mockReturnValue(0));

async function createApp() {
  const role = `app_${webIds.uuidv7().slice(-12)}`;
  await db.pool.query(
    `create role ${role}; grant all on notes to ${role}; select leasehold.grant_role('service', '${role}')`,
  );
  const pooler = await startFaultyPooler(db.pgUrl);
  const pool = new pg.Pool({ connectionString: pooler.url, options: `-c role=${role}` });
  onTestFinished(() => pooler.close());
  const told: string[] = [];
  const jobs = leasehold({
    jobs: [mail],
    database: pool,
    logger: new RecordingLog(),
    onAlert: ({ severity, kind, message }) => told.push(`${severity} ${kind}: ${message}`),
  });
  const { id } = await jobs.enqueue(mail);
  /** Makes a failing call for two minutes, and returns the alerts. */
  const repeat = async (call: () => Promise<unknown>) => {
    for (let round = 0; round < 4; round += 1) {
      await advanceClock(db.pool, '31 s');
      await expect(call()).rejects.toBeInstanceOf(Error);
    }
    return told;
  };
  const revoke = () =>
    db.pool.query(`drop owned by ${role}; grant usage on schema test_clock to public`);
  return { jobs, pool, pooler, role, id, repeat, revoke };
}

type App = Awaited<ReturnType<typeof createApp>>;

describe.for<[string, (app: App) => Promise<unknown>]>([
  ['enqueue', ({ jobs }) => jobs.enqueue(mail)],
  [
    'a transaction',
    ({ jobs, pool }) => jobs.transaction(pool, (tx) => jobs.enqueue(mail, undefined, { tx })),
  ],
  ['a worker', ({ jobs }) => jobs.runDue()],
])('%s', { tags: 'slow' }, ([, call]) => {
  test.for<[string, (app: App) => unknown, RegExp]>([
    [
      'a refusing pooler',
      ({ pooler }) => pooler.fail({ S: 'FATAL', C: 'XX000', M: 'Max client connections reached' }),
      /pooler refused.*XX000.*Max client connections/,
    ],
    [
      'a missing schema',
      async () => {
        await db.pool.query('alter schema leasehold rename to gone');
        onTestFinished(async () => {
          await db.pool.query('alter schema gone rename to leasehold');
        });
      },
      /no Leasehold tables/,
    ],
    ['a revoked role', ({ revoke }) => revoke(), /lacks a privilege/],
  ])('raises a critical alert that names %s', async ([, cause, expected]) => {
    const app = await createApp();
    await cause(app);
    const told = await app.repeat(() => call(app));
    expect(told).toEqual([expect.stringMatching(/^critical database/)]);
    expect(told[0]).toMatch(expected);
  });
});

test('a role that can still add jobs, but no longer start them, raises the alert', async () => {
  const { jobs, role, repeat, revoke } = await createApp();
  await revoke();
  await db.pool.query(`select leasehold.grant_role('producer', '${role}')`);
  const told = await repeat(() => jobs.enqueue(mail).then(() => jobs.runDue(), String));
  expect(told).toEqual([expect.stringContaining('lacks a privilege')]);
});

test.for([
  'select from notes for update nowait',
  'set local lock_timeout = 1; select from notes for update',
  'set local statement_timeout = 1; select pg_sleep(5)',
  'select from no_such_table',
  'select from pg_authid',
  'select 1 / 0',
])("the app's own query raises no alert: %s", async (text) => {
  const { jobs, pool, repeat } = await createApp();
  await db.pool.query(`insert into notes (note) values ('taken')`);
  const holder = await db.pool.connect();
  onTestFinished(() => holder.release(true));
  await holder.query('begin; select from notes for update');
  expect(await repeat(() => jobs.transaction(pool, (tx) => tx.query(text)))).toEqual([]);
});

test('input that the database rejects raises no alert', async () => {
  const { jobs, id, repeat } = await createApp();
  const other = defineJob({ type: 'other' });
  expect(await repeat(() => jobs.enqueue(other, undefined, { id }))).toEqual([]);
});

test.for([
  ['refuses', 1],
  ['has blips', 0],
] as const)(
  "while only the pooler of the app's transactions %s, there are %i alerts",
  async ([how, alerts]) => {
    const { jobs, repeat } = await createApp();
    const pooler = await startFaultyPooler(db.pgUrl);
    onTestFinished(() => pooler.close());
    const pool = new pg.Pool({ connectionString: pooler.url, maxUses: 1 }).on('error', String);
    const transact = () => jobs.transaction(pool, (tx) => tx.query('select'));
    const told = await repeat(async () => {
      pooler.recover();
      await (how === 'refuses' ? jobs.enqueue(mail) : transact());
      pooler.fail({ S: 'FATAL', C: '08P01', M: 'database is disabled' });
      await transact();
    });
    expect(told).toHaveLength(alerts);
  },
);
