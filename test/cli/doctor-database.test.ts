/** The doctor on databases as they are in real life: small, published, restored, or without a worker. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { useApp } from '../support/app.ts';
import { breaksInvariant } from '../support/audit.ts';
import { advanceClock } from '../support/clock.ts';
import { askDoctor } from '../support/ask-doctor.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());
const { pool, pgUrl } = cli.app.database;

async function findingsOf(check: string, env: Record<string, string> = {}) {
  const { findings } = await askDoctor(cli, { env });
  return findings.filter((finding) => finding.check === check);
}

async function changeForNow(change: string, undo: string): Promise<void> {
  await pool.query(change);
  onTestFinished(async () => {
    await pool.query(undo);
  });
}

test('the plans are fine in a small table, in which Postgres prefers a sort', async () => {
  await changeForNow(
    `insert into leasehold.job_state (job_id, max_attempts, home_lane, run_at, lane, queue, ordering_key, key_seq)
     select gen_random_uuid(), 1, 3, now(), 3, 'small', 'k' || n, n from generate_series(1, 400) n`,
    'truncate leasehold.job_state',
  );
  await pool.query('vacuum analyze leasehold.job_state');
  expect(await findingsOf('database.plans')).toMatchObject([{ status: 'ok' }]);
});

test('warns of a time-out that cancels ordinary work', async () => {
  const database = new URL(pgUrl).pathname.slice(1);
  await changeForNow(
    `alter database ${database} set lock_timeout = '2s'`,
    `alter database ${database} reset lock_timeout`,
  );
  expect(await findingsOf('database.timeouts')).toMatchObject([
    { status: 'warn', found: 'lock_timeout may cancel normal queries' },
  ]);
});

test('takes a URL without a password', async () => {
  const url = new URL(pgUrl);
  vi.stubEnv('PGPASSWORD', url.password);
  onTestFinished(() => void vi.unstubAllEnvs());
  url.password = '';
  const findings = await findingsOf('database.reachable', { DATABASE_URL: url.href });
  expect(findings).toMatchObject([{ status: 'ok' }]);
});

test('due work is fine only if a worker takes jobs of its queue', async () => {
  breaksInvariant('accepted_is_kept');
  await changeForNow(
    `select leasehold.enqueue(leasehold.new_job_id(), 'mails', 't', '{}') from generate_series(1, 2)`,
    'delete from leasehold.job_state',
  );
  await advanceClock(pool, '2 min');
  expect(await findingsOf('database.health')).toMatchObject([
    { status: 'warn', found: 'No job has started for 2 min in mails' },
  ]);
  await pool.query(
    `select leasehold.complete(job_id, 'w', fencing_token) from leasehold.claim('mails', 'w', gen_random_uuid())`,
  );
  expect(await findingsOf('database.health')).toMatchObject([{ status: 'ok' }]);
});

test('names a published table whose rows Postgres cannot change', async () => {
  await changeForNow('create publication everything for all tables', 'drop publication everything');
  expect(await findingsOf('database.replication')).toMatchObject([{ status: 'ok' }]);
  await changeForNow(
    'alter table leasehold.rate_starts replica identity nothing',
    'alter table leasehold.rate_starts replica identity default',
  );
  expect(await findingsOf('database.replication')).toMatchObject([
    {
      status: 'fail',
      todo: expect.stringContaining('leasehold.rate_starts replica identity full') as string,
    },
  ]);
});

test('names sequences that a move has left behind, and its remedy works', async () => {
  await pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'moved', 't', '{}') from generate_series(1, 2);
     alter sequence leasehold.job_event_id restart`,
  );
  const [finding] = await findingsOf('database.restore');
  expect(finding).toMatchObject({ status: 'fail' });
  await pool.query(/select setval.*/.exec(finding?.todo ?? '')?.[0] ?? '');
  expect(await findingsOf('database.restore')).toMatchObject([{ status: 'ok' }]);
});

test('names transaction ids of another server, and its remedy works', async () => {
  await pool.query(
    `insert into leasehold.queue_events (xact_id, queue, type, actor) values ('999999999999', 'q', 'paused', 'sam')`,
  );
  const [finding] = await findingsOf('database.restore');
  expect(finding).toMatchObject({ status: 'fail' });
  await pool.query(/update .*?;/.exec(finding?.todo ?? '')?.[0] ?? '');
  await cli.run(['migrate'], { env: { DATABASE_URL: pgUrl } });
  expect(await findingsOf('database.restore')).toMatchObject([{ status: 'ok' }]);
});

test.each(['drop trigger %1$I on %2$s', 'alter table %2$s disable trigger %1$I'])(
  'names every trigger after "%s", and its remedy works',
  async (change) => {
    const readTriggers = async () => {
      const { rows } = await pool.query<{ tgname: string; change: string }>(
        `select tgname, tgenabled, pg_get_triggerdef(t.oid), format($1, tgname, tgrelid::regclass) as change
         from pg_trigger t join pg_proc p on p.oid = tgfoid where pronamespace = 'leasehold'::regnamespace order by 1`,
        [change],
      );
      return rows;
    };
    const before = await readTriggers();
    for (const trigger of before) await pool.query(trigger.change);
    const findings = (await askDoctor(cli)).findings.filter(({ check }) =>
      /event_log|triggers/.test(check),
    );
    expect(findings).toMatchObject([{ status: 'fail' }, { status: 'fail' }]);
    for (const { todo } of findings) await pool.query(String(todo?.split('run: ')[1]));
    expect(await readTriggers()).toEqual(before);
  },
);

test('says that fsync is off, except on Neon', async () => {
  const read = async (DATABASE_URL: string) =>
    (await findingsOf('database.settings', { DATABASE_URL }))[0]?.found;
  expect(await read(pgUrl)).toContain('fsync');
  const options = encodeURIComponent('-c neon.timeline_id=a1 -c synchronous_commit=off');
  expect(await read(`${pgUrl}?options=${options}`)).toContain('With synchronous_commit off');
});

test('names a table that the schema began to hide later, and its remedy works', async () => {
  const database = new URL(pgUrl).pathname.slice(1);
  await changeForNow(
    `alter role ${new URL(pgUrl).username} in database ${database} set search_path = leasehold, public`,
    `alter role ${new URL(pgUrl).username} in database ${database} reset search_path`,
  );
  expect(await findingsOf('database.search_path')).toMatchObject([{ status: 'warn' }]);
  await changeForNow('create table public.steps ()', 'drop table public.steps');
  const [finding] = await findingsOf('database.search_path');
  expect(finding).toMatchObject({
    status: 'fail',
    found: expect.stringContaining('hides public.steps') as string,
  });
  await pool.query(String(finding?.todo?.split('run: ')[1]));
  expect(await findingsOf('database.search_path')).toMatchObject([{ status: 'ok' }]);
});
