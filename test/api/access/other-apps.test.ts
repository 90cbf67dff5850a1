/** Two apps with the same secret, and a job with the same id in each. */
import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs, NodeOptions } from '../../../functions/package/node.ts';
import { localToken } from '../../../infra/dev/secrets.ts';
import { migrationSql } from '../../../infra/migrate.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';
import { createTestDatabase } from '../../support/database.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const databases = {
  eu: await createTestDatabase({ clock: 'running' }),
  us: await createTestDatabase({ clock: 'running' }),
};
afterAll(() => Promise.all(Object.values(databases).map((db) => db.drop())));
const renew = (region: Region) =>
  databases[region].pool.query('update leasehold.installation set app_id = default');
// Both are copies of one template.
await databases.us.pool.query(`select leasehold.adopt('production', false)`);

const restart = () => void vi.stubGlobal(Symbol.for('leasehold.v1.apps'), undefined);
beforeEach(() => {
  restart();
  vi.stubEnv('NODE_ENV', 'production');
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', LEASEHOLD_AUTH_SECRET);
  vi.stubEnv('LEASEHOLD_URL', 'https://shop.test/leasehold');
});

const links = new Map<string, string>();
/** A type belongs to one name, so each name gets its own. */
const defineApproval = (name = 'unnamed') =>
  defineJob({
    type: `approval.${name}`,
    run: async ({ id }, ctx) => {
      await ctx.step('ask', async () => void links.set(id, await ctx.signalUrl('approved')));
      await ctx.waitFor('approved');
    },
  });

describe.for([true, false])('with names: %s', (isNamed) => {
  const openBoth = () =>
    (['eu', 'us'] as const).map((region) => open(region, isNamed ? { name: region } : {})) as [
      App,
      App,
    ];

  test('no credential of one app works in the other', async () => {
    const [eu, us] = openBoth();
    const given = await issue(eu);
    await us.jobs.enqueue(us.approval, undefined, { id: given.id });
    expect(await tryAll(us, given)).toEqual(REJECTED);
    expect((await databases.us.pool.query('select from leasehold.signals')).rows).toEqual([]);
    expect(await tryAll(eu, given)).toEqual(ACCEPTED);
  });
});

test('no credential works in another schema of the same database', async () => {
  await databases.eu.pool.query(await migrationSql({ schema: 'billing' }));
  const billing = open('eu', { schema: 'billing', path: '/billing' });
  expect(await tryAll(billing, await issue(open('eu')))).toEqual(REJECTED);
});

test('a token is for all apps unless it lists some, and a session is no token', async () => {
  const [eu, us] = [open('eu', { name: 'eu' }), open('us', { name: 'us' })];
  const ask = async (token: string) =>
    await Promise.all(
      [eu, us].map(async (app) => (await app.send('/v1/me', bearer(token))).status),
    );
  expect(await ask(await createToken())).toEqual([200, 200]);
  expect(await ask(await createToken(['eu']))).toEqual([200, 401]);
  for (const apps of [[], 'eu', null])
    expect(await ask(await signToken('read', { claims: { apps } }))).toEqual([401, 401]);
  expect(await ask((await signIn(eu)).split('=')[1] ?? '')).toEqual([401, 401]);
  expect(await signIn(us, ['eu'])).toBe('');
});

test('a session keeps the apps of its token, even where two apps have the same id', async () => {
  const both = [open('eu', { name: 'eu' }), open('eu', { name: 'twin', path: '/twin' })] as const;
  const ask = async (apps: string[]) => {
    const headers = { cookie: await signIn(both[0], apps) };
    return await Promise.all(
      both.map(async (app) => (await app.send('/v1/jobs', { headers })).status),
    );
  };
  expect(await ask(['eu', 'twin'])).toEqual([200, 200]);
  expect(await ask(['eu'])).toEqual([200, 401]);
});

test('a new name and a new path void nothing, and the old address leads to the new one', async () => {
  const given = await issue(open('eu'));
  restart();
  const us = open('us', { name: 'us' });
  const moved = open('eu', { name: 'europe', path: '/jobs' });
  const old = await us.jobs.fetch(new Request(links.get(given.id) ?? '', { method: 'POST' }));
  expect([old.status, old.headers.get('location')]).toEqual([307, `/jobs${given.link}`]);
  expect(await tryAll(moved, given)).toEqual(ACCEPTED);
});

test('a running process notices a new id', async () => {
  const eu = open('eu');
  const given = await issue(eu);
  await renew('eu');
  const later = vi.spyOn(webClock, 'now').mockImplementation(() => Date.now() + 1000);
  onTestFinished(() => later.mockRestore());
  // The live feed doesn't ask for the id, so that an open dashboard lets the database sleep.
  const feed = { method: 'HEAD', headers: { cookie: given.cookie } };
  expect((await eu.send('/v1/events/stream', feed)).status).toBe(200);
  expect(await tryAll(eu, given)).toEqual(REJECTED);
  expect((await eu.send('/v1/events/stream', feed)).status).toBe(401);
  await renew('eu');
  expect(await tryAll(open('eu'), await issue(eu))).toEqual(ACCEPTED);
});

test('a wrong signature causes no query', async () => {
  const given = await issue(open('eu'));
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', `not ${LEASEHOLD_AUTH_SECRET}`);
  const query = vi.fn<() => Promise<never>>();
  expect(await tryAll(open('eu', { database: () => ({ query }) }), given)).toEqual(REJECTED);
  expect(query).not.toHaveBeenCalled();
});

