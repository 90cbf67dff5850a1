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
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import pg from 'pg';
import { getPauseMs } from '../../../shared/output/reader.ts';
import { advanceClock } from '../../support/clock.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';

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
const wait = defineJob({
  type: 'wait',
  run: async (_job, ctx) => (await ctx.waitFor('go'))?.signal,
});
const long = defineJob({
  type: 'long',
  schema: unchecked<string>(),
  run: async ({ payload }, ctx) => {
    for (let at = 0; at < 600; at += 1) ctx.stream(['x'.repeat(1000)], 'rows');
    for (let at = 0; at < 600; at += 1) ctx.log.info('line');
    await gates.wait(payload);
  },
});
const doomed = defineJob({
  type: 'doomed',
  run: () => {
    if (!isMended) throw new PermanentError('No.', { code: 'failed' });
  },
});

const app = await startApp([talk, wait, long, doomed], { watchOrigins: [ORIGIN] });
const { jobs, url, follow } = app;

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

  test(
    'expires, also in an open stream, and then refresh continues',
    { tags: 'slow' },
    async () => {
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
    },
  );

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

let isMended = false;

/** Counts the reads of watched jobs. */
function countReads(jobId = ''): () => number {
  const query = vi.spyOn(pg.Client.prototype, 'query').mockClear();
  return () =>
    query.mock.calls.filter((call) => new RegExp(`watch_job.*${jobId}`).test(JSON.stringify(call)))
      .length;
}

describe.for(['succeeded', 'running'] as const)(
  '600 requests for a job that is %s',
  { tags: 'slow' },
  (state) => {
    test.for([
      ['mean nothing', (at: number) => `x${at}`],
      ['lie in the stream', (at: number) => `0_${at}`],
      ['lie after the stream', (at: number) => `0_${600 + at}`],
      ['are of other attempts', (at: number) => `${at}_1`],
    ] as const)(
      'cause at most 20 reads if their cursors %s, and others still watch',
      async ([name, toCursor]) => {
        const gate = state + name;
        if (state === 'succeeded') gates.open(gate);
        const job = await jobs.enqueue(long, gate);
        const stored = `select leasehold.watch_job($1, 0, 1200) ->> 'state' from leasehold.outputs where job_id = $1 and position >= 1200`;
        await expect.poll(() => app.select(stored, job.id)).toEqual([state]);
        const { token } = await jobs.watchToken(job);
        const reads = countReads(job.id);
        // The limits are per time. So that the machine's speed does not count, the flood takes one second.
        let now = webClock.now() - 1000;
        const clock = vi.spyOn(webClock, 'now').mockImplementation(() => now);
        onTestFinished(() => clock.mockRestore());
        const address = `${url}/v1/watch${state === 'running' ? '?buffered=true' : ''}`;
        const read = async (cursor: string, bearer = token) => {
          const headers = { authorization: `Bearer ${bearer}`, 'last-event-id': cursor };
          const { body } = await jobs.fetch(new Request(address, { headers }));
          let bytes = 0;
          for await (const piece of body as ReadableStream<Uint8Array>) bytes += piece.length;
          return bytes;
        };
        for (let from = 0; from < 600; from += 30, now += 50)
          await Promise.all(Array.from({ length: 30 }, (_, at) => read(toCursor(from + at))));
        expect(reads()).toBeGreaterThan(0);
        expect(reads()).toBeLessThanOrEqual(20);
        expect(
          await read('', (await jobs.watchToken(job, { expiresIn: '1 h' })).token),
        ).toBeGreaterThan(400_000);
        const other = await jobs.watchToken(
          await jobs.enqueue(wait, undefined, { delay: '1 day' }),
        );
        expect(
          await (
            await get(other.token, { 'last-event-id': '0_0' }, '/v1/watch?buffered=true')
          ).text(),
        ).toContain('scheduled');
        clock.mockRestore();
        gates.open(gate);
        expect((await app.readAll(job)).streams['rows']).toHaveLength(600);
      },
    );
  },
);

