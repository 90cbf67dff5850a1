/** What Leasehold needs from its database and its sessions. It works without each thing, or names it and the remedy. */
import { execFile, execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { Socket, connect, createServer, type AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { TLSSocket } from 'node:tls';
import { promisify } from 'node:util';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { migrationsFolder } from '../../../functions/platforms/node/migrations/folder.ts';
import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { useApp } from '../../support/app.ts';
import { askDoctor } from '../../support/ask-doctor.ts';
import { withCli } from '../../support/with-cli.ts';
import { toPublishArgs } from '../outbox/support/outbox.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const POLLING = { timeout: 20_000 };
const EVENT = { aggregateType: 'order', aggregateId: '1', type: 'order.paid', payload: {} };
const mails = defineJob({
  type: 'mails',
  schema: z.string(),
  run: async ({ payload }, ctx) => {
    await ctx.sleep('a moment', '10 ms');
    return payload;
  },
});
const cli = await withCli(await useApp());
const db = cli.app.database;

function urlWith(parts: Partial<URL>, query: Record<string, string> = {}): string {
  const url = Object.assign(new URL(db.pgUrl), parts);
  url.search = new URLSearchParams(query).toString();
  return url.href;
}

function urlWithSettings(...settings: string[]): string {
  return urlWith({}, { options: settings.map((setting) => `-c ${setting}`).join(' ') });
}

function appAt(connectionString: string, config: pg.PoolConfig = {}) {
  // After a login without a password, `pg` leaves its socket open, and dropping the database would wait for it.
  const sockets: Socket[] = [];
  const stream = (): Socket => {
    const socket = new Socket();
    sockets.push(socket);
    return socket;
  };
  const pool = new pg.Pool({ connectionString, stream, ...config });
  pool.on('error', () => undefined);
  onTestFinished(async () => {
    await pool.end();
    for (const socket of sockets) socket.destroy();
  });
  const log = new RecordingLog();
  return { pool, log, jobs: leasehold({ jobs: [mails], database: pool, logger: log }) };
}

async function failuresAt(url: string): Promise<string> {
  const { findings } = await askDoctor(cli, { env: { DATABASE_URL: url } });
  return JSON.stringify(findings.filter(({ status }) => status === 'fail'));
}

async function migrateAt(url: string): Promise<{ code: number; text: string }> {
  const { code, out, err } = await cli.run(['migrate'], { env: { DATABASE_URL: url } });
  return { code, text: out + err };
}

describe('works without', () => {
  test('the default settings of a session, and the default type parsers', async () => {
    const url = urlWithSettings(
      'standard_conforming_strings=off',
      'timezone=Asia/Kathmandu',
      'datestyle=ISO,DMY',
      'intervalstyle=sql_standard',
      'search_path=',
      'bytea_output=escape',
      'extra_float_digits=-15',
    );
    const { jobs } = appAt(url, { types: { getTypeParser: () => () => 'parsed by the app' } });
    const running = await jobs.start();
    try {
      const { id } = await jobs.enqueue(mails, 'a \\ b');
      await expect
        .poll(() => jobs.get(id), POLLING)
        .toMatchObject({ state: 'succeeded', result: 'a \\ b' });
    } finally {
      await running.stop();
    }
  });

  test('standard_conforming_strings: backslashes stand only in escape strings', () => {
    const tables = readFileSync(join(migrationsFolder(), '0001_initial.sql'), 'utf8');
    const literals = [tables, ...readRoutines().values()].flatMap(
      (text) => text.match(/--.*|\be'(?:[^'\\]|\\.|'')*'|'[^']*'/gi) ?? [],
    );
    expect(literals.filter((text) => text.startsWith("'") && text.includes('\\'))).toEqual([]);
  });

  test('the DateStyle ISO and the parser for times, when the app adds jobs and events', async () => {
    const getTypeParser = (oid: number): unknown =>
      oid === 1184 ? () => ({ of: 'a date library' }) : pg.types.getTypeParser(oid);
    const { jobs, pool } = appAt(urlWithSettings('datestyle=German'), {
      types: { getTypeParser },
    });
    const at = new Date(Date.now() + 86_400_000);
    const added = [
      await jobs.enqueue(mails, '', { runAt: at }),
      ...(await jobs.enqueue(Array.from({ length: 20 }, () => mails.job('', { runAt: at })))),
      await jobs.transaction(pool, async (tx) => {
        await jobs.publish(...toPublishArgs(EVENT, tx));
        return await jobs.enqueue(mails, '', { runAt: at, tx });
      }),
    ];
    expect(added.map(({ runAt }) => new Date(runAt))).toEqual(added.map(() => at));
  });
});

describe('names the cause and the remedy', () => {
  test.each([
    ['datestyle=German', /DateStyle is .*German.*alter role test_borrower set datestyle = 'ISO'/],
    [
      'default_transaction_isolation=serializable',
      /serializable.*alter role test_borrower set default_transaction_isolation = 'read committed'/,
    ],
  ])('for %s, at the start, in the doctor and in migrate', async (setting, remedy) => {
    const url = urlWithSettings(setting);
    await expect(appAt(url).jobs.start()).rejects.toMatchObject({
      code: 'config_invalid',
      message: expect.stringMatching(remedy) as string,
    });
    expect(await failuresAt(url)).toMatch(remedy);
    expect(await migrateAt(url)).toEqual({
      code: 0,
      text: expect.stringMatching(remedy) as string,
    });
  });

  test('for a claim by SQL that could exceed a limit, because its snapshot is old', async () => {
    await db.pool.query(
      `select leasehold.configure_queue('one', '{"concurrency": 1}');
       select leasehold.enqueue(leasehold.new_job_id(), 'one', 't', '{}')`,
    );
    const { pool } = appAt(urlWithSettings('default_transaction_isolation=repeatable\\ read'));
    await expect(
      pool.query(`select leasehold.claim('one', 'w', gen_random_uuid())`),
    ).rejects.toThrow('requires the read committed isolation level');
  });

  test('for another encoding than UTF8, before migrate creates anything', async () => {
    const name = `${db.name}_latin`;
    await db.pool.query(
      `create database ${name} template template0 encoding 'LATIN1' locale 'C' locale_provider libc`,
    );
    onTestFinished(async () => {
      await db.pool.query(`drop database ${name} with (force)`);
    });
    const url = urlWith({ pathname: name });
    const { code, text } = await migrateAt(url);
    expect([code, text]).toEqual([1, expect.stringMatching(/LATIN1.*encoding 'UTF8'/)]);
    expect(await failuresAt(url)).toMatch(/no schema/);
  });

  test('for a read-only database', async () => {
    const url = urlWithSettings('default_transaction_read_only=on');
    const remedy = /read-only.*primary/;
    await expect(appAt(url).jobs.enqueue(mails, '')).rejects.toThrow(remedy);
    expect(await failuresAt(url)).toMatch(remedy);
    expect((await migrateAt(url)).text).toMatch(remedy);
  });

  test('for a user without the grant, also in a transaction', async () => {
    const user = `${db.name}_app`;
    await db.pool.query(`create role ${user} login password 'secret'`);
    const url = urlWith({ username: user, password: 'secret' });
    const { jobs, pool } = appAt(url);
    const add = () => jobs.transaction(pool, (tx) => jobs.enqueue(mails, '', { tx }));
    const remedy = 'select leasehold.grant_role(';
    await expect(jobs.start()).rejects.toThrow(remedy);
    await expect(jobs.enqueue(mails, '')).rejects.toThrow(remedy);
    await expect(add()).rejects.toThrow(remedy);
    expect((await migrateAt(url)).text).toMatch(/owner of the schema/);
    await db.pool.query(`select leasehold.grant_role('reader', '${user}')`);
    await expect(add()).rejects.toThrow(remedy);
    await db.pool.query(`select leasehold.grant_role('service', '${user}')`);
    expect(await add()).toMatchObject({ outcome: 'created' });
    expect(await failuresAt(url)).toBe('[]');
  });

  test.each<[string, () => string | Promise<string>, RegExp]>([
    ['a wrong password', () => urlWith({ password: 'wrong' }), /password.*DATABASE_URL/],
    ['no password', () => urlWith({ password: '' }), /password.*DATABASE_URL/],
    ['a wrong database', () => urlWith({ pathname: 'wrong' }), /no database.*DATABASE_URL/],
    ['a server without TLS', () => urlWith({}, { sslmode: 'verify-full' }), /TLS.*sslmode/],
    ['a private CA', async () => (await privateCa()).url, /certificate.*sslrootcert=/],
    [
      'a missing file of the CA',
      () => urlWith({}, { sslmode: 'verify-full', sslrootcert: '/missing.pem' }),
      /file.*sslrootcert/,
    ],
    ['a wrong password at PgBouncer', () => pooler('SASL authentication failed'), /password/],
    ['a wrong database at PgBouncer', () => pooler('no such database: x'), /no database/],
  ])('for %s, which is no outage', async (_, getUrl, remedy) => {
    const url = await getUrl();
    await expect(appAt(url).jobs.enqueue(mails, '')).rejects.toMatchObject({
      code: 'database_error',
      message: expect.stringMatching(remedy) as string,
    });
    expect(await failuresAt(url)).toMatch(remedy);
    expect((await migrateAt(url)).text).toMatch(remedy);
  });

  test('for a private CA, and the remedy works', async () => {
    const { url, file } = await privateCa();
    const trusted = `${url}&sslrootcert=${file}`;
    expect(await appAt(trusted).jobs.enqueue(mails, '')).toMatchObject({ outcome: 'created' });
    expect(await failuresAt(trusted)).toBe('[]');
  });
});

test("a provider's URL works as it is copied, and its certificate is checked", async () => {
  const { url, file } = await privateCa();
  const copied = [
    'sslmode=require&channel_binding=require',
    'sslmode=verify-full&sslrootcert=system',
    'sslrootcert=system',
  ];
  const trusted = copied.map((query) => url.replace('sslmode=verify-full', query));
  const untrusted = new URL((await privateCa()).url).port;
  const rejected = trusted.map((one) => Object.assign(new URL(one), { port: untrusted }).href);
  // Node only reads its trusted CAs when it starts, and `pg` only warns once per process.
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    [join(import.meta.dirname, 'support/connect-everywhere.ts'), ...trusted, ...rejected],
    { env: { NODE_EXTRA_CA_CERTS: file, NODE_ENV: 'test' } },
  );
  const everywhere = (outcome: unknown) => ({
    app: outcome,
    migrate: outcome,
    doctor: outcome,
    cli: outcome,
    dev: outcome,
  });
  expect(JSON.parse(stdout)).toEqual([
    ...trusted.map(() => everywhere('connected')),
    ...rejected.map(() => everywhere(expect.stringContaining('certificate'))),
  ]);
  expect(stderr).not.toContain('SSL');
});

