/** Who may watch a job. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { watch } from '../../../functions/package/client.ts';
import type { WatchedJob, WatchOptions, WatchToken } from '../../../functions/package/client.ts';
import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { signJwt } from '../../../shared/lib/jwt.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { createSignalUrl, createWatchToken } from '../../../shared/output/tokens.ts';
import { createGates, SECRET, startApp } from '../../support/node-app.ts';

const gates = createGates();
const talk = defineJob({
  type: 'talk',
  schema: unchecked<{ name: string; secret?: string; fails?: true }>(),
  run: async ({ payload: { name, secret = '', fails } }, ctx) => {
    ctx.log.info(`log-${secret}`);
    await ctx.step(`step-${secret}`, () => (ctx.stream(`${name} 1 `), `step-result-${secret}`));
    await gates.wait(name);
    ctx.stream(`${name} 2`);
    if (fails) throw new PermanentError(`error-${secret}`, { code: 'failed' });
    return name;
  },
});
const ORIGIN = 'https://app.example.com';
const app = await startApp([talk], { watchOrigins: [ORIGIN] });
const { jobs, url } = app;

const get = (token: string, headers: object = {}, path = '/v1/watch') =>
  fetch(url + path, { headers: { authorization: `Bearer ${token}`, ...headers } });
const finished = async (name: string, more = {}) => {
  gates.open(name);
  const job = await jobs.enqueue(talk, { name, ...more });
  await app.readAll(job);
  return job;
};
async function last(
  token: WatchToken,
  options: WatchOptions = {},
): Promise<WatchedJob | undefined> {
  let seen;
  for await (seen of watch(token, { url, ...options }));
  return seen;
}

describe('a watch token', () => {
  test('opens no payload, log, step or error of its job', async () => {
    const job = await finished('a', { secret: 'hidden', fails: true });
    const body = await (await get((await jobs.watchToken(job)).token)).text();
    expect(body).toContain('"state":"dead"');
    expect(body).toContain('a 2');
    expect(body).not.toContain('hidden');
  });

  test('opens nothing of another job, and no other call', async () => {
    const [own, other] = await Promise.all([finished('own'), finished('other')]);
    const watchToken = await jobs.watchToken(own);
    const { token } = watchToken;
    expect(await last({ ...watchToken, jobId: other.id })).toMatchObject({ result: 'own' });
    expect(await (await get(token, {}, `/v1/watch?job=${other.id}`)).text()).not.toContain('other');
    for (const path of [
      `/v1/jobs/${own.id}`,
      `/v1/jobs/${own.id}/logs`,
      '/v1/jobs',
      '/v1/me',
      '/session',
    ])
      expect([path, (await get(token, {}, path)).status]).toEqual([path, 401]);
    expect((await fetch(`${url}/signal/${token}`, { method: 'POST' })).status).toBe(404);
  });

  test('cannot be forged, or replaced by another kind of token', async () => {
    const [own, other] = await Promise.all([finished('b'), finished('c')]);
    const [head] = (await jobs.watchToken(own)).token.split('.');
    const claims = { job: other.id, exp: 4_000_000_000 };
    const encode = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
    const deps = (secret: string) => ({
      config: parseConfig({ LEASEHOLD_URL: url }),
      clock: webClock,
      timer: webTimer,
      sql: app.db.sql,
      schema: { verified: true },
      devToken: secret,
    });
    const link = await createSignalUrl(deps(SECRET), { job: other.id, step: 'a', signal: 'a' });
    const forged = [
      '',
      app.token,
      `${head}.${encode(claims)}`,
      `${encode({ alg: 'none' })}.${encode(claims)}.`,
      await signJwt(claims, SECRET),
      (await createWatchToken(deps('undefined'), other)).token,
      link.replace(/.*lh_signal/, 'lh_watch'),
    ];
    for (const token of forged) expect((await get(token)).status).toBe(401);
  });

  test('expires, also in an open stream, and then refresh continues', async () => {
    const job = await jobs.enqueue(talk, { name: 'long' });
    const token = await jobs.watchToken(job, { expiresIn: '1 s' });
    const refresh = vi.fn<() => Promise<WatchToken>>(
      () => (gates.open('long'), jobs.watchToken(job)),
    );
    await expect(last(token)).rejects.toMatchObject({
      status: 401,
      message: expect.stringContaining('expired') as string,
    });
    await expect(last(token, { refresh: async () => token })).rejects.toMatchObject({
      status: 401,
    });
    const ofOther = async () => jobs.watchToken(await finished('d'));
    await expect(last(token, { refresh: ofOther })).rejects.toMatchObject({ status: 401 });
    expect(await last(token, { refresh })).toMatchObject({ text: 'long 1 long 2' });
    expect(refresh).toHaveBeenCalledOnce();
  });

  test('works from the origins that the app names, and from no other', async () => {
    const { token } = await jobs.watchToken(await finished('e'));
    const allowed = async (origin: string, method: string, path = '/v1/watch', bearer = token) => {
      const response = await fetch(url + path, {
        method,
        headers: { origin, authorization: `Bearer ${bearer}` },
      });
      await response.body?.cancel();
      return [response.status, response.headers.get('access-control-allow-origin')];
    };
    expect(await allowed(ORIGIN, 'OPTIONS')).toEqual([204, ORIGIN]);
    expect(await allowed(ORIGIN, 'GET')).toEqual([200, ORIGIN]);
    expect(await allowed(ORIGIN, 'GET', '/v1/watch', 'expired')).toEqual([401, ORIGIN]);
    expect(await allowed('https://evil.test', 'OPTIONS')).toEqual([405, null]);
    expect(await allowed('https://evil.test', 'GET')).toEqual([200, null]);
    expect(await allowed(ORIGIN, 'OPTIONS', '/v1/jobs')).toEqual([405, null]);
    expect(() => leasehold({ jobs: [], watchOrigins: [`${ORIGIN}/`] })).toThrow('watchOrigins');
  });

  test('says what is wrong', async () => {
    const job = await finished('f');
    await expect(jobs.watchToken(job, { expiresIn: '2 days' })).rejects.toThrow('within 1 day');
    await expect(jobs.watchToken(talk as never)).rejects.toThrow('the result of enqueue');
    await expect(
      last(await jobs.watchToken({ ...job, id: crypto.randomUUID() })),
    ).rejects.toMatchObject({
      status: 404,
    });
    await expect(last(await jobs.watchToken(job), { url: undefined })).rejects.toThrow('"url"');
    await expect(last(await jobs.watchToken(job), { url: `${url}x` })).rejects.toThrow('is not at');
    vi.stubEnv('LEASEHOLD_AUTH_SECRET', '');
    onTestFinished(() => void vi.stubEnv('LEASEHOLD_AUTH_SECRET', SECRET));
    const open = leasehold({ jobs: [talk], database: app.db.pool });
    await expect(open.watchToken(job)).rejects.toThrow('LEASEHOLD_AUTH_SECRET');
  });
});
