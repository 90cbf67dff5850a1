/** Readers of a job, with the real pauses between their reads. */
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { getPauseMs } from '../../../shared/output/reader.ts';
import { advanceClock } from '../../support/clock.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { createGates, startApp } from '../../support/node-app.ts';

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
let isMended = false;
const doomed = defineJob({
  type: 'doomed',
  run: () => {
    if (!isMended) throw new PermanentError('No.', { code: 'failed' });
  },
});
const ORIGIN = 'https://app.example.com';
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
/** Counts the reads of watched jobs. */
function countReads(jobId = ''): () => number {
  const query = vi.spyOn(pg.Client.prototype, 'query').mockClear();
  return () =>
    query.mock.calls.filter((call) => new RegExp(`watch_job.*${jobId}`).test(JSON.stringify(call)))
      .length;
}

describe.for(['succeeded', 'running'] as const)('600 requests for a job that is %s', (state) => {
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
      const other = await jobs.watchToken(await jobs.enqueue(wait, undefined, { delay: '1 day' }));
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
});

describe('a reader', () => {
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

test('leasehold/react with all of leasehold/client has at most 7 KB compressed', async () => {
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
});
