/** docs/examples/support-agent on the packed package: on workerd within the limits of the paid plan, or on Node. Benchmarks use it too. */
import { cpSync, mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';

import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { deployWorker } from '../../acceptance/support/cloudflare/host.ts';
import { shopVariables } from '../../acceptance/support/host.ts';
import type { Deployment } from '../../acceptance/support/host.ts';
import { supervise } from '../../acceptance/support/node.ts';
import { createApp } from '../../package/support/app.ts';
import { buildWorker } from '../../support/build-worker.ts';

export const AGENT_HOSTS = ['workerd', 'Node'] as const;
const SOURCE = join(ROOT, 'docs/examples/support-agent');
const SERVER = `
  import { serve } from '@hono/node-server';
  import { leasehold } from 'leasehold/node';
  import { assistant } from './src/agent.ts';
  import { createRoutes } from './src/routes.ts';

  const jobs = leasehold({ jobs: [assistant] });
  await jobs.start();
  const app = createRoutes(jobs).all('/leasehold/*', (c) => jobs.fetch(c.req.raw));
  serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(process.env.PORT) }, () => console.log('listening'));`;

export type AgentDeployment = Pick<Deployment, 'url' | 'kill' | 'output' | 'violations' | 'stop'>;

export async function installAgent() {
  const { dependencies, devDependencies } = JSON.parse(
    readFileSync(join(SOURCE, 'package.json'), 'utf8'),
  ) as Record<string, Record<string, string>>;
  const packages = Object.entries({ ...dependencies, ...devDependencies })
    .filter(([name]) => name !== 'leasehold')
    .map(([name, version]) => `${name}@${version}`);
  const app = await createApp({ 'main.ts': SERVER }, [...packages, '@hono/node-server@1']);
  cpSync(SOURCE, app.folder, { recursive: true });
  await app.run('npm', ['run', 'build']);
  const build = await buildWorker(
    join(app.folder, 'dist'),
    undefined,
    join(app.folder, 'wrangler.jsonc'),
  );
  return {
    app,
    start: async (
      host: (typeof AGENT_HOSTS)[number],
      urls: { readonly databaseUrl: string; readonly modelUrl: string },
    ): Promise<AgentDeployment> => {
      const variables = {
        ANTHROPIC_API_KEY: 'test',
        ANTHROPIC_BASE_URL: urls.modelUrl,
        PLAN: 'paid',
      };
      const settings = { databaseUrl: urls.databaseUrl, observerUrl: '', variables };
      if (host === 'workerd')
        return await deployWorker(build, settings, mkdtempSync(join(app.folder, 'storage-')));
      const port = String(await freePort());
      const server = supervise(app, {
        ...shopVariables(settings),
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
      };
    },
    /** Opens the example's page. The test serves its two files, as a CDN would. */
    openPage: async (browser: Browser, url: string): Promise<Page> => {
      const page = await browser.newPage();
      await page.route(`${url}/`, (route) =>
        route.fulfill({ path: join(app.folder, 'public/index.html') }),
      );
      await page.route(`${url}/page.js`, (route) =>
        route.fulfill({ path: join(app.folder, 'public/page.js') }),
      );
      await page.goto(url);
      return page;
    },
  };
}
