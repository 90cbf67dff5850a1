/** `--schema`, in a database that has no schema `leasehold`. */
import { afterAll, expect, onTestFinished, test } from 'vitest';

import { startDashboard } from '../../functions/platforms/node/dashboard.ts';
import type { Finding } from '../../infra/cli/doctor/finding.ts';
import { useApp } from '../support/app.ts';
import { createTestDatabase } from '../support/database.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());
const database = await createTestDatabase();
afterAll(() => database.drop());
await database.pool.query('alter schema leasehold rename to unused');
const run = (line: string) => cli.run(line.split(' '), { env: { DATABASE_URL: database.pgUrl } });
await run('migrate --schema eu');

test('doctor checks that schema, and names it in its advice', async () => {
  const check = async (schema: string) => {
    const { findings } = JSON.parse((await run(`doctor --json --schema ${schema}`)).out) as {
      findings: Finding[];
    };
    // The tests have their own date.
    return findings.filter(({ check, status }) => status === 'fail' && !check.endsWith('.clock'));
  };
  expect(await check('eu')).toEqual([]);
  expect(await check('us')).toMatchObject([
    {
      found: 'there is no schema "us" in this database',
      todo: 'Run: npx leasehold migrate --schema us',
    },
  ]);
});

test('adopt takes that schema', async () => {
  expect((await run('adopt preview --keep --force --schema eu')).code).toBe(0);
  expect((await run('adopt preview --keep --schema us')).err).toContain('migrate --schema us');
});

test('the dashboard reads that schema', async () => {
  const { link, stop } = await startDashboard({
    connectionString: database.pgUrl,
    schema: 'eu',
    port: 0,
    isReadOnly: true,
  });
  onTestFinished(stop);
  const cookie = (await fetch(link, { redirect: 'manual' })).headers.get('set-cookie') ?? '';
  const read = (path: string) =>
    fetch(new URL(`/leasehold/${path}`, link), { headers: { cookie } });
  expect((await read('v1/queues')).status).toBe(200);
  expect(await (await read('session')).json()).toMatchObject({ schema: 'eu' });
  expect((await run('dashboard --schema us')).err).toContain('migrate --schema us');
});

test('the SQL for Supabase shares only its secret with other apps, and keeps the address', async () => {
  const { out } = await run('supabase https://leasehold.example/jobs --schema eu');
  expect(new Set(out.match(/(?<!npx )leasehold[\w.]*|\{\{/g))).toEqual(
    new Set(['leasehold_cron_secret', 'leasehold.example']),
  );
});

test.each(['migrate', 'migrate --print', 'doctor', 'dashboard', 'adopt x', 'supabase x', 'dev x'])(
  '%s rejects an invalid name',
  async (command) => {
    expect((await run(`${command} --schema user`)).err).toContain('is reserved in Postgres');
  },
);
