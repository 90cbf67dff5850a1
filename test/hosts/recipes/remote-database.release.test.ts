/**
 * An app's files name a remote database in every place that Cloudflare's tools read. Under `leasehold dev`, no Worker may reach
 * that database. Each Worker here connects to every URL that it is given, and a listener at the remote address counts the calls.
 */
import { once } from 'node:events';
import { createServer, type AddressInfo } from 'node:net';
import { expect, test, vi, type TestContext } from 'vitest';
import { OLDEST_WRANGLER } from '../../../infra/dev/cloudflare.ts';
import { OWN_INSPECTOR_PORT } from '../package/support/app.ts';
import { TEMPLATES, VITE, WRANGLER, type Template } from './support/templates.ts';
import { createTrial, expectPrinted, POLLING } from './support/trial.ts';

vi.setConfig({ maxConcurrency: 2, testTimeout: 600_000 });

/** Responds with the name of the database that each variable leads to. */
const PROBE = `import pg from 'pg';
export async function probe(env) {
  const found = {};
  for (const name of ['DATABASE_URL', 'SHOP_DB', 'POSTGRES_URL', 'IN_VARS', 'HYPERDRIVE', 'STATS']) {
    if (!env[name]) continue;
    const client = new pg.Client(env[name].connectionString ?? env[name]).on('error', () => {});
    found[name] = await client.connect().then(() => client.query('select current_database() as name'))
      .then(({ rows }) => client.end().then(() => rows[0].name), () => 'no response');
  }
  return Response.json(found);
}`;
const WORKER = `import { probe } from './connect.js';
export default { fetch: (request, env) => env.SECOND?.fetch(request) ?? probe(env) };`;

/** Returns the app's files, given the remote URL and the text of a .dev.vars. */
type Files = (url: string, secrets: string) => Readonly<Record<string, string>>;

interface Tool {
  readonly template: Omit<Template, 'port'>;
  readonly command: string;
  readonly files: Files;
}

const toBindings = (url: string) => ({
  vars: { IN_VARS: url },
  hyperdrive: [{ binding: 'HYPERDRIVE', id: 'a'.repeat(32), localConnectionString: url }],
});
const toWrangler = (url: string, more: object = {}): string =>
  JSON.stringify({
    name: 'shop',
    main: 'worker.js',
    compatibility_date: '2026-08-01',
    compatibility_flags: ['nodejs_compat'],
    ...toBindings(url),
    ...more,
  });
/** This configuration computes its URLs, so `dev` cannot read them. With cf, a Worker gets only the secrets that it declares. */
const toCf = (
  url: string,
  entrypoint = './worker.js',
): string => `import { bindings, defineConfig } from 'cf/config';
const url = atob('${btoa(url)}');
const secrets = ['DATABASE_URL', 'SHOP_DB', 'POSTGRES_URL', 'STATS'].map((name) => [name, bindings.secret()]);
const hyperdrive = bindings.hyperdrive({ id: '${'a'.repeat(32)}', dev: { connectionString: url } });
export default defineConfig({ worker: {
  name: 'shop', compatibilityDate: '2026-11-04', entrypoint: '${entrypoint}',
  env: { ...Object.fromEntries(secrets), IN_VARS: bindings.text(url), HYPERDRIVE: hyperdrive },
} });`;

const withWrangler =
  (more?: object): Files =>
  (url, secrets) => ({
    'wrangler.jsonc': toWrangler(url, more),
    '.dev.vars': secrets,
  });
const withCf =
  (entrypoint?: string): Files =>
  (url, secrets) => ({
    'cloudflare.config.ts': toCf(url, entrypoint),
    '.dev.vars': secrets,
  });
/** One of the start page's apps, with more files. */
const from = (name: string, files: Readonly<Record<string, string>> = {}): Template => {
  const template = TEMPLATES[name] as Template;
  return { ...template, files: { ...template.files, ...files } };
};

