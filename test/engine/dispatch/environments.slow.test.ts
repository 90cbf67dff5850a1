/** Copies of a database, and apps that connect to the database of another environment. */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { relay } from '../../../functions/package/relay.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { useApp } from '../../support/app.ts';
import { askDoctor } from '../../support/ask-doctor.ts';
import { withCli } from '../../support/with-cli.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { FAR_DAY } from '../schedules/support/far-day.ts';

const POLLING = { timeout: 20_000 };

const cli = await withCli(await useApp({ resetPer: 'file' }));
const receiver = await startLoopbackServer();
/** Production's database with work of every kind. The tests use copies of it. */
const original = await createTestDatabase({ clock: 'running' });
/** What has reached the world outside. */
let effects: string[] = [];
receiver.serve((request, response) => {
  effects.push(String(request.url));
  response.end();
});
const ALL_EFFECTS = ['/events', 'mail', 'report'];

beforeAll(async () => {
  await original.pool.query(`
    select leasehold.check_environment('production');
    select leasehold.enqueue(leasehold.new_job_id(), q, t, 'null')
    from (values ('default', 'mail'), ('pulled', 'c'), ('pulled', 'a'), ('pulled', 'b')) j (q, t);
    select leasehold.append_event(leasehold.new_job_id(), 'order', '42', 'order.placed', '{}');
    select test_clock.advance('-730 days');
    select leasehold.put_schedule('{"name": "by-hand", "cron": "0 0 ${FAR_DAY} *", "time_zone": "UTC", "queue": "default", "type": "report"}', now(), 'ada');
    select test_clock.advance('730 days')`);
});
afterEach(() => {
  vi.unstubAllEnvs();
  effects = [];
});
afterAll(() => Promise.all([receiver.close(), original.drop()]));

test('a copy runs, schedules and publishes nothing until it is adopted', async () => {
  const copy = await createCopy();
  const { log } = await startApp(copy, 'preview');
  await expect.poll(copy.statements, POLLING).toBeGreaterThan(10);
  expect(effects).toEqual([]);
  expect(
    await copy.value(`select count(*)::int from leasehold.job_events where type <> 'created'`),
  ).toBe(0);
  expect(await copy.value('select array_agg(name) from leasehold.schedules')).toEqual(['by-hand']);
  expect(log.events).toEqual(['environment_mismatch']);
  expect(log.text).toContain('npx leasehold adopt preview --discard');
  expect(await finding(copy)).toMatchObject({
    status: 'fail',
    todo: expect.stringMatching(/adopt preview/) as string,
  });

  expect(await adopt(copy, 'preview', '--keep')).toMatchObject({ code: 0 });
  await expect.poll(() => effects.toSorted(), POLLING).toEqual(ALL_EFFECTS);
  expect(await finding(copy)).toMatchObject({
    status: 'ok',
    found: 'the database belongs to "preview"',
  });
});

test('the doctor says that a copy waits to be adopted', async () => {
  const copy = await createCopy();
  expect(await finding(copy)).toMatchObject({
    status: 'fail',
    todo: expect.stringContaining('npx leasehold adopt production --keep'),
  });
});

