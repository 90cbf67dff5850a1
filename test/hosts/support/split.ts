/** Deploys `acceptance/app/split.ts` twice: a front that takes the requests, and a worker that gets none and has no sweep. */
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect } from 'vitest';

import { buildWorker } from '../../support/build-worker.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { Input, Write } from '../acceptance/app/split.ts';
import { deployWorker } from './cloudflare/host.ts';
import type { DeploySettings, Shop } from './deploy.ts';
import { installShop } from './host.ts';
import type { Host, Settings } from './host.ts';
import { lambdaHost } from './lambda/host.ts';
import type { Receiver } from './receiver.ts';

export type Layout = Pick<Host, 'install'>;

export const SPLIT_APP = {
  code: readFileSync(new URL('../acceptance/app/split.ts', import.meta.url), 'utf8'),
  packages: [],
};

/** Settings for the front. `TARGET` breaks the setting that names the worker. */
export function asFront(ROLE: 'producer' | 'caller', TARGET?: 'wrong' | 'none'): DeploySettings {
  const variables = { ROLE, LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off', ...(TARGET && { TARGET }) };
  return { isCold: true, variables };
}

/** Settings for a front that only adds events, and a worker that sends them to this receiver. */
export function asPublisher(receiver: Receiver): DeploySettings {
  const front = asFront('producer');
  return { ...front, variables: { ...front.variables, ...receiver.variables } };
}

export const WORKER_FILES = {
  'wrangler.json': JSON.stringify({
    name: 'front',
    main: 'index.ts',
    compatibility_date: '2026-11-17',
    migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
  }),
  'index.ts': `
    import { env } from 'cloudflare:workers';
    import { leasehold } from 'leasehold/cloudflare';
    import { createShop } from './shop.ts';
    export { LeaseholdTimer } from 'leasehold/cloudflare';

    const shop = createShop(env);
    const jobs = leasehold(shop.options);
    export default jobs.worker({ fetch: (request) => shop.handle(request, jobs) });`,
};

/** Two Workers and `LEASEHOLD_TIMER`, or one Worker if it has a `wakeUrl`. A producer has no Durable Object. */
export const twoWorkers: Layout = {
  install: async () => {
    const app = await installShop(WORKER_FILES, ['@neondatabase/serverless'], SPLIT_APP);
    const build = await buildWorker(
      join(app.folder, 'dist'),
      undefined,
      join(app.folder, 'wrangler.json'),
    );
    return {
      remove: () => app.remove(),
      start: (given) => {
        const { ROLE, TARGET, WAKE_URL } = given.variables ?? {};
        const withoutTimer = ROLE === 'producer';
        const settings = withVariables(given, {
          ...(!WAKE_URL && { LEASEHOLD_AUTH_SECRET: '' }),
          ...(TARGET === 'wrong' && { LEASEHOLD_TIMER: 'worker' }),
        });
        const worker = {
          ...build,
          name: 'worker',
          vars: { ROLE: 'worker' },
          ...(!withoutTimer && { timerOf: 'front' }),
        };
        const front = TARGET || WAKE_URL ? build : { ...build, timerOf: 'worker', beside: worker };
        return deployWorker(
          front,
          { ...settings, withoutTimer },
          mkdtempSync(join(app.folder, 'storage-')),
        );
      },
    };
  },
};

/** Two functions and `LEASEHOLD_WORKER_FUNCTION`. The producer has neither Scheduler nor a secret. */
export const twoFunctions: Layout = {
  install: async () => {
    const installed = await lambdaHost({}, SPLIT_APP).install();
    return {
      remove: () => installed.remove(),
      start: (given) => {
        const target = given.variables?.['TARGET'];
        const webVariables = {
          ROLE: 'producer',
          WAKE_GROUP: '',
          LEASEHOLD_AUTH_SECRET: '',
          ...(target && { LEASEHOLD_WORKER_FUNCTION: target === 'wrong' ? 'shop-wrok' : '' }),
        };
        const settings = { ...withVariables(given, { ROLE: 'worker' }), webVariables };
        return installed.start(settings);
      },
    };
  },
};

/** Two deployments and `wakeUrl`. */
export function overUrl(frontHost: Layout, workerHost: Layout): Layout {
  return {
    install: async () => {
      const [fronts, workers] = await Promise.all([frontHost.install(), workerHost.install()]);
      return {
        remove: () => [fronts, workers].forEach((installed) => installed.remove()),
        start: async (settings) => {
          const { ROLE, TARGET } = settings.variables ?? {};
          // Each needs the other's address before it starts, so this server stands for the front's domain.
          const domain = await startLoopbackServer();
          const back = ROLE === 'caller' ? domain.url('/leasehold') : '';
          const worker = await workers.start(
            withVariables(settings, { ROLE: 'worker', WAKE_URL: back }),
          );
          const path = TARGET === 'wrong' ? '/leasehold/wrong' : '/leasehold';
          const front = await fronts.start(
            withVariables(settings, {
              ...(ROLE === 'producer' && { WITH_QUEUES: '', CRON_SECRET: '' }),
              WAKE_URL: TARGET === 'none' ? '' : worker.url + path,
            }),
          );
          domain.serve((request, response) => {
            const headers = request.headers as Record<string, string>;
            text(request)
              .then((body) =>
                fetch(`${front.url}${request.url}`, { method: 'POST', headers, body }),
              )
              .then(
                ({ status }) => response.writeHead(status).end(),
                () => response.destroy(),
              );
          });
          return {
            ...worker,
            url: front.url,
            output: () => `${front.output()}\n${worker.output()}`,
            violations: async () => [...(await front.violations()), ...(await worker.violations())],
            stop: async () => {
              await Promise.all([front.stop(), worker.stop(), domain.close()]);
            },
          };
        },
      };
    },
  };
}

function withVariables(settings: Settings, more: Readonly<Record<string, string>>): Settings {
  return { ...settings, variables: { ...settings.variables, ...more } };
}

/** Waits until nothing has queried the database for longer than a dispatcher pauses. */
export async function untilAsleep({ proxy }: Shop): Promise<void> {
  for (let seen = -1; seen !== proxy.statements.length; await sleep(1100))
    seen = proxy.statements.length;
}

/** Makes one write in the front, and returns the job's id if it added one. */
export async function write(shop: Shop, kind: Write, input: Partial<Input> = {}): Promise<string> {
  const response = await fetch(`${shop.host.url}/${kind}`, {
    method: 'POST',
    body: JSON.stringify(input),
  });
  expect(response.status).toBe(200);
  return ((await response.json()) as { id: string }).id;
}

/** Fails sooner than a watchdog could start the job. */
export async function expectRuns({ observer }: Shop, name: string, count = 1): Promise<void> {
  await expect
    .poll(() => observer.runs(name).length, { timeout: 15_000, message: name })
    .toBe(count);
}
