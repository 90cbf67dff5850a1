/** A Postgres of its own that is full, read-only or down. Only the clocks and the pauses between retries are not real. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Alert } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { postgresUser } from '../../../infra/dev/postgres-programs.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { webClock, webRandom } from '../../../shared/lib/web-ports.ts';
import { useRealDate } from '../../support/clock.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';

useRealDate();
const folder = mkdtempSync(join(tmpdir(), 'leasehold-outage-'));
chmodSync(folder, 0o755); // Postgres may run as another user
const server = { dataDir: folder, settings: { fsync: 'off', autovacuum: 'off' } };
let postgres = await startPostgres(server);
const { host, port, user, password } = postgres;
const connectionString = `postgres://${user}:${password}@${host}:${port}/app`;

// In a user namespace, a mount needs no privilege, and ends with its process. Postgres reaches it through /proc.
const mount = 'mount -t tmpfs -o size=32m tmpfs /mnt';
const asPostgres = { cwd: '/', ...postgresUser() };
const canMount = spawnSync('unshare', ['-Urm', 'sh', '-c', mount], asPostgres).status === 0;
const holder = canMount
  ? spawn('unshare', ['-Urm', 'sh', '-c', `${mount} && echo && exec cat`], asPostgres)
  : undefined;
const disk = `/proc/${holder?.pid}/root/mnt`;
const admin = new pg.Client({ host, port, user, password });
await admin.connect();
if (holder) {
  await once(holder.stdout, 'data');
  await admin.query(`create tablespace small location '${disk}'`);
}
await admin.query(`create database app ${holder ? 'tablespace small' : ''}`);
await admin.end();
await migrate({ connectionString });
const pool = new pg.Pool({ connectionString }).on('error', () => undefined);
afterAll(async () => {
  await pool.end();
  await postgres.stop();
  holder?.kill();
  for (const path of [folder, postgres.cluster]) rmSync(path, { recursive: true, force: true });
});

let aheadMs = 0;
beforeEach(() => {
  vi.spyOn(webClock, 'now').mockImplementation(() => Date.now() + aheadMs);
  vi.spyOn(webRandom, 'next').mockReturnValue(0);
});

const ran = new Set<string>();
const mail = defineJob({ type: 'mail', run: ({ id }) => void ran.add(id) });
const mails = (length: number) => Array.from({ length }, () => mail.job());
const options = { jobs: [mail], database: pool, logger: new RecordingLog() };
const ignore = () => undefined;

const fillDisk = () => void spawnSync('sh', ['-c', `cat /dev/zero >> ${disk}/ballast`], asPostgres);
const freeDisk = () => void spawnSync('rm', [`${disk}/ballast`], asPostgres);
async function restart(settings = {}) {
  await postgres.stop();
  postgres = await startPostgres({
    ...server,
    port,
    settings: { ...server.settings, ...settings },
  });
}
/** Otherwise a check within a second of the last one would not write. */
const forgetCheck = () => pool.query(`select leasehold.begin_maintenance('monitor', 0)`);

/** Asks a process that has seen no error. */
async function readMonitor(): Promise<string> {
  const jobs = leasehold({ ...options, access: () => ({ name: 'ada', scopes: 'everything' }) });
  const response = await jobs.fetch(new Request('https://app.test/leasehold/v1/ready?check=work'));
  return `${response.status} ${await response.text()}`;
}

