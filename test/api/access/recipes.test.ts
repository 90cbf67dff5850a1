/** Runs the recipes of docs/run/authentication.md as they stand there. Only the address of the keys is replaced. */
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import type { Identify } from '../../../functions/http/route.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { useApp, signToken } from '../../support/app.ts';
import { OWN_PAGE } from '../support/dashboard-calls.ts';
import { startKeyProvider } from '../support/key-provider.ts';

const folder = mkdtempSync(join(tmpdir(), 'leasehold-recipes-'));
symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
const app = await useApp();
const provider = await startKeyProvider();
const stranger = await startKeyProvider();
afterAll(async () => {
  await Promise.all([provider.close(), stranger.close()]);
  rmSync(folder, { recursive: true, force: true });
});

async function loadRecipe(name: string, keysUrl: string): Promise<Identify> {
  const page = readFileSync(join(ROOT, 'docs/run/authentication.md'), 'utf8');
  const code = page.split('```').find((block) => block.startsWith(`ts\n// src/${name}\n`)) ?? '';
  const path = join(folder, `${crypto.randomUUID()}.ts`);
  writeFileSync(path, code.slice(3).replace(/new URL\([^)]*\)/, `new URL('${keysUrl}')`));
  return ((await import(path)) as { access: Identify }).access;
}

const RECIPES = [
  {
    name: 'provider-access.ts',
    actor: 'your-client-id@clients',
    claims: {
      iss: 'https://example.eu.auth0.com/',
      aud: 'https://shop.example.com/leasehold',
      sub: 'your-client-id@clients',
      scope: 'openid operate enqueue',
    },
    toHeaders: (token: string) => ({ authorization: `Bearer ${token}` }),
  },
  {
    name: 'proxy-access.ts',
    actor: 'ada@example.com',
    claims: {
      iss: 'https://example.cloudflareaccess.com',
      aud: 'the-audience-tag-of-your-app',
      email: 'ada@example.com',
      scope: 'work',
    },
    toHeaders: (token: string) => ({ 'cf-access-jwt-assertion': token }),
  },
];

describe.each(RECIPES)('S2.8 the recipe $name', ({ name, actor, claims, toHeaders }) => {
  let identify: Identify;
  beforeAll(async () => {
    identify = await loadRecipe(name, provider.url);
  });

  async function call(token: string, route = 'GET /v1/me', more = {}, access = identify) {
    const [method = '', path = ''] = route.split(' ');
    const headers = { ...toHeaders(token), ...more };
    const request = await app.request(method, path, { scope: null, headers });
    return await app.callApp({ deps: app.deps({ identify: access }) }, request);
  }

  test('names the caller, and gives only the scopes that it states', async () => {
    const token = await provider.sign(claims);
    expect((await call(token)).body).toMatchObject({ actor });
    expect((await call(token, 'GET /v1/jobs')).status).toBe(200);
    expect((await call(token, 'POST /v1/work')).status).toBe(403);
  });

  test.each([
    ['for another application', { aud: 'other' }],
    ['of another issuer', { iss: 'https://evil.example' }],
    ['that has expired', { exp: 1 }],
    ['that never expires', { exp: undefined }],
    ['without a name', { sub: undefined, email: undefined }],
  ])('rejects a token %s', async (_, changes) => {
    expect((await call(await provider.sign({ ...claims, ...changes }))).status).toBe(401);
  });

  test('rejects a token with an unpublished key, or with a shared secret', async () => {
    expect((await call(await stranger.sign(claims))).status).toBe(401);
    const secret = await (await fetch(provider.url)).text();
    expect((await call(await signToken('read', { claims, secret }))).status).toBe(401);
  });

  test('allows changes from a browser only for pages of this origin', async () => {
    const token = await provider.sign(claims);
    const route = 'POST /v1/queues/unknown/pause';
    expect((await call(token, route, OWN_PAGE)).status).toBe(404);
    const foreign = await call(token, route, { 'sec-fetch-site': 'cross-site' });
    expect(foreign.body).toMatchObject({ code: 'csrf_rejected' });
  });

  test('lets nobody in without the keys, while the tokens of Leasehold still work', async () => {
    const gone = await startKeyProvider();
    await gone.close();
    const access = await loadRecipe(name, gone.url);
    expect((await call(await gone.sign(claims), undefined, {}, access)).status).toBe(401);
    const own = { authorization: `Bearer ${await signToken('read')}` };
    expect((await call('', undefined, own, access)).status).toBe(200);
  });
});

test('S2.8 the OIDC recipe rejects a user whom it does not name, whatever their scopes', async () => {
  const [{ name, claims, toHeaders }] = RECIPES;
  const headers = toHeaders(await provider.sign({ ...claims, sub: 'auth0|mallory' }));
  const request = await app.request('GET', '/v1/jobs', { scope: null, headers });
  const deps = app.deps({ identify: await loadRecipe(name, provider.url) });
  expect((await app.callApp({ deps }, request)).status).toBe(401);
});
