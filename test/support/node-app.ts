/** An app on Node with a real server, as its jobs, its operators and a user's browser see it. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeEach, expect, vi } from 'vitest';

import { createClient, watch } from '../../functions/package/client.ts';
import type { WatchedJob, WatchOptions } from '../../functions/package/client.ts';
import type { Enqueued, Job } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import type { NodeJobs, NodeOptions } from '../../functions/package/node.ts';
import { signJwt } from '../../shared/lib/jwt.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { LiveCode } from '../../shared/worker/live-code.ts';
import { useDatabase } from './fixture.ts';
import { RecordingLog } from './recording-log.ts';

export const SECRET = 'only-for-the-tests-of-output-0123456789abcdef';
export const QUICK_RETRY = { backoff: { initial: '50 ms', max: '50 ms' } } as const;

/** Call it once, at the top of the file, instead of `useDatabase`. The worker runs throughout, so the tests share their rows. */
export async function startApp(
  list: readonly Job[],
  options: Partial<NodeOptions> = {},
  start: Parameters<NodeJobs['start']>[0] = { concurrency: 20 },
) {
  const db = await useDatabase({ clock: 'running', resetPer: 'file' });
  const server = createServer((request, response) => jobs.handler(request, response));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/leasehold`;
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', SECRET);
  vi.stubEnv('LEASEHOLD_URL', url);
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: list, database: db.pool, logger: log, ...options });
  const running = await jobs.start(start);
  afterAll(async () => {
    server.close().closeAllConnections();
    await running.stop({ timeout: '1 s' });
  });
  const token = await signJwt(
    { sub: 'ada', scope: SCOPES.join(' '), queues: 'all', exp: Date.now() / 1000 + 3600 },
    SECRET,
  );
  const client = createClient({ url, token });

  /** Watches a job in the background, and keeps all that it has seen. */
  const follow = async <J>(job: Enqueued<J> | string, more: WatchOptions = {}) => {
    const seen: WatchedJob[] = [];
    const updates = watch(await jobs.watchToken(job), { url, ...more });
    const ended = (async () => {
      for await (const update of updates) seen.push(update);
      return seen.at(-1) as WatchedJob;
    })();
    const until = (fields: Partial<WatchedJob>) =>
      expect.poll(() => seen.at(-1)).toMatchObject(fields);
    return { seen, ended, until };
  };
  return {
    db,
    jobs,
    url,
    log,
    server,
    token,
    client,
    follow,
    /** What a reader sees in the end who comes now. */
    readAll: async <J>(job: Enqueued<J> | string) => await (await follow(job)).ended,
    select: db.select,
  };
}

/** For a file in which an expired lease stands for a crash. The worker then knows nothing of the old handler, like a new process. */
export function retryAsNewProcess(): void {
  beforeEach(() => {
    vi.spyOn(LiveCode.prototype, 'add').mockImplementation(function (this: LiveCode) {
      this.forget();
    });
  });
}

/** Lets a handler wait for the test, and the other way round. Each name opens once. */
export function createGates() {
  const gates = new Map<string, PromiseWithResolvers<void>>();
  const get = (name: string) =>
    gates.get(name) ?? gates.set(name, Promise.withResolvers()).get(name);
  return {
    wait: async (name: string) => await get(name)?.promise,
    open: (name: string) => get(name)?.resolve(),
  };
}
