/** `leasehold/serverless` in this process, against rules of its hosts. */
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/serverless.ts';
import type { QueueMessage } from '../../../functions/app/extension.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });
const tasks: Promise<unknown>[] = [];
const waitUntil = (task: Promise<unknown>): void => void tasks.push(task);
const settle = async () => {
  while (tasks.length > 0) await Promise.all(tasks.splice(0));
};
afterEach(() => void vi.unstubAllEnvs().unstubAllGlobals());

let apps = 0;
function start(options: object = {}) {
  vi.stubEnv('CRON_SECRET', 'secret');
  const name = `app${(apps += 1)}`;
  const [run, logger] = [vi.fn<() => void>(), new RecordingLog()];
  const job = defineJob({ type: name, run });
  const url = 'https://app.test';
  const jobs = leasehold({ name, jobs: [job], database: db.pool, logger, url, ...options });
  return { jobs, job, run, logger };
}

/** https://supabase.com/docs/guides/functions/recursive-functions */
test.each([
  ['RateLimitError', 'is left to the next wake-up', 0],
  ['TypeError', 'runs in the request', 1],
])('on Supabase, after a %s, the job %s', async (name, _, runs) => {
  vi.stubGlobal('EdgeRuntime', { waitUntil });
  vi.stubGlobal('fetch', () => Promise.reject(Object.assign(new Error('refused'), { name })));
  const { jobs, job, run } = start();
  await jobs.enqueue(job);
  await settle();
  expect(run).toHaveBeenCalledTimes(runs);
});

test("on Netlify, the log explains a private project's 401, and the job still runs", async () => {
  const context = { waitUntil, deploy: { context: 'production', id: '1' }, site: {} };
  vi.stubGlobal('Netlify', { context });
  vi.stubGlobal('fetch', async () => new Response(null, { status: 401 }));
  const { jobs, job, run, logger } = start();
  await jobs.enqueue(job);
  await settle();
  expect(run).toHaveBeenCalledOnce();
  expect(logger.text).toMatch(/self_call_failed.*401.*private/);
});

test('on Vercel, opening the dashboard wakes a deployment that has used its start message', async () => {
  vi.stubEnv('VERCEL_REGION', 'iad1');
  const symbol = Symbol.for('@vercel/request-context');
  vi.stubGlobal(symbol, { get: () => ({ waitUntil }) });
  const hour = Math.floor(Date.now() / 3_600_000) * 3_600_000;
  vi.useFakeTimers({ toFake: ['Date'], now: hour });
  onTestFinished(() => void vi.useRealTimers());
  // Vercel Queues drops a message whose key the deployment has used within a day.
  const keys = new Set<string | undefined>();
  const send = async (messages: QueueMessage[]) => {
    for (const { key, at } of messages) if (at === undefined) keys.add(key);
  };
  const { jobs } = start({
    use: [{ messageQueue: { send } }],
    access: (request: Request) =>
      request.headers.has('cookie') ? { name: 'ada', scopes: ['read'] } : null,
  });
  /** Returns how many wake-ups a request at that minute causes. */
  const get = async (minute: number, path: string, headers = {}): Promise<number> => {
    const before = keys.size;
    vi.setSystemTime(hour + minute * 60_000);
    await jobs.fetch(new Request(`https://app.test/leasehold${path}`, { headers }));
    await settle();
    return keys.size - before;
  };
  const ada = { cookie: 'ada' };
  expect(await get(0, '/v1/queues', ada)).toBe(1);
  expect(await get(1, '/v1/queues', ada)).toBe(0);
  expect(await get(2, '')).toBe(1);
  // A stranger can't keep the database awake.
  expect([await get(3, ''), await get(4, '/v1/overview')]).toEqual([0, 0]);
  expect([await get(5, '/v1/overview', ada), await get(5, '/v1/overview', ada)]).toEqual([1, 0]);
});