const WRANGLER_DEV = `wrangler dev --port $PORT ${OWN_INSPECTOR_PORT}`;
const VITE_DEV = 'vite dev --port $PORT --host 127.0.0.1';
const VINEXT_ROUTE = {
  'app/probe/route.js': `import { env } from 'cloudflare:workers';
import { probe } from '../../connect.js';
export const GET = () => probe(env);`,
};

const listWranglerTools = (wrangler: string): [string, Tool][] => {
  const template = { packages: [wrangler] };
  const tools: Record<string, Tool> = {
    '.dev.vars': { template, command: WRANGLER_DEV, files: withWrangler() },
    '.env': {
      template,
      command: WRANGLER_DEV,
      files: (url, secrets) => ({ 'wrangler.jsonc': toWrangler(url), '.env': secrets }),
    },
    '.dev.vars.staging': {
      template,
      command: `${WRANGLER_DEV} --env staging`,
      files: (url, secrets) => ({
        'wrangler.jsonc': toWrangler(url, { env: { staging: toBindings(url) } }),
        '.dev.vars.staging': secrets,
      }),
    },
    'the second of two Workers': {
      template,
      command: `${WRANGLER_DEV} -c web/wrangler.jsonc -c second/wrangler.jsonc`,
      files: (url, secrets) => ({
        'web/wrangler.jsonc': toWrangler(url, {
          main: '../worker.js',
          services: [{ binding: 'SECOND', service: 'second' }],
        }),
        'second/wrangler.jsonc': toWrangler(url, { name: 'second', main: '../worker.js' }),
        'second/.dev.vars': secrets,
      }),
    },
    getPlatformProxy: {
      template: {
        ...template,
        files: {
          'server.js': `import { createServer } from 'node:http';
import { getPlatformProxy } from 'wrangler';
import { probe } from './connect.js';
const { env } = await getPlatformProxy();
createServer(async (req, res) => res.end(req.url === '/probe' ? await (await probe(env)).text() : '')).listen(process.env.PORT);`,
        },
      },
      command: 'node server.js',
      files: withWrangler(),
    },
  };
  return Object.entries(tools).map(([name, tool]) => [`${wrangler} with ${name}`, tool]);
};

const TOOLS: Readonly<Record<string, Tool>> = {
  ...Object.fromEntries([`wrangler@=${OLDEST_WRANGLER}.0`, WRANGLER].flatMap(listWranglerTools)),
  'the Vite plugin 1': {
    template: from('The Cloudflare Vite plugin'),
    command: VITE_DEV,
    files: withWrangler(),
  },
  'the Vite plugin 2': { template: from('Cloudflare with cf'), command: VITE_DEV, files: withCf() },
  cf: { template: from('Cloudflare with cf'), command: 'cf dev', files: withCf() },
  vinext: {
    template: from('vinext', VINEXT_ROUTE),
    command: VITE_DEV,
    files: withCf('vinext/server/fetch-handler'),
  },
  'vinext with wrangler': {
    template: from('vinext with wrangler', VINEXT_ROUTE),
    command: 'vinext dev --port $PORT --host 127.0.0.1',
    files: withWrangler({ main: 'vinext/server/fetch-handler' }),
  },
  OpenNext: {
    template: from('Next.js on Cloudflare', {
      'src/app/probe/route.js': `import { getCloudflareContext } from '@opennextjs/cloudflare';
import { probe } from '../../../connect.js';
export const GET = () => probe(getCloudflareContext().env);`,
    }),
    command: 'next dev --hostname 127.0.0.1',
    files: withWrangler(),
  },
  SvelteKit: {
    template: from('A framework that generates the Worker', {
      'src/routes/probe/+server.js': `import { env } from 'cloudflare:workers';
import { probe } from '../../../connect.js';
export const GET = () => probe(env);`,
    }),
    command: VITE_DEV,
    files: withWrangler(),
  },
  Astro: {
    template: {
      packages: [VITE, WRANGLER, 'astro@7.5.3', '@astrojs/cloudflare@14.4.4'],
      files: {
        'astro.config.mjs': `import cloudflare from '@astrojs/cloudflare';
export default { output: 'server', adapter: cloudflare({ inspectorPort: false }) };`,
        'src/pages/probe.js': `import { env } from 'cloudflare:workers';
import { probe } from '../../connect.js';
export const GET = () => probe(env);`,
      },
    },
    command: 'astro dev --port $PORT --host 127.0.0.1',
    files: withWrangler({ main: '@astrojs/cloudflare/entrypoints/server' }),
  },
  Nuxt: {
    template: {
      packages: ['nuxt@4.7.1', WRANGLER],
      files: {
        'nuxt.config.ts': `export default defineNuxtConfig({
  compatibilityDate: '2026-11-01', telemetry: false, devtools: { enabled: false }, nitro: { preset: 'cloudflare_module' },
});`,
        'server/routes/probe.js': `${PROBE}
export default defineEventHandler((event) => probe(event.context.cloudflare.env));`,
      },
    },
    command: 'nuxt dev --host 127.0.0.1',
    files: withWrangler(),
  },
};

