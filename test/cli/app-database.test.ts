/** Under `leasehold dev`, each name that an app has for its database leads to the one with the jobs. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { leasehold } from '../../functions/package/node.ts';
import { findAppDatabase, toVariables } from '../../infra/dev/app-database.ts';
import { dev } from '../../infra/dev/dev.ts';
import { freePort } from '../../infra/dev/processes.ts';
import { createTestDatabase } from '../support/database.ts';
import { addJob } from '../support/sql/lease-core.ts';
import { useRealDate } from '../support/clock.ts';

useRealDate();

const LOCAL = 'postgres://app:secret@localhost:2/shop';
const REAL = 'postgres://app:secret@db.example.com/shop';
const BINDING = ['CLOUDFLARE', 'WRANGLER'].map(
  (one) => `${one}_HYPERDRIVE_LOCAL_CONNECTION_STRING_DB`,
);
type Files = Readonly<Record<string, string>>;

function createFolder(files: Files): string {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const [path, text] of Object.entries(files)) writeFileSync(join(folder, path), text);
  return folder;
}

test.for<[string, Files, string | undefined, string[]]>([
  [
    'a real database',
    { '.env': `DATABASE_URL=${REAL}\nDIRECT_URL=${REAL}2\nADMIN=${REAL}` },
    undefined,
    ['DATABASE_URL', 'DIRECT_URL', 'ADMIN'],
  ],
  [
    '.env.local over .env',
    { '.env': `POSTGRES_URL=${REAL}`, '.env.local': `POSTGRES_URL=${LOCAL}` },
    LOCAL,
    ['POSTGRES_URL'],
  ],
  [
    'a second name for a URL that is overridden',
    { '.env': `DATABASE_URL=${REAL}\nADMIN=${REAL}`, '.env.local': `DATABASE_URL=${LOCAL}` },
    LOCAL,
    ['DATABASE_URL', 'ADMIN'],
  ],
  ['a sample', { '.env.example': `POSTGRES_URL=${LOCAL}` }, undefined, ['POSTGRES_URL']],
  [
    'a name of its own',
    { '.env': `NAME=shop\nSHOP_DB=${LOCAL.replace('shop', '$NAME')}` },
    LOCAL,
    ['SHOP_DB'],
  ],
  [
    'a shadow and a second database',
    { '.env': `DB_URL=${LOCAL}\nSHADOW_DATABASE_URL=${LOCAL}\nSTATS=${REAL}` },
    LOCAL,
    ['DB_URL'],
  ],
  ['a host in the query', { '.env': `DB_URL=${LOCAL}?host=db.example.com` }, undefined, ['DB_URL']],
  [
    'wrangler.jsonc',
    {
      'wrangler.jsonc': JSON.stringify({
        hyperdrive: [{ binding: 'DB', localConnectionString: LOCAL }],
      }),
    },
    LOCAL,
    BINDING,
  ],
  [
    'wrangler.toml',
    {
      'wrangler.toml': `[[hyperdrive]]\nbinding = "DB"\nlocalConnectionString = "${LOCAL}"\n[vars]`,
    },
    LOCAL,
    BINDING,
  ],
  [
    'cloudflare.config.ts',
    {
      'cloudflare.config.ts': `// OLD: bindings.hyperdrive({ id: 'b' }),
        DB: bindings.hyperdrive({\n id: 'a', dev: { connectionString: '${LOCAL}' } }),`,
    },
    LOCAL,
    BINDING,
  ],
])('the database and its names are found with %s', ([, files, local, names]) => {
  const found = findAppDatabase(createFolder(files), {});
  expect(found.local?.url).toBe(local);
  const variables = toVariables(found, 'chosen', local);
  expect(Object.keys(variables).filter((name) => variables[name] === 'chosen')).toEqual(names);
});

test('the command gets the local database of .env, also in place of a real DIRECT_URL', async () => {
  const db = await createTestDatabase();
  onTestFinished(() => db.drop());
  const folder = createFolder({
    '.env': `POSTGRES_URL=${db.pgUrl}\nDIRECT_URL=${REAL}\nSTATS=${REAL}2\nDB_HOST=localhost`,
  });
  const command = ['/bin/sh', '-c', 'echo "$DATABASE_URL $POSTGRES_URL $DIRECT_URL" > seen'];
  let output = '';
  expect(await dev({ command, folder, env: {}, print: (line) => (output += line) })).toBe(0);
  const [url = '', ...others] = readFileSync(join(folder, 'seen'), 'utf8').trim().split(' ');
  expect(new URL(url).pathname).toBe(new URL(db.pgUrl).pathname);
  expect(others).toEqual([url, url]);
  expect(output).toContain('STATS in .env was left unchanged');
  expect(output).not.toMatch(/secret|DB_HOST/);
});

test('dev links to a server with its own certificate, and wakes it', async () => {
  const db = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => db.drop());
  await addJob(db.sql);
  const port = await freePort();
  const folder = createFolder({
    'server.cjs': `const [key, cert] = ['key.pem', 'cert.pem'].map((name) => require('fs').readFileSync(name));
      require('https')
        .createServer({ key, cert }, ({ url }, res) => (url.endsWith('/v1/wake') ? process.exit(0) : res.end()))
        .listen(${port}, '127.0.0.1');
      setTimeout(() => process.exit(1), 30_000);`,
  });
  const request =
    'req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem';
  execFileSync('openssl', request.split(' '), { cwd: folder, stdio: 'ignore' });
  const command = [process.execPath, 'server.cjs', '--experimental-https', '--port', String(port)];
  let output = '';
  const env = { DATABASE_URL: db.pgUrl };
  expect(await dev({ command, folder, env, print: (line) => (output += line) })).toBe(0);
  expect(output).toContain(`https://localhost:${port}/leasehold/sign-in`);
});

test.for([
  ["{ queues: { a: 1 }, path: '/admin/jobs' }", ':3000/admin/jobs/sign-in'],
  ["{ jobs }); route({ path: '/other' }", ':3000/leasehold/sign-in'],
  ["{ name, path: '/leasehold/' + name }", 'each app prints its dashboard link'],
])('for leasehold(%s), dev prints %s', async ([options, wanted]) => {
  const db = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => db.drop());
  const folder = createFolder({ 'jobs.ts': `leasehold(${options});` });
  const command = [process.execPath, '-e', ''];
  let output = '';
  await dev({
    command,
    folder,
    env: { DATABASE_URL: db.pgUrl },
    print: (line) => (output += line),
  });
  expect(output).toContain(wanted);
});

test('if the local database is down, dev takes no other one', async () => {
  const folder = createFolder({ '.env': `POSTGRES_URL=${LOCAL}` });
  await expect(dev({ command: ['true'], folder, env: {}, print: () => undefined })).rejects.toThrow(
    /Start that database, or correct POSTGRES_URL in \.env.*--built-in/,
  );
});

test("without a database, start fails, but not in the app's plain dev script", async () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.stubEnv('DATABASE_URL', '');
  const error = vi.fn<() => void>();
  const jobs = leasehold({ jobs: [], logger: { ...console, error } });
  vi.stubEnv('npm_lifecycle_event', 'start');
  await expect(jobs.start()).rejects.toThrow('DATABASE_URL is not set');
  vi.stubEnv('npm_lifecycle_event', 'start:dev');
  await jobs.start();
  expect(JSON.stringify(error.mock.calls)).toMatch(/without a worker.*npx leasehold dev/);
});

test.for([
  ['rimraf dist && nest start --watch', '', true],
  ['tsx watch src/server.ts', 'development', true],
  ['nodemon server.js', '', true],
  ['nodemon server.js', 'production', false],
  ['pm2-runtime server.js --watch', '', false],
  ['node watch.js', '', false],
] as const)(
  'the script "%s" with NODE_ENV=%s starts without a database: %s',
  async ([script, mode, starts]) => {
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('DATABASE_URL', '');
    const jobs = leasehold({ jobs: [], logger: { ...console, error: () => undefined } });
    vi.stubEnv('npm_lifecycle_event', 'start');
    vi.stubEnv('npm_lifecycle_script', script);
    vi.stubEnv('NODE_ENV', mode);
    expect(await jobs.start().then(Boolean, () => false)).toBe(starts);
  },
);