test.for([
  { cause: 'disk is full', begin: fillDisk, end: freeDisk },
  {
    cause: 'read-only',
    begin: () => restart({ default_transaction_read_only: 'on' }),
    end: restart,
  },
  { cause: 'did not respond', begin: () => postgres.stop(), end: restart },
])(
  'each kind of process reports $cause, and then the end',
  async ({ cause, begin, end }, { skip }) => {
    skip(begin === fillDisk && !canMount, 'this machine has no user namespaces');
    const told: Alert[][] = [];
    const withPager = () => {
      const own: Alert[] = [];
      told.push(own);
      return { ...options, onAlert: (alert: Alert) => own.push(alert) };
    };
    const worker = leasehold(withPager());
    const producer = leasehold(withPager());
    const inTx = leasehold(withPager());
    const serverless = createFunctionApp({ ...withPager(), jobs: [defineJob({ type: 'mail' })] });
    const accepted: string[] = [];
    const accept = (added: readonly { id: string }[]) =>
      accepted.push(...added.map(({ id }) => id));
    const live = async (minutes: number, size: number) => {
      for (let minute = 0; minute < minutes; minute += 1) {
        aheadMs += 61_000;
        await producer.enqueue(mails(size)).then(accept, ignore);
        await inTx
          .transaction(pool, (tx) => inTx.enqueue(mails(size), { tx }))
          .then(accept, ignore);
        await serverless.jobs.enqueue(mails(size)).then(accept, ignore);
        await worker.runDue().catch(ignore);
      }
    };
    accept(await producer.enqueue(mails(2)));
    await pool.query('vacuum full leasehold.jobs');
    await forgetCheck();
    await begin();
    expect(await readMonitor()).toMatch(new RegExp(`^503 .*${cause}`));
    await live(4, 100);
    const firing = { status: 'firing', severity: 'critical', key: 'leasehold/test/database' };
    const message: unknown = expect.stringContaining(cause);
    expect(told).toMatchObject(told.map(() => [{ ...firing, message }]));

    await end();
    await live(3, 1);
    expect(told).toMatchObject(told.map(() => [firing, { ...firing, status: 'resolved' }]));
    expect(await readMonitor()).toMatch(/^200/);
    expect(accepted.filter((id) => !ran.has(id))).toEqual([]);
  },
);

test('the monitor fires no event trigger', async () => {
  // A sequence also counts the calls that are rolled back.
  await pool.query(`create sequence fired;
    create function count_ddl() returns event_trigger language plpgsql as $$ begin perform nextval('public.fired'); end $$;
    create event trigger at_start on ddl_command_start execute function count_ddl();
    create event trigger at_end on ddl_command_end execute function count_ddl()`);
  onTestFinished(async () => {
    await pool.query('drop function count_ddl cascade');
  });
  await forgetCheck();
  expect(await readMonitor()).toMatch(/^200/);
  expect((await pool.query('select is_called from fired')).rows).toEqual([{ is_called: false }]);
});

test('concurrent monitors find a full disk beside a publication and the locks of a dump', async ({
  skip,
}) => {
  skip(!canMount, 'this machine has no user namespaces');
  await pool.query('create publication everything for all tables');
  const dump = await pool.connect();
  onTestFinished(async () => {
    freeDisk();
    await dump.query('rollback; drop publication everything');
    dump.release();
  });
  const { rows } = await dump.query<{ names: string }>(
    `select string_agg('leasehold.' || tablename, ', ') as names from pg_tables where schemaname = 'leasehold'`,
  );
  await dump.query(
    `begin isolation level repeatable read; select; lock ${rows[0]?.names} in access share mode`,
  );
  const readThree = () => Promise.all([readMonitor(), readMonitor(), readMonitor()]);
  await forgetCheck();
  for (const answer of await readThree()) expect(answer).toMatch(/^200/);
  await forgetCheck();
  fillDisk();
  for (const answer of await readThree()) expect(answer).toMatch(/^503 .*disk is full/);
});

test('the steps of the guide free a full disk', async ({ skip }) => {
  skip(!canMount, 'this machine has no user namespaces');
  const guide = readFileSync('docs/run/troubleshooting.md', 'utf8').split('## The disk is full')[1];
  const [before, after] = guide?.match(/(?<=```sql\n)[^`]+/g) ?? [];
  const jobs = leasehold(options);
  // With half as many jobs, the dropped index frees barely the few pages that even an empty copy of a table needs.
  await jobs.enqueue(mails(1000));
  await jobs.enqueue(mails(1000));
  await jobs.runDue({ concurrency: 100 });
  const waiting = await jobs.enqueue(mail);
  await forgetCheck();
  fillDisk();
  onTestFinished(freeDisk);
  await expect(jobs.enqueue(mails(200))).rejects.toThrow('disk is full');

  await pool.query(String(before));
  await jobs.deleteMany({ where: { state: 'succeeded' } });
  for (const statement of String(after).split('\n')) await pool.query(statement);

  expect(await readMonitor()).toMatch(/^200/);
  await jobs.enqueue(mails(200));
  await jobs.runDue({ concurrency: 100 });
  expect(ran).toContain(waiting.id);
  expect(readFileSync('migrations/0001_initial.sql', 'utf8')).toContain(
    after?.trim().split('\n').at(-1),
  );
});