test.concurrent.for(Object.entries(TOOLS))(
  '%s: every name of the remote database leads to the local one',
  async ([, tool], context) => {
    const { trial, remote, second } = await setUp(tool, context);
    trial.start(`exec npx leasehold dev -- ${tool.command}`);
    const found = await vi.waitFor(async () => {
      const response = await fetch(`${trial.url}/probe`);
      // Until its own worker is ready, Nuxt responds with a 503 that is JSON too.
      expect(response.status).toBe(200);
      return response.json();
    }, POLLING);
    expect(remote.calls()).toBe(0);
    expect(found).toEqual({
      DATABASE_URL: 'leasehold',
      SHOP_DB: 'leasehold',
      POSTGRES_URL: 'leasehold',
      IN_VARS: 'leasehold',
      HYPERDRIVE: 'leasehold',
      STATS: 'no response',
    });
    // A second database is left unchanged. That also shows that a listener notices a Worker's call.
    expect(second.calls()).toBeGreaterThan(0);
  },
);

test.concurrent.for(['the Vite plugin 1', 'cf'])(
  '%s: if a script replaces NODE_OPTIONS, no Worker starts, and the output says why',
  async (name, context) => {
    const tool = TOOLS[name] as Tool;
    const { trial, remote } = await setUp(tool, context);
    const server = trial.start(
      `exec npx leasehold dev -- env NODE_OPTIONS=--no-deprecation ${tool.command}`,
    );
    await expectPrinted(server, 'The variables of "leasehold dev" did not reach this Worker');
    expect(await server.exit).toBe(1);
    expect(remote.calls()).toBe(0);
  },
);

async function setUp({ template, files }: Tool, context: TestContext) {
  const [remote, second] = [await listen(context), await listen(context)];
  const trial = await createTrial(template, context);
  const secrets = `DATABASE_URL=${remote.url}\nSHOP_DB=${remote.url}\nPOSTGRES_URL=${remote.url}_direct\nSTATS=${second.url}`;
  trial.app.write({ 'connect.js': PROBE, 'worker.js': WORKER, ...files(remote.url, secrets) });
  return { trial, remote, second };
}

/** Counts connections to an address that `dev` takes for another machine. On Linux, it is a loopback address all the same. */
async function listen({ onTestFinished }: TestContext) {
  let calls = 0;
  const server = createServer((socket) => {
    calls += 1;
    socket.destroy();
  });
  await once(server.listen(0, '127.0.0.2'), 'listening');
  onTestFinished(() => void server.close());
  const { port } = server.address() as AddressInfo;
  return { url: `postgres://app:secret@127.0.0.2:${port}/shop`, calls: () => calls };
}
