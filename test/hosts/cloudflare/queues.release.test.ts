/** The samples of "Coming from Cloudflare Queues" on workerd, beside Miniflare's Queues. */
import { expect, onTestFinished, test } from 'vitest';

import { startWorker, type WorkerOptions } from '../../support/start-worker.ts';
import { LONG } from '../recipes/support/recipe.ts';
import { bundleWorker, createFolder, openDatabase, readSample } from '../support/sample-app.ts';

const POLLING = { timeout: 150_000, interval: 250 };
const read = (part: string) => readSample('guides/coming-from-cloudflare-queues.md', part);

/** The provider takes one request at a time. It always rejects `bad`, and rejects `flaky` once. */
const provider = (ms: number) => `
  let open = 0;
  globalThis.markAsFailed = async (to) => console.log('mail', to, 'failed');
  globalThis.deliver = async (to, attempt) => {
    if (++open > 1) console.log('mail over the quota');
    await scheduler.wait(${ms});
    open -= 1;
    console.log('mail', to, attempt);
    if (to === 'bad' || (to === 'flaky' && attempt === 1)) throw new Error('Rejected.');
  };`;
const JOBS = read('// src/jobs.ts').replace("'30 s'", "'1 s'");

test.for(['Queues', 'Leasehold'])(
  'on %s, the sample sends one mail at a time, delays, retries and gives up',
  LONG,
  async (system) => {
    const isOld = system === 'Queues';
    const main = read(isOld ? 'env.MAIL.send' : '// src/index.ts') + provider(300);
    const mails: string[] = [];
    const { url } = await start({
      build: await bundleWorker({ 'main.ts': main, 'jobs.ts': JOBS }),
      env: isOld ? {} : { DATABASE_URL: (await openDatabase()).httpUrl },
      queues: isOld
        ? [
            {
              name: 'mail',
              maxBatchSize: 10,
              maxRetries: 3,
              retryDelay: 1,
              deadLetterQueue: 'failed',
            },
            { name: 'failed' },
          ]
        : [],
      log: (line) => {
        if (line.startsWith('mail ')) mails.push(line.slice(5));
      },
    });
    const send = (to: string, delaySeconds?: number) =>
      fetch(url, { method: 'POST', body: JSON.stringify({ to, delaySeconds }) });
    await Promise.all([
      send('tomorrow', 86_400),
      send('soon', 2),
      send('ada'),
      send('bad'),
      send('flaky'),
    ]);
    await expect
      .poll(() => mails, POLLING)
      .toEqual(expect.arrayContaining(['bad failed', 'soon 1', 'flaky 2', 'ada 1']));
    expect(mails.toSorted().join()).toBe(
      'ada 1,bad 1,bad 2,bad 3,bad 4,bad failed,flaky 1,flaky 2,soon 1',
    );
  },
);

/** The provider is down for ten seconds from its first request. */
const OUTAGE = `
  let upAt;
  globalThis.markAsFailed = async (to) => console.log('mail', to, 'failed');
  globalThis.deliver = async (to) => {
    if (Date.now() < (upAt ??= Date.now() + 10_000)) throw new Error('Down.');
    console.log('mail', to, 'sent');
  };`;
/** Cloudflare's defaults, of which Miniflare has others. */
const DEFAULTS = { maxBatchSize: 10, maxBatchTimeout: 5, maxRetries: 3 };

test.for([
  ['Queues', undefined, 'sent'],
  ['our defaults', JOBS.replaceAll(/^ {2}(?:maxAttempts|backoff):.*/gm, ''), 'sent'],
  ['four attempts without a backoff', JOBS.replace("'1 s'", "'0 s'"), 'failed'],
] as const)('with %s, three mails meet an outage of 10 s', LONG, async ([, jobs, outcome]) => {
  const main = read(jobs ? '// src/index.ts' : 'env.MAIL.send') + OUTAGE;
  const mails: string[] = [];
  const { url } = await start({
    build: await bundleWorker({ 'main.ts': main, 'jobs.ts': jobs ?? '' }),
    env: jobs ? { DATABASE_URL: (await openDatabase()).httpUrl } : {},
    queues: jobs
      ? []
      : [{ name: 'mail', ...DEFAULTS, deadLetterQueue: 'failed' }, { name: 'failed' }],
    log: (line) => {
      if (line.startsWith('mail ')) mails.push(line.slice(5));
    },
  });
  const all = ['ada', 'bob', 'eve'];
  for (const to of all) await fetch(url, { method: 'POST', body: JSON.stringify({ to }) });
  // With full jitter, the pause after a third early attempt can be two minutes.
  await expect.poll(() => mails.length, { ...POLLING, timeout: 280_000 }).toBe(3);
  expect(mails.toSorted()).toEqual(all.map((to) => `${to} ${outcome}`));
});