test('the session lists the other apps that its token or their access allows', async () => {
  const eu = open('eu', { name: 'eu' });
  open('us', { name: 'us' });
  const add = (name: string, access: NonNullable<NodeOptions['access']>) =>
    open('us', { name, path: `/${name}`, access });
  add('open', ({ url }) => (url.includes('/open/') ? { name: 'ada', scopes: ['read'] } : null));
  add('blind', () => ({ name: 'ada', scopes: ['signal'] }));
  add('broken', () => Promise.reject(new Error('down')));
  const list = async (apps: string[]) =>
    await (await eu.send('/session', { headers: { cookie: await signIn(eu, apps) } })).json();
  expect(await list(['eu'])).toMatchObject({
    app: 'eu',
    other_apps: [{ name: 'open', path: '/open' }],
  });
  expect(await list(['eu', 'us'])).toMatchObject({
    other_apps: [{ name: 'us' }, { name: 'open' }],
  });
});

test('the errors of an app without tables name it', async () => {
  await databases.us.pool.query('alter schema leasehold rename to away');
  onTestFinished(async () => {
    await databases.us.pool.query('alter schema away rename to leasehold');
  });
  const { jobs, send, approval } = open('us', { name: 'us' });
  for (const call of [() => jobs.start(), () => jobs.enqueue(approval), () => jobs.queues.list()])
    await expect(call()).rejects.toThrow(/^\[us\] \w.*migrate/);
  expect(await (await send('/v1/jobs', bearer(await createToken()))).text()).toContain('"[us] ');
});

test('a named app leaves no unhandled rejection for a call that its transaction awaits', async () => {
  const { jobs, database, approval } = open('eu', { name: 'eu' });
  const adding = jobs.transaction(
    database,
    async (tx) => void jobs.enqueue(approval, undefined, { tx, id: 'wrong' }),
  );
  await expect(adding).rejects.toMatchObject({ code: 'invalid_request' });
});

test('under "leasehold dev", an app at another path prints a link that signs in', async () => {
  vi.stubEnv('NODE_ENV', 'test');
  vi.stubEnv('DATABASE_URL', databases.eu.pgUrl);
  vi.stubEnv('LEASEHOLD_URL', 'http://localhost:3000/leasehold');
  vi.stubEnv('LEASEHOLD_DEV', '1');
  vi.stubEnv('LEASEHOLD_DEV_TOKEN', 'x'.repeat(32));
  const print = vi.spyOn(console, 'log').mockReturnValue();
  onTestFinished(() => {
    print.mockRestore();
    vi.stubEnv('LEASEHOLD_DEV', '');
  });
  open('eu', { path: '/leasehold' });
  const { jobs } = open('eu', { path: '/admin/jobs' });
  const link = /http\S+/.exec(String(print.mock.lastCall))?.[0] ?? '';
  expect((await jobs.fetch(new Request(link))).status).toBe(303);
  expect(print).toHaveBeenCalledOnce();
});

type Region = keyof typeof databases;
type App = ReturnType<typeof open>;

function open(region: Region, options: Partial<NodeOptions> = {}) {
  const { path = `/leasehold/${region}` } = options;
  const database = databases[region].pool;
  const approval = defineApproval(options.name);
  const jobs: NodeJobs = leasehold({
    jobs: [approval],
    database,
    path,
    logger: new RecordingLog(),
    suspendGrace: '0 s',
    ...options,
  });
  const send = (route: string, init?: RequestInit) =>
    jobs.fetch(new Request(`https://shop.test${path}${route}`, init));
  return { jobs, send, database, approval };
}

/** Creates one credential of each kind. */
async function issue(app: App) {
  const { id } = await app.jobs.enqueue(app.approval);
  await app.jobs.runDue();
  const { rows } = await app.database.query<{ app_id: string }>('select leasehold.app_id()');
  return {
    id,
    link: /\/signal\/.*/.exec(links.get(id) ?? '')?.[0] ?? '',
    watch: (await app.jobs.watchToken(id)).token,
    cookie: await signIn(app),
    token: await createToken(rows.map((row) => row.app_id)),
  };
}

const ACCEPTED = { watch: 200, session: 200, token: 200, page: 200, signal: 200 };
const REJECTED = { watch: 401, session: 401, token: 401, page: 404, signal: 404 };

async function tryAll({ send }: App, given: Awaited<ReturnType<typeof issue>>) {
  return {
    watch: (await send('/v1/watch?buffered=true', bearer(given.watch))).status,
    session: (await send('/v1/jobs', { headers: { cookie: given.cookie } })).status,
    token: (await send('/v1/jobs', bearer(given.token))).status,
    page: (await send(given.link)).status,
    signal: (await send(given.link, { method: 'POST' })).status,
  };
}

async function signIn({ send }: App, apps?: string[]): Promise<string> {
  const { headers } = await send('/sign-in', {
    method: 'POST',
    headers: { 'sec-fetch-site': 'same-origin' },
    body: new URLSearchParams({ token: await createToken(apps) }),
  });
  return headers.getSetCookie()[0]?.split(';')[0] ?? '';
}

function createToken(apps?: string[]): Promise<string> {
  return localToken(LEASEHOLD_AUTH_SECRET, { subject: 'ada', scopes: ['read'], days: 1, apps });
}

function bearer(token: string): RequestInit {
  return { headers: { authorization: `Bearer ${token}` } };
}
