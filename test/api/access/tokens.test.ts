/** The tokens here are signed by `jose` and by Node, so they also check our JWT code against other implementations. */
import { createHmac } from 'node:crypto';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { parseConfig } from '../../../shared/lib/config.ts';
import { useApp, LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';

const app = await useApp();

/** Asks for a job that does not exist. So 404 means that the token was accepted. */
async function call(token: string, deps = app.deps()) {
  const headers = { authorization: `Bearer ${token}` };
  const path = `/v1/jobs/${uuidv7()}`;
  return await app.callApp({ deps }, await app.request('GET', path, { scope: null, headers }));
}

const encode = (part: unknown) => Buffer.from(JSON.stringify(part)).toString('base64url');
const now = () => Math.floor(Date.now() / 1000);
const claims = () => ({ aud: 'leasehold', sub: 'Zoë', scope: 'read', exp: now() + 300 });

function sign(header: unknown, payload: unknown, hash = 'sha256'): string {
  const text = `${encode(header)}.${encode(payload)}`;
  return `${text}.${createHmac(hash, LEASEHOLD_AUTH_SECRET).update(text).digest('base64url')}`;
}

describe('the form of a token', () => {
  const HS256 = { alg: 'HS256' };

  test.each<[string, number, () => string]>([
    ['HS256', 404, () => sign(HS256, claims())],
    ['valid in 3 seconds', 404, () => sign(HS256, { ...claims(), nbf: now() + 3 })],
    ['valid in a minute', 401, () => sign(HS256, { ...claims(), nbf: now() + 60 })],
    ['expired 5 seconds ago', 401, () => sign(HS256, { ...claims(), exp: now() - 5 })],
    ['exp as text', 401, () => sign(HS256, { ...claims(), exp: String(now() + 300) })],
    ['nbf as text', 401, () => sign(HS256, { ...claims(), nbf: 'tomorrow' })],
    ['no audience', 401, () => sign(HS256, { ...claims(), aud: undefined })],
    ['another audience', 401, () => sign(HS256, { ...claims(), aud: 'leasehold-shop' })],
    ['one of two audiences', 404, () => sign(HS256, { ...claims(), aud: ['shop', 'leasehold'] })],
    [
      'another spelling of the signature',
      401,
      () =>
        sign(HS256, claims()).replace(/.$/, (last) => String.fromCharCode(last.charCodeAt(0) + 1)),
    ],
    ['HS512', 401, () => sign({ alg: 'HS512' }, claims(), 'sha512')],
    ['another algorithm in the header', 401, () => sign({ alg: 'none' }, claims())],
    ['a critical extension', 401, () => sign({ ...HS256, crit: ['b64'], b64: false }, claims())],
    ['a header that is no object', 401, () => sign(null, claims())],
    ['claims that are no object', 401, () => sign(HS256, null)],
    ['a short signature', 401, () => sign(HS256, claims()).slice(0, -4)],
    ['a fourth part', 401, () => `${sign(HS256, claims())}.a`],
    [
      'changed claims',
      401,
      () => sign(HS256, {}).replace(`.${encode({})}.`, `.${encode(claims())}.`),
    ],
  ])('%s: %i', async (_, status, token) => {
    expect((await call(token())).status).toBe(status);
  });

  test('a deployment without a secret accepts none', async () => {
    const deps = app.deps({ config: parseConfig({}) });
    expect((await call(sign(HS256, claims()), deps)).status).toBe(401);
  });
});

describe('a token with invalid claims is rejected', () => {
  test.each([
    ['queues as text', { queues: 'emails' }],
    ['queues with a number', { queues: [1] }],
    ['queues with an invalid name', { queues: ['..'] }],
    ['more queues than allowed', { queues: Array.from({ length: 101 }, (_, n) => `q${n}`) }],
    ['queues as null', { queues: null }],
  ])('%s: 401', async (_name, claims) => {
    expect((await call(await signToken('read', { claims }))).status).toBe(401);
  });

  test('a token can have 100 queues and 8,192 characters, not more', async () => {
    const queues = Array.from({ length: 100 }, (_, n) => `q${n}`);
    expect((await call(await signToken('read', { queues }))).status).toBe(404);
    const long = await signToken('read', { claims: { pad: 'x'.repeat(8192) } });
    expect((await call(long)).status).toBe(401);
  });

  test('a scope that is not text allows nothing', async () => {
    const token = await signToken('read', { claims: { scope: ['read'] } });
    expect((await call(token)).status).toBe(403);
  });
});