describe('a reader', { tags: 'slow' }, () => {
  test('continues at its cursor after a lost connection', async () => {
    const reader = await follow(await jobs.enqueue(talk, { name: 'cut' }));
    await reader.until({ text: 'cut 1 ' });
    const resumed = new Promise((resolve) =>
      app.server.once('request', ({ headers }) => resolve(headers['last-event-id'])),
    );
    app.server.closeAllConnections();
    expect(await resumed).toBe('0_2');
    gates.open('cut');
    expect((await reader.ended).text).toBe('cut 1 cut 2');
  });

  test('falls back to short responses behind a proxy that does not stream', async () => {
    const proxy = await startLoopbackServer();
    onTestFinished(() => proxy.close());
    proxy.serve((request, response) => {
      const headers = request.headers as Record<string, string>;
      void jobs
        .fetch(new Request(`http://proxy${request.url}`, { headers }))
        .then(async (whole) => [whole, await whole.text()] as const)
        .then(([{ status, headers }, text]) =>
          response.writeHead(status, [...headers].flat()).end(text),
        );
    });
    const reader = await follow(await jobs.enqueue(talk, { name: 'held' }), {
      url: proxy.url('/leasehold'),
    });
    await expect.poll(() => reader.seen.at(-1)?.text, { timeout: 20_000 }).toBe('held 1 ');
    gates.open('held');
    expect((await reader.ended).text).toBe('held 1 held 2');
  });

  test('behind such a proxy, learns at once of a state that has changed between two responses', async () => {
    const job = await jobs.enqueue(wait, undefined);
    const { token } = await jobs.watchToken(job);
    const waits = `select leasehold.watch_job($1, 0, 0) ->> 'waiting_for'`;
    await expect.poll(() => app.select(waits, job.id)).toEqual(['signal']);
    const reads = countReads();
    const response = await get(token, { 'last-event-id': '0_0' }, '/v1/watch?buffered=true');
    expect(await response.text()).toMatch(/"waiting_for":"signal".*retry: \d+/s);
    expect(reads()).toBe(1);
  });

  test('starts over with a cursor that means nothing', async () => {
    const { token } = await jobs.watchToken(await finished('g'));
    for (const cursor of ['x', '7_1', '0_999', '9'.repeat(50)])
      expect(await (await get(token, { 'last-event-id': cursor })).text()).toMatch(
        /"reset":true.*g 1|g 1.*"reset":true/,
      );
  });

  test('stops with its signal', async () => {
    const stop = new AbortController();
    const reader = await follow(await jobs.enqueue(wait), { signal: stop.signal });
    await reader.until({ state: 'waiting', waitingFor: 'signal' });
    stop.abort();
    expect((await reader.ended).state).toBe('waiting');
  });

  test('of a job that has waited for long is sent away, so that the database can sleep', async () => {
    const job = await jobs.enqueue(wait, undefined, { delay: '1 day' });
    await advanceClock(app.db.pool, '15 min');
    const reads = countReads();
    const body = await (await get((await jobs.watchToken(job)).token)).text();
    expect(Number(/retry: (\d+)/.exec(body)?.[1])).toBeGreaterThan(5 * 60_000);
    expect(reads()).toBe(1);
    // It is back when the job is due.
    expect(getPauseMs({ state: 'queued', more: false, quiet_ms: 900_000, due_ms: 4000 })).toBe(
      4000,
    );
  });

  test('shares its reads with the other readers of the job', async () => {
    const job = await jobs.enqueue(talk, { name: 'crowd' });
    const readers = await Promise.all(Array.from({ length: 100 }, () => follow(job)));
    for (const reader of readers) await reader.until({ text: 'crowd 1 ' });
    const reads = countReads();
    gates.open('crowd');
    const texts = await Promise.all(readers.map(async ({ ended }) => (await ended).text));
    expect(new Set(texts)).toEqual(new Set(['crowd 1 crowd 2']));
    // Alone, each of them would read at least once.
    expect(reads()).toBeGreaterThan(0);
    expect(reads()).toBeLessThan(50);
  });

  test('that comes after a retry does not end with the dead state that another reader just saw', async () => {
    const job = await jobs.enqueue(doomed);
    await expect.poll(async () => (await jobs.get(job))?.state).toBe('dead');
    // The read of a quiet job is shared for the longest time.
    await advanceClock(app.db.pool, '1 min');
    expect(await app.readAll(job)).toMatchObject({ state: 'dead' });
    isMended = true;
    await jobs.retry(job.id);
    const reads = countReads();
    const crowd = await Promise.all(Array.from({ length: 30 }, () => app.readAll(job)));
    expect(new Set(crowd.map(({ state }) => state))).toEqual(new Set(['succeeded']));
    expect(reads()).toBeLessThan(30);
  });
});

test(
  'leasehold/react with all of leasehold/client has at most 7 KB compressed',
  { tags: 'slow' },
  async () => {
    const contents = `export * from './functions/package/react.ts'; export * from './functions/package/client.ts';`;
    const { outputFiles } = await build({
      stdin: { contents, resolveDir: '.' },
      bundle: true,
      minify: true,
      format: 'esm',
      external: ['react'],
      write: false,
    });
    expect(gzipSync(outputFiles[0]?.contents ?? '').length).toBeLessThanOrEqual(7 * 1024);
  },
);
