/** Workers on workerd whose default export is `jobs.worker`, or stands in front of it. */
import { expect, onTestFinished, test } from 'vitest';

import { signJwt } from '../../../shared/lib/jwt.ts';
import { startWorker } from '../../support/start-worker.ts';
import { POLLING } from '../support/deploy.ts';
import { bundleWorker, openDatabase, readSample } from '../support/sample-app.ts';

const JOBS = `
  import { defineJob } from 'leasehold';
  import { leasehold } from 'leasehold/cloudflare';
  export const greet = defineJob({ type: 'greet', run: () => console.log('job ran') });
  export const jobs = leasehold({ jobs: [greet] });`;

test("the guide's WorkerEntrypoint keeps its routes, crons and RPC methods, and runs jobs", async () => {
  const { worker, logs } = await start({
    'main.ts': readSample('run/deploy-cloudflare.md', 'extends Shop'),
    'shop.ts': `
      import { WorkerEntrypoint } from 'cloudflare:workers';
      import { greet, jobs } from './jobs';
      export class Shop extends WorkerEntrypoint {
        async fetch() { return new Response(await this.ctx.exports.default.add()); }
        async add() { return (await jobs.enqueue(greet, undefined, { delay: '200 ms' })).outcome; }
        scheduled() { console.log('cron ran'); }
      }`,
  });
  expect(await (await fetch(worker.url)).text()).toBe('created');
  await expect.poll(() => logs, POLLING).toContain('job ran');
  await worker.runCron();
  await expect.poll(() => logs, POLLING).toContain('cron ran');
}, 60_000);

test("the guide's standalone service serves the dashboard and the API at its root", async () => {
  const { worker } = await start({
    'main.ts': readSample('run/standalone-service.md', '// src/service.ts'),
  });
  const paths = ['/dashboard', '/v1/health', '/v1/jobs'];
  const responses = await Promise.all(paths.map((path) => fetch(`${worker.url}${path}`)));
  expect(responses.map(({ status }) => status)).toEqual([200, 200, 401]);
}, 60_000);

test('a changed secret takes effect in a warm isolate', async () => {
  const { worker } = await start({
    'main.ts': `
      import { withEnv } from 'cloudflare:workers';
      import { jobs } from './jobs';
      export { LeaseholdTimer } from 'leasehold/cloudflare';
      const worker = jobs.worker();
      export default {
        fetch(request, old, ctx) {
          const env = { ...old, LEASEHOLD_AUTH_SECRET: request.headers.get('secret') || undefined };
          return withEnv(env, () => worker.fetch(request, env, ctx));
        },
      };`,
  });
  const secrets = ['old'.repeat(11), 'new'.repeat(11)] as const;
  const claims = { sub: 'ada', scope: 'read', exp: 2 ** 32 };
  const tryTokens = (secret: string) =>
    Promise.all(
      secrets.map(async (key) => {
        const headers = { secret, authorization: `Bearer ${await signJwt(claims, key)}` };
        return (await fetch(`${worker.url}/leasehold/v1/me`, { headers })).status;
      }),
    );
  expect(await tryTokens(secrets[0])).toEqual([200, 401]);
  expect(await tryTokens(secrets[1])).toEqual([401, 200]);
  expect(await tryTokens('too short')).not.toContain(200);
  expect(await tryTokens('')).toEqual([401, 401]);
}, 60_000);

async function start(files: Record<string, string>) {
  const logs: string[] = [];
  const worker = await startWorker({
    build: await bundleWorker({ ...files, 'jobs.ts': JOBS }),
    env: { DATABASE_URL: (await openDatabase()).httpUrl },
    log: (line) => void logs.push(line),
  });
  onTestFinished(() => worker.stop());
  return { worker, logs };
}
