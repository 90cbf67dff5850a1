/** docs/examples/support-agent on the packed package: on workerd within the limits of the paid plan, or on Node. Benchmarks use it too. */
import { cpSync, mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import type { Browser, Page } from 'playwright-core';

import { createClient } from '../../../../functions/package/client.ts';
import { freePort } from '../../../../infra/dev/processes.ts';
import { ROOT } from '../../../../infra/dev/state-folder.ts';
import { signJwt } from '../../../../shared/lib/jwt.ts';
import { deployWorker } from '../../support/cloudflare/host.ts';
import { AUTH_SECRET, shopVariables } from '../../support/host.ts';
import type { Deployment } from '../../support/host.ts';
import { supervise } from '../../support/node.ts';
import { createApp } from '../../package/support/app.ts';
import { buildWorker, type WorkerBuild } from '../../../support/build-worker.ts';
import { startSqlEndpoint } from '../../../support/sql-endpoint.ts';

export const AGENT_HOSTS = ['workerd', 'Node'] as const;
const SOURCE = join(ROOT, 'docs/examples/support-agent');
/** Leasehold uses `pg` here. The example's own statements keep Neon's driver, and the endpoint speaks both protocols. */
const SERVER = `
  import { serve } from '@hono/node-server';
  import { neonConfig } from '@neondatabase/serverless';
  import { leasehold } from 'leasehold/node';
  import { chat, createRoutes } from './src/chat.ts';

  neonConfig.fetchEndpoint = (host, port) => 'http://' + host + ':' + port + '/sql';
  const jobs = leasehold({ jobs: [chat.job] });
  await jobs.start();
  const app = createRoutes(jobs).all('/leasehold/*', (c) => jobs.fetch(c.req.raw));
  const fetch = (request) => app.fetch(request, process.env);
  serve({ fetch, hostname: '127.0.0.1', port: Number(process.env.PORT) }, () => console.log('listening'));`;

export type AgentHost = (typeof AGENT_HOSTS)[number];
export type InstalledAgent = Awaited<ReturnType<typeof installAgent>>;
export type AgentDeployment = Pick<Deployment, 'url' | 'kill' | 'output' | 'violations' | 'stop'>;

/** @param files replace those of the example, by path */
export async function installAgent(files: Readonly<Record<string, string>> = {}) {
  const { dependencies, devDependencies } = JSON.parse(
    readFileSync(join(SOURCE, 'package.json'), 'utf8'),
  ) as Record<string, Record<string, string>>;
  const packages = Object.entries({ ...dependencies, ...devDependencies })
    .filter(([name]) => name !== 'leasehold')
    .map(([name, version]) => `${name}@${version}`);
  const app = await createApp({ 'main.ts': SERVER }, [
    ...packages,
    '@hono/node-server@1',
    '@ai-sdk/openai@4.0.133',
  ]);
  cpSync(SOURCE, app.folder, { recursive: true });
  app.write(files);
  await app.run('npm', ['run', 'build']);
  let build: WorkerBuild | undefined;
  return {
    app,
    start: async (
      host: AgentHost,
      urls: { readonly databaseUrl: string; readonly modelUrl: string },
      more: Readonly<Record<string, string>> = {},
    ): Promise<AgentDeployment> => {
      const variables = {
        ANTHROPIC_API_KEY: 'test',
        ANTHROPIC_BASE_URL: urls.modelUrl,
        PLAN: 'paid',
        ...more,
      };
      const settings = { databaseUrl: urls.databaseUrl, observerUrl: '', variables };
      if (host === 'workerd') {
        build ??= await buildWorker(
          join(app.folder, 'dist'),
          undefined,
          join(app.folder, 'wrangler.jsonc'),
        );
        return await deployWorker(build, settings, mkdtempSync(join(app.folder, 'storage-')));
      }
      const database = new URL(urls.databaseUrl);
      const upstream = { host: database.hostname, port: Number(database.port) };
      const endpoint = await startSqlEndpoint({ upstream });
      database.port = String(endpoint.port);
      const port = String(await freePort());
      const server = supervise(app, {
        ...shopVariables({ ...settings, databaseUrl: database.href }),
        NODE_ENV: 'production',
        PORT: port,
      });
      await server.ready();
      return {
        ...server,
        url: `http://127.0.0.1:${port}`,
        kill: async () => {
          await server.kill();
          await server.ready();
        },
        violations: async () => [],
        stop: async () => {
          await server.stop();
          await endpoint.close();
        },
      };
    },
    /** Opens the example's page. The test serves its files, as a CDN would. */
    openPage: async (browser: Browser, url: string): Promise<Page> => {
      const page = await browser.newPage();
      for (const name of ['', 'page.js', 'style.css'])
        await page.route(`${url}/${name}`, (route) =>
          route.fulfill({ path: join(app.folder, 'public', name || 'index.html') }),
        );
      await page.goto(url);
      return page;
    },
  };
}

/** Kills the host, and starts it again. The clock of the database skips the rest of the lease. */
export async function killAndSkipLease(deployed: AgentDeployment, pool: pg.Pool): Promise<void> {
  const { rows } = await pool.query<{ job_id: string; fencing_token: string }>(
    `select job_id, fencing_token from leasehold.job_state where lane = any (leasehold.lanes('leased'))`,
  );
  if (rows[0] === undefined) throw new Error('No job runs.');
  await deployed.kill();
  // After a slow start, the next attempt may be running already. Its lease must stay.
  await pool.query(
    'select test_clock.advance_to(run_at) from leasehold.job_state where job_id = $1 and fencing_token = $2',
    [rows[0].job_id, rows[0].fencing_token],
  );
  // The timers of the host don't know that time has passed.
  await (await connect(deployed, 'enqueue')).wake({});
}

export async function connect({ url }: AgentDeployment, scope: string) {
  const token = await signJwt(
    { sub: 'ada', scope, queues: 'all', exp: Date.now() / 1000 + 600 },
    AUTH_SECRET,
  );
  return createClient({ url: `${url}/leasehold`, token }).api;
}