/** Puts TLS with a self-signed certificate in front of the database. */
async function privateCa(): Promise<{ url: string; file: string }> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-ca-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'ca.pem');
  const request = `req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key.pem -out ca.pem`;
  execFileSync('openssl', request.split(' '), { cwd: folder, stdio: 'ignore' });
  const files = { key: readFileSync(join(folder, 'key.pem')), cert: readFileSync(file) };
  const port = await serve((socket) => {
    socket.write('S');
    const secure = new TLSSocket(socket, { isServer: true, ...files });
    const upstream = connect(Number(new URL(db.pgUrl).port), '127.0.0.1');
    secure.pipe(upstream).pipe(secure);
    secure.on('error', () => undefined).on('close', () => upstream.destroy());
    upstream.on('error', () => undefined);
  });
  return { url: urlWith({ hostname: 'localhost', port }, { sslmode: 'verify-full' }), file };
}

/** Rejects each login as PgBouncer does: with the SQLSTATE of a broken connection. */
async function pooler(message: string): Promise<string> {
  const body = Buffer.from(`SFATAL\0C08P01\0M${message}\0\0`);
  const head = Buffer.from([69, 0, 0, 0, body.length + 4]);
  return urlWith({ port: await serve((socket) => socket.end(Buffer.concat([head, body]))) });
}

async function serve(onFirstMessage: (socket: Socket) => void): Promise<string> {
  const server = createServer((socket) => {
    socket.on('error', () => undefined).once('data', () => onFirstMessage(socket));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => void server.close());
  return String((server.address() as AddressInfo).port);
}