test('no claim over HTTP gets a job of a copy, and no wake-up publishes its events', async () => {
  const copy = await createCopy();
  const jobs = createApp(copy, 'preview');
  for (const [path, body] of [
    ['queues/pulled/claims', {}],
    ['claims', { queues: [{ name: 'pulled' }] }],
    ['claims', { as_person: true }],
    ['work', { queue: 'default' }],
    ['work', { queue: 'outbox', relay: true }],
  ] as const) {
    const response = await jobs.fetch(
      new Request(`https://app.test/leasehold/v1/${path}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json', 'sec-fetch-site': 'same-origin' },
        body: JSON.stringify(body),
      }),
    );
    expect({ path, ...((await response.json()) as object) }).toMatchObject({
      path,
      status: 503,
      code: 'environment_mismatch',
    });
  }
  expect(effects).toEqual([]);
});

test('discarding ends all inherited work, and only the first time', async () => {
  const copy = await createCopy();
  await copy.pool.query(`
    select leasehold.enqueue_batch((
      select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'keyed', 'type', 'a', 'payload', 1, 'ordering_key', (n % 9)::text))
      from generate_series(1, 210) n
    ), 'ada');
    select leasehold.fail(c.job_id, 'w', c.fencing_token, '{"code": "no", "message": "No."}', 'permanent')
    from leasehold.claim('keyed', 'w', gen_random_uuid()) c;
    select leasehold.escalate(c.job_id, 'w', c.fencing_token, 'Why?') from leasehold.claim('keyed', 'w', gen_random_uuid()) c;
    select from leasehold.claim('pulled', 'w', gen_random_uuid(), 600)`);
  expect((await adopt(copy, 'preview', '--discard')).out).toBe(
    'The database now belongs to "preview". Discarded: jobs 214, events 1, schedules 1.\n',
  );
  expect(
    await copy.value(`select array[
      (select count(*) from leasehold.finished_jobs where state = 'cancelled'), (select count(*) from leasehold.job_state),
      (select count(*) from leasehold.outbox_pending)]::int[]`),
  ).toEqual([214, 0, 0]);

  await createApp(copy, 'preview').enqueue(mail, undefined);
  expect((await adopt(copy, 'preview', '--discard')).out).toContain('already');
  await startApp(copy, 'preview');
  await expect.poll(() => effects, POLLING).toEqual(['mail']);
  expect(await copy.value('select array_agg(name) from leasehold.schedules')).toEqual(['report']);
});

test('a process stops working when its database is replaced by a copy', async () => {
  const copy = await createCopy();
  await adopt(copy, 'staging', '--discard');
  const { jobs, log } = await startApp(copy, 'staging');
  await jobs.enqueue(mail, undefined);
  await expect
    .poll(() => copy.value('select count(*)::int from leasehold.job_state'), POLLING)
    .toBe(0);
  await copy.copyAgain();
  await expect.poll(() => log.events, POLLING).toContain('environment_mismatch');
  // If a poll has met the outage, ticks follow, which ask for the environment instead of being rejected.
  await expect.poll(copy.statements, POLLING).toBeGreaterThan(copy.statements() + 6);
  expect(effects).toEqual(['mail']);
});

test('a preview that points at the database of production cannot take it', async () => {
  const database = await createCopy();
  await adopt(database, 'production', '--keep');
  await startApp(database, 'production');
  await startApp(database, 'preview');
  const refused = await adopt(database, 'preview', '--discard');
  expect(refused).toMatchObject({
    code: 1,
    err: expect.stringMatching(/not a fresh copy: "production" has already used it/) as string,
  });
  await expect.poll(() => effects.toSorted(), POLLING).toEqual(ALL_EFFECTS);
  expect(await finding(database)).toMatchObject({
    status: 'warn',
    found: expect.stringMatching(/the app "preview"/) as string,
  });
  expect(await adopt(database, 'preview', '--keep', '--force')).toMatchObject({ code: 0 });
});

test('only production names a database by itself, whoever connects first', async () => {
  const database = await createCopy();
  await database.pool.query('update leasehold.installation set environment = null');
  const name = () => database.value('select environment as name from leasehold.installation');
  await startApp(database, 'development');
  await expect.poll(() => effects.toSorted(), POLLING).toEqual(ALL_EFFECTS);
  expect(await name()).toBeNull();
  const { log } = await startApp(database, 'production');
  expect([await name(), log.events]).toEqual(['production', []]);
});

test('without the option, the variables of the host name the environment', async () => {
  const copy = await createCopy();
  await adopt(copy, 'nobody', '--keep');
  for (const [variables, name] of [
    [{}, 'development'],
    [{ NODE_ENV: 'production' }, 'production'],
    [{ NODE_ENV: 'production', VERCEL_ENV: 'preview' }, 'preview'],
    [{ NODE_ENV: 'production', VERCEL_ENV: 'preview', VERCEL_TARGET_ENV: 'qa' }, 'qa'],
    [{ NODE_ENV: 'production', IS_PULL_REQUEST: 'true' }, 'preview'],
    [{ NODE_ENV: 'development', VERCEL_ENV: 'production' }, 'development'],
    [{ VERCEL_ENV: 'production', LEASEHOLD_ENVIRONMENT: 'staging' }, 'staging'],
  ] as const) {
    vi.unstubAllEnvs();
    for (const [key, value] of Object.entries({ NODE_ENV: '', ...variables }))
      vi.stubEnv(key, value);
    const log = new RecordingLog();
    await (await leasehold({ jobs: [], database: copy.pool, logger: log }).start()).stop();
    expect(log.text).toContain(`adopt ${name} --discard`);
  }
});

const mail = defineJob({ type: 'mail', queue: 'default', run: () => void effects.push('mail') });
const report = defineJob({
  type: 'report',
  queue: 'default',
  cron: '0 0 29 2 *',
  run: () => void effects.push('report'),
});

type Copy = Awaited<ReturnType<typeof createCopy>>;

async function createCopy() {
  const name = `copy_${randomUUID().slice(0, 8)}`;
  const admin = cli.app.database.pool;
  const drop = () => admin.query(`drop database if exists ${name} with (force)`);
  const copyAgain = async (): Promise<void> => {
    await drop();
    await admin.query('select pg_terminate_backend(pid) from pg_stat_activity where datname = $1', [
      original.name,
    ]);
    await admin.query(`create database ${name} template ${original.name}`);
  };
  await copyAgain();
  const url = original.pgUrl.replace(original.name, name);
  const pool = new pg.Pool({ connectionString: url }).on('error', () => undefined);
  onTestFinished(async () => {
    await pool.end();
    await drop();
  });
  let statements = 0;
  pool.on('release', () => (statements += 1));
  pool.on('connect', (client) => {
    client.on('error', () => undefined);
  });
  return {
    url,
    pool,
    copyAgain,
    statements: () => statements,
    value: async <Value>(text: string) =>
      (await pool.query<[Value]>({ text, rowMode: 'array' })).rows[0]?.[0] as Value,
  };
}

function createApp({ pool }: Copy, environment: string, log = new RecordingLog()) {
  return leasehold({
    jobs: [mail, report],
    use: [relay({ url: receiver.url('/events'), secrets: [signingKey()], allowHttp: true })],
    database: pool,
    environment,
    logger: { info: () => undefined, warn: log.warn.bind(log), error: log.error.bind(log) },
    access: () => ({ name: 'ada', scopes: 'everything' }),
  });
}

async function startApp(copy: Copy, environment: string) {
  const log = new RecordingLog();
  const jobs = createApp(copy, environment, log);
  const running = await jobs.start({ pollInterval: '50 ms' });
  onTestFinished(() => running.stop());
  return { jobs, log };
}

function adopt({ url }: Copy, ...args: string[]) {
  return cli.run(['adopt', ...args], { env: { DATABASE_URL: url } });
}

async function finding({ url }: Copy) {
  const { findings } = await askDoctor(cli, { env: { DATABASE_URL: url } });
  return findings.find(({ check }) => check === 'database.environment');
}