/**
 * Miniflare keeps messages in memory, so a kill would erase the queue along with its consumer. The queue therefore has its own
 * workerd, which passes each batch to the bridge's workerd, and applies the result. It also loses every tenth acknowledgement.
 */
const QUEUE = `
  export default {
    async fetch(request, env) {
      const all = Array.from({ length: 200 }, (_, n) => ({ body: { to: String(n) }, delaySeconds: n % 7 === 0 ? 2 : 0 }));
      while (all.length > 0) await env.MAIL.sendBatch(all.splice(0, 100));
      return new Response();
    },
    async queue({ messages }, env) {
      const body = JSON.stringify(messages.map(({ id, body }) => ({ id, body })));
      const retried = await (await fetch(env.BRIDGE, { method: 'POST', body })).json();
      for (const message of messages) {
        if (retried.includes(message.id) || (message.body.to % 10 === 0 && message.attempts === 1)) message.retry();
        else console.log('done');
      }
    },
  };`;
const BRIDGE = `
  import { queue } from './bridge';
  import { jobs } from './jobs';
  export { LeaseholdTimer } from 'leasehold/cloudflare';
  const worker = jobs.worker({ queue });
  export default {
    async fetch(request, env, ctx) {
      if (!request.url.endsWith('/batch')) return worker.fetch(request, env, ctx);
      const retried = [];
      const wrap = (message) => ({ ...message, ack: () => console.log('ack'), retry: () => retried.push(message.id) });
      await worker.queue({ messages: (await request.json()).map(wrap) }, env, ctx);
      return Response.json(retried);
    },
  };`;

test(
  'the bridge turns 200 messages into 200 jobs, despite delays, repeats and a kill',
  LONG,
  async () => {
    const db = await openDatabase();
    const halfway = Promise.withResolvers<void>();
    let [acks, done] = [0, 0];
    const options: WorkerOptions = {
      build: await bundleWorker({
        'main.ts': BRIDGE + provider(0),
        'bridge.js': read('// src/bridge.js'),
        'jobs.ts': JOBS.replace('timeout:', "lease: '10 s', $&"),
      }),
      env: { DATABASE_URL: db.httpUrl },
      storage: createFolder(),
      log: (line) => {
        if (line === 'ack' && ++acks === 92) halfway.resolve();
      },
    };
    const bridge = await start(options);
    const queue = await start({
      build: await bundleWorker({ 'main.ts': QUEUE }),
      env: { BRIDGE: `${bridge.url}/batch` },
      queues: [{ name: 'mail', maxBatchSize: 10, maxRetries: 100, retryDelay: 1 }],
      log: (line) => {
        if (line === 'done') ++done;
      },
    });
    await fetch(queue.url);
    await halfway.promise;
    process.kill(bridge.pid, 'SIGKILL');
    await bridge.stop();
    expect(done).toBeLessThan(200);
    await start({ ...options, port: Number(new URL(bridge.url).port) });

    await expect.poll(() => done, POLLING).toBe(200);
    expect(acks).toBeGreaterThan(200);
    const { rows } = await db.pool.query(
      `select (payload ->> 'to')::int as n from leasehold.jobs where type = 'mail.send' order by 1`,
    );
    expect(rows).toEqual(Array.from({ length: 200 }, (_, n) => ({ n })));
    const completed = `select from leasehold.job_events where type = 'completed'`;
    await expect.poll(async () => (await db.pool.query(completed)).rowCount, POLLING).toBe(200);
  },
);

async function start(options: WorkerOptions) {
  const worker = await startWorker(options);
  onTestFinished(() => worker.stop());
  return worker;
}
