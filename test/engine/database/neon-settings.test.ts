/** Neon's driver has settings for the whole process. They belong to the app, which may use the same copy of the driver. */
import { neon, neonConfig } from '@neondatabase/serverless';
import { afterEach, describe, expect, test, vi } from 'vitest';

import { createNeonSql, useLocalEndpoint } from '../../../shared/database/neon.ts';
import { useDatabase } from '../../support/fixture.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { CONNECTION_STRING, rowsAnswer } from './support/fake-answers.ts';

const ORIGINAL = neonConfig.fetchEndpoint;
const OF_THE_APP = (host: string): string => `https://proxy.example/${host}`;

const { http } = await useDatabase();
afterEach(() => {
  neonConfig.fetchEndpoint = ORIGINAL;
  vi.unstubAllGlobals();
});

/** Where the driver sends a statement of the app for this database. */
async function targetOf(connectionString: string): Promise<unknown> {
  const sent = vi.fn<(url: string) => Promise<unknown>>(async () => rowsAnswer());
  vi.stubGlobal('fetch', sent);
  await neon(connectionString)`select 1`;
  vi.unstubAllGlobals();
  return sent.mock.calls[0]?.[0];
}

test('for a remote database, nothing is set', async () => {
  const changes = (['fetchEndpoint', 'fetchFunction'] as const).map((name) =>
    vi.spyOn(neonConfig, name, 'set'),
  );
  vi.stubGlobal('fetch', async () => rowsAnswer([['1']]));
  const sql = createNeonSql({ connectionString: CONNECTION_STRING, ...NODE_PORTS });
  expect(await sql.query('select 1', [])).toEqual([{ c1: '1' }]);
  for (const change of changes) expect(change).not.toHaveBeenCalled();
});

test.each([
  'db.abc.supabase.co',
  'shop.com',
  '10.0.0.5',
  'postgres',
  'ep.xneon.tech',
  'ep.neon.tech.example.com',
])('the password for %s goes only to an endpoint that the app has set', async (host) => {
  const sent = vi.fn<(url: string) => Promise<unknown>>(async () => rowsAnswer());
  vi.stubGlobal('fetch', sent);
  const connectionString = `postgres://app:secret@${host}:5432/shop`;
  const query = async () =>
    await createNeonSql({ connectionString, ...NODE_PORTS }).query('select 1', []);
  await expect(query()).rejects.toThrow(/^DATABASE_URL is not .* Hyperdrive/);
  useLocalEndpoint();
  await expect(query()).rejects.toMatchObject({ code: 'config_invalid' });
  neonConfig.fetchEndpoint = OF_THE_APP;
  await query();
  expect(sent.mock.calls.map(([url]) => url)).toEqual([OF_THE_APP(host)]);
});

describe('for a database on this machine', () => {
  const local = (): ReturnType<typeof createNeonSql> =>
    createNeonSql({ connectionString: http.connectionString, ...NODE_PORTS });

  test.each([
    ['a function', OF_THE_APP, 'https://proxy.example/ep-x.eu-central-1.aws.neon.tech'],
    ['a text', 'https://proxy.example/all', 'https://proxy.example/all'],
    ['nothing', ORIGINAL, 'https://api.eu-central-1.aws.neon.tech/sql'],
  ])('the app has set %s, before or after us: both work', async (_name, setting, target) => {
    neonConfig.fetchEndpoint = setting;
    const sql = local();
    expect(await sql.query('select 1 as n', [])).toEqual([{ n: 1 }]);
    expect(await targetOf(CONNECTION_STRING)).toBe(target);

    neonConfig.fetchEndpoint = setting;
    expect(await sql.query('select 2 as n', [])).toEqual([{ n: 2 }]);
    expect(await targetOf(CONNECTION_STRING)).toBe(target);
  });

  test("the app's own use of the driver works with the same DATABASE_URL", async () => {
    local();
    expect(await neon(http.connectionString)`select 3 as n`).toEqual([{ n: 3 }]);
    expect(await targetOf('postgres://u:p@[::1]:4444/db')).toBe('http://[::1]:4444/sql');
  });

  test('a second copy of our code adds no second rule', async () => {
    local();
    const rule = neonConfig.fetchEndpoint;
    // After `vi.resetModules`, the next test file would have to load the whole product again.
    const file: string = '../../../shared/database/neon.ts?copy';
    const copy = (await import(file)) as { useLocalEndpoint(): void };
    copy.useLocalEndpoint();
    expect(neonConfig.fetchEndpoint).toBe(rule);
  });
});
