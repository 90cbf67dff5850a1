/** Deploys `app/releases.ts` on Cloudflare, where a busy Durable Object keeps its old code. */
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';

import { buildWorker } from '../../support/build-worker.ts';
import { controlVersions, deployWorker } from '../support/cloudflare/host.ts';
import type { CloudflareDeployment } from '../support/cloudflare/host.ts';
import { POLLING, useHost } from '../support/deploy.ts';
import { installShop } from '../support/host.ts';
import type { Host } from '../support/host.ts';
import { WORKER_FILES } from '../support/split.ts';
import type { Addition } from './app/releases.ts';

/** `SECOND_AGAIN` has the code of `SECOND`, in isolates of its own. */
export const [FIRST, SECOND, FIXED, SECOND_AGAIN] = [0, 1, 2, 3];
export const OF_FIRST = { queue: 50, limit: 10, crons: 'report.old' };
export const OF_SECOND = { queue: 20, limit: 2, crons: 'report.new' };

const STORED = `select jsonb_build_object(
  'queue', (select concurrency from leasehold.queues where name = 'beat'),
  'limit', (select concurrency from leasehold.limits where id = 'api'),
  'crons', (select string_agg(name, ' ' order by name) from leasehold.schedules))`;

/** Records each value that the two limits ever get, because a poll could miss one that is restored for a moment. */
const RECORD_LIMITS = `
  create table public.seen (id serial primary key, what text, value int);
  create function public.see() returns trigger language plpgsql security definer as
    $$ begin insert into public.seen (what, value) values (tg_table_name, new.concurrency); return null; end $$;
  create trigger see after update on leasehold.queues for each row
    when (old.concurrency <> new.concurrency) execute function public.see();
  create trigger see after update on leasehold.limits for each row
    when (old.concurrency <> new.concurrency) execute function public.see()`;

/** With `ROLE: 'producer'`, the Worker at `url` only adds jobs, and the one that runs them gets no requests. */
const host: Pick<Host<CloudflareDeployment>, 'install'> = {
  install: async () => {
    const code = readFileSync(new URL('app/releases.ts', import.meta.url), 'utf8');
    const app = await installShop(WORKER_FILES, ['@neondatabase/serverless'], {
      code,
      packages: [],
    });
    const build = {
      ...(await buildWorker(
        join(app.folder, 'dist'),
        undefined,
        join(app.folder, 'wrangler.json'),
      )),
      laterVersions: ['second', 'fixed', 'second'].map((RELEASE) => ({ vars: { RELEASE } })),
    };
    const worker = { ...build, name: 'worker', vars: { ROLE: 'worker' }, route: '*/worker/*' };
    return {
      remove: () => app.remove(),
      start: (settings) => {
        const storage = mkdtempSync(join(app.folder, 'storage-'));
        if (settings.variables?.['ROLE'] !== 'producer')
          return deployWorker(build, settings, storage);
        const front = { ...build, timerOf: 'worker', beside: worker };
        return deployWorker(front, { ...settings, withoutTimer: true }, storage);
      },
    };
  },
};

/** Returns the function that starts the first release, with enough traffic that the timer and the runners never rest. */
export function useBusyApp() {
  const deploy = useHost(host);
  let deployments = 0;
  return async ({ isSplit = false } = {}) => {
    // No test gets the deployment of another, because the database remembers the order of versions.
    const variables = { TEST: String((deployments += 1)), ...(isSplit && { ROLE: 'producer' }) };
    const shop = await deploy({ variables, isCold: true });
    const worker = isSplit ? controlVersions(`${shop.host.url}/worker`) : shop.host;
    const post = (addition: Addition) =>
      fetch(shop.host.url, { method: 'POST', body: JSON.stringify(addition) });
    const add = async (addition: Addition): Promise<void> =>
      expect((await post(addition)).status).toBe(200);
    const stored = async () => (await shop.select<typeof OF_FIRST>(STORED))[0];

    let isBusy = true;
    const traffic = (async () => {
      for (; isBusy; await sleep(500))
        await add({ type: 'beat', name: 'beat', ms: 0, delay: '500 ms', count: 10 });
    })();
    const stopTraffic = (): Promise<void> => ((isBusy = false), traffic);
    onTestFinished(stopTraffic);
    await shop.observer.started('beat', 30);
    await expect.poll(stored, POLLING).toEqual(OF_FIRST);
    await shop.db.pool.query(RECORD_LIMITS);
    return {
      ...shop,
      worker,
      post,
      add,
      stored,
      stopTraffic,
      /** The values that the queue's limit and the shared limit have had since the first release. */
      changes: async () => ({
        queue: await shop.select("select value from public.seen where what = 'queues' order by id"),
        limit: await shop.select("select value from public.seen where what = 'limits' order by id"),
      }),
      /** The version of each start of the timer. */
      timers: async () =>
        (await worker.objectStarts()).flatMap(({ name, version }) =>
          name.startsWith('timer') ? [version] : [],
        ),
      /** The warnings and errors in the log. */
      problems: () =>
        shop.host
          .output()
          .split('\n')
          .filter((line) => /"level":"(warn|error)"|Uncaught|Error:/.test(line)),
      /** Waits until a run with this name has started, for the 30 seconds that we promise. */
      expectStart: (name: string, count = 1) =>
        expect
          .poll(() => shop.observer.runs(name).length, { timeout: 30_000, interval: 50 })
          .toBeGreaterThanOrEqual(count),
    };
  };
}
