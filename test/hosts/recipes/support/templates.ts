/** An app of each stack before `leasehold init`, in the shape of the framework's template. */
import { DENO } from '../../support/functions/host.ts';
import { PACKAGES as NEXT } from '../../support/vercel/host.ts';

export const VITE = 'vite@8.4.6';
export const WRANGLER = 'wrangler@4.170.0';
export const VITE_PLUGIN = '@cloudflare/vite-plugin@1.72.0';
/** What `cf init` installs. */
export const CF = ['cf@1.0.0-beta.28', '@cloudflare/vite-plugin@2.0.0-beta.v.12'];
export const TYPESCRIPT = ['typescript@5.9.3', '@types/node@24.19.4'];
export const KIT = [
  VITE,
  '@sveltejs/kit@3.5.3',
  'svelte@5.63.0',
  '@sveltejs/vite-plugin-svelte@7.4.0',
];

/** What a new SvelteKit app has. */
export const createKitFiles = (adapter: string) => ({
  'vite.config.js': `import adapter from '@sveltejs/adapter-${adapter}';
import { sveltekit } from '@sveltejs/kit/vite';
export default { plugins: [sveltekit({ adapter: adapter() })] };`,
  'src/app.html':
    '<html><head>%sveltekit.head%</head><body><div>%sveltekit.body%</div></body></html>',
  'src/routes/+page.svelte': '<h1>Shop</h1>',
});

export interface Template {
  /** The name that `init` prints, if several templates share a recipe. */
  readonly recipe?: string;
  /** The answer that `init` needs, because the app's files don't say where it runs. */
  readonly host?: 'server';
  /** The same list as in the test of the recipe, so that both share one installation. */
  readonly packages: readonly string[];
  readonly files?: Readonly<Record<string, string>>;
  /** More fields of `package.json`. */
  readonly manifest?: object;
  /** Where its dev server listens by default. */
  readonly port: number;
  /** Make it listen on `$PORT` of the loopback address. */
  readonly flags?: string;
  /** A route of the app that says "Shop", also after `init`. */
  readonly ownPath?: string;
  /** Returns the file to which the reader adds these lines, as it is afterwards. */
  readonly byHand?: (lines: string) => string;
  /** Its dev server does not notice an edit. */
  readonly needsRestart?: boolean;
}

const REACT = [VITE, 'react@19.3.1', 'react-dom@19.3.1'];
const HOME = "{ index: true, file: 'routes/home.jsx' },";
const IGNITOR = `import 'reflect-metadata';
import { Ignitor } from '@adonisjs/core';
await new Ignitor(new URL('../', import.meta.url), { importer: (path) => import(path) })`;
const ADONIS_ROUTES = `import router from '@adonisjs/core/services/router';
router.use([() => import('@adonisjs/core/bodyparser_middleware')]);
router.get('/', () => 'Shop');`;
const TYPED = { 'tsconfig.json': '{}' };
const WITH_VITE = { port: 5173, flags: '--port $PORT --host 127.0.0.1' };

const VINEXT = [
  ...REACT,
  'vinext@1.4.0',
  '@vitejs/plugin-react@6.4.0',
  '@vitejs/plugin-rsc@0.5.41',
  'react-server-dom-webpack@19.3.1',
];
/** What `vinext init` leaves in a Next.js app, apart from the Worker's configuration. */
const WITH_VINEXT = {
  manifest: { scripts: { dev: 'next dev', 'dev:vinext': 'vite dev --port 3001' } },
  files: {
    ...TYPED,
    'app/layout.tsx': 'export default ({ children }) => <html><body>{children}</body></html>;',
    'app/page.tsx': 'export default () => <h1>Shop</h1>;',
    'vite.config.ts': `import { cloudflare } from '@cloudflare/vite-plugin';
import vinext from 'vinext';
const viteEnvironment = { name: 'rsc', childEnvironments: ['ssr'] };
export default { plugins: [vinext(), cloudflare({ viteEnvironment, inspectorPort: false })] };`,
  },
  port: 3001,
  flags: `-- ${WITH_VITE.flags}`,
  ownPath: '/',
};
const CF_WORKER = 'name: "shop", compatibilityDate: "2026-11-04",';
const VINEXT_WORKER = `${CF_WORKER} compatibilityFlags: ["nodejs_compat"],
  assets: { htmlHandling: "none", notFoundHandling: "none", runWorkerFirst: ["/*", "!/_next/static/*"] },`;

/** By the name that `init` prints. */
export const TEMPLATES: Readonly<Record<string, Template>> = {
  Node: {
    host: 'server',
    packages: [],
    manifest: { type: 'commonjs' },
    needsRestart: true,
    port: 3000,
  },
  Express: {
    host: 'server',
    packages: ['express@5.3.0'],
    needsRestart: true,
    files: { 'src/users.js': "app.post('/signup', signUp);" },
    port: 3000,
  },
  Fastify: {
    host: 'server',
    packages: ['fastify@5.12.10'],
    needsRestart: true,
    port: 3000,
  },
  'AWS SAM': {
    packages: ['@aws-sdk/client-lambda@3.1205.0', 'esbuild@0.28.2'],
    files: {
      'app.js': "export const home = async () => ({ statusCode: 200, body: 'Shop' });",
      'template.yaml': `Transform: AWS::Serverless-2016-10-31
Resources:
  Home:
    Type: AWS::Serverless::Function
    Properties:
      Handler: app.home
      Runtime: nodejs24.x
      Events: { Home: { Type: Api, Properties: { Path: /, Method: get } } }
`,
    },
    ownPath: '/',
    port: 3000,
  },
  Bun: { host: 'server', packages: ['bun@1.5.0'], files: { 'bun.lock': '{}' }, port: 3000 },
  Deno: { packages: [DENO], needsRestart: true, files: { 'deno.json': '{}' }, port: 3000 },
  'Next.js': {
    packages: NEXT,
    manifest: { type: undefined },
    files: {
      ...TYPED,
      'src/app/shop/route.ts': "export const GET = () => new Response('Shop');",
    },
    port: 3000,
    flags: '--hostname 127.0.0.1',
    ownPath: '/shop',
  },
  'Next.js on Cloudflare': {
    packages: [
      'next@16.4.6', // with 16.5.3, each route of this OpenNext's build fails
      ...NEXT.filter((one) => one.startsWith('react')),
      WRANGLER,
      '@opennextjs/cloudflare@1.20.18',
    ],
    manifest: { type: undefined, scripts: { build: 'next build' } },
    files: {
      'src/app/shop/route.js': "export const GET = () => new Response('Shop');",
      'next.config.mjs': `import { initOpenNextCloudflareForDev } from '@opennextjs/cloudflare';
initOpenNextCloudflareForDev();
export default {};`,
      'open-next.config.ts': `import { defineCloudflareConfig } from '@opennextjs/cloudflare';
export default defineCloudflareConfig();`,
      'wrangler.jsonc': JSON.stringify({
        name: 'shop',
        main: '.open-next/worker.js',
        compatibility_date: '2026-11-01',
        assets: { binding: 'ASSETS', directory: '.open-next/assets' },
        vars: { SHOP: 'Corner shop' },
      }),
    },
    port: 3000,
    flags: '--hostname 127.0.0.1',
    ownPath: '/shop',
  },
  'SvelteKit on Vercel': {
    packages: [...KIT, '@sveltejs/adapter-vercel@7.0.5'],
    files: { ...TYPED, ...createKitFiles('vercel') },
    ...WITH_VITE,
  },
  SvelteKit: {
    packages: [...KIT, '@sveltejs/adapter-node@6.0.6'],
    files: {
      ...TYPED,
      ...createKitFiles('node'),
      'src/routes/+page.js': 'export const prerender = true;',
    },
    ...WITH_VITE,
  },
  'Cloudflare Workers': {
    packages: [WRANGLER, 'hono'],
    files: {
      'src/index.ts': `import { Hono } from 'hono'
const app = new Hono()
app.get('/', (c) => c.text('Shop'))
export default app`,
      'wrangler.jsonc': `{
  "name": "shop",
  "main": "src/index.ts",
  "compatibility_date": "2025-10-01"
  // "vars": { "MY_VAR": "my-variable" },
}`,
    },
    port: 8787,
    flags: '--port $PORT --inspector-port=0',
    ownPath: '/',
  },
  'The Cloudflare Vite plugin': {
    packages: [VITE, WRANGLER, VITE_PLUGIN],
    files: {
      'index.html': '<h1>Page</h1>',
      'worker/index.ts': "export default { fetch: () => new Response('Shop') } satisfies object;",
      'vite.config.js': `import { cloudflare } from '@cloudflare/vite-plugin';
export default { plugins: [cloudflare({ inspectorPort: false })] };`,
      'wrangler.jsonc': JSON.stringify({
        name: 'shop',
        main: './worker/index.ts',
        compatibility_date: '2026-11-01',
        assets: { not_found_handling: 'single-page-application' },
      }),
    },
    ...WITH_VITE,
    ownPath: '/api/',
  },
  'Cloudflare with cf': {
    packages: [VITE, ...CF, ...TYPESCRIPT],
    manifest: { scripts: { dev: 'cf dev' } },
    files: {
      'src/index.ts': `import { env } from "cloudflare:workers";
export default { fetch: () => new Response(env.WORLD) } satisfies ExportedHandler;`,
      // `cf dev` passes no flags on to Vite.
      'vite.config.ts': `import { cloudflare } from "@cloudflare/vite-plugin";
export default {
  plugins: [cloudflare({ inspectorPort: false })],
  server: { host: "127.0.0.1", port: Number(process.env.PORT ?? 5173) },
};`,
      'cloudflare.config.ts': `import { bindings, defineConfig } from "cf/config";
import * as entrypoint from "./src/index.ts" with { type: "cf-worker" };
export default defineConfig({ worker: { ${CF_WORKER} entrypoint, env: { WORLD: bindings.text("Shop") } } });`,
    },
    byHand: (lines) =>
      lines
        .replace('worker: {', `$& ${CF_WORKER}`)
        .replace('env: {', '$& WORLD: bindings.text("Shop"),'),
    port: 5173,
    ownPath: '/',
  },
  vinext: {
    ...WITH_VINEXT,
    packages: [...VINEXT, ...CF],
    files: {
      ...WITH_VINEXT.files,
      'cloudflare.config.ts': `import { bindings, defineConfig, defineWorker } from "cf/config";
export default defineConfig({
  worker: defineWorker({ ${VINEXT_WORKER} entrypoint: "vinext/server/fetch-handler", env: { ASSETS: bindings.assets() } }),
});`,
    },
    byHand: (lines) =>
      lines
        .replace('worker: {', `$& ${VINEXT_WORKER}`)
        .replace('env: {', '$& ASSETS: bindings.assets(),'),
  },
  'vinext with wrangler': {
    ...WITH_VINEXT,
    recipe: 'vinext',
    packages: [...VINEXT, WRANGLER, VITE_PLUGIN],
    files: {
      ...WITH_VINEXT.files,
      'wrangler.jsonc': JSON.stringify({
        name: 'shop',
        main: 'vinext/server/fetch-handler',
        compatibility_date: '2026-11-01',
        compatibility_flags: ['nodejs_compat'],
        assets: {
          directory: 'dist/client',
          binding: 'ASSETS',
          run_worker_first: ['/*', '!/_next/static/*'],
        },
      }),
    },
  },
  'A framework that generates the Worker': {
    packages: [...KIT, WRANGLER, '@sveltejs/adapter-cloudflare@8.0.4'],
    files: {
      ...TYPED,
      ...createKitFiles('cloudflare'),
      'wrangler.jsonc': JSON.stringify({
        name: 'shop',
        main: '.svelte-kit/cloudflare/_worker.js',
        compatibility_date: '2026-11-01',
        assets: { binding: 'ASSETS', directory: '.svelte-kit/cloudflare' },
      }),
    },
    ...WITH_VITE,
  },
  // The builds of SvelteKit, Nuxt, Astro, TanStack Start and React Router prerender a page, so they run server code.
  Nuxt: {
    host: 'server',
    packages: ['nuxt@4.7.1'],
    files: {
      ...TYPED,
      'nuxt.config.ts': `export default defineNuxtConfig({
  compatibilityDate: '2026-11-01', telemetry: false, devtools: { enabled: false }, routeRules: { '/': { prerender: true } },
});`,
      'app/app.vue': '<template><h1>Shop</h1></template>',
    },
    port: 3000,
    flags: '--host 127.0.0.1',
    ownPath: '/',
  },
  Astro: {
    packages: ['astro@7.5.3', '@astrojs/node@11.1.14'],
    files: {
      ...TYPED,
      'astro.config.mjs': `import node from '@astrojs/node';
export default { adapter: node({ mode: 'standalone' }) };`,
      'src/pages/index.astro': '<h1>Shop</h1>',
    },
    ...WITH_VITE,
    port: 4321,
    ownPath: '/',
  },
  NestJS: {
    host: 'server',
    packages: [
      '@nestjs/cli@12.0.15',
      '@nestjs/common@12.7.2',
      '@nestjs/core@12.7.0',
      '@nestjs/platform-express@12.6.3',
      '@types/node@24.19.5',
    ],
    manifest: { type: undefined },
    files: {
      'tsconfig.json': JSON.stringify({
        compilerOptions: {
          module: 'nodenext',
          target: 'es2023',
          rootDir: 'src',
          outDir: 'dist',
          types: ['node'],
          strict: true,
          declaration: true,
          skipLibCheck: true,
          experimentalDecorators: true,
          emitDecoratorMetadata: true,
        },
      }),
      'src/app.module.ts': `import { Module } from '@nestjs/common';
@Module({})
export class AppModule {}`,
      'src/main.ts': `import { NestFactory } from '@nestjs/core';
import { AppModule } from './app.module.js';
void NestFactory.create(AppModule).then((app) => app.enableShutdownHooks().listen(process.env.PORT ?? 3000));`,
    },
    byHand: (lines) => lines,
    port: 3000,
  },
  'TanStack Start': {
    host: 'server',
    packages: [
      ...REACT,
      '@tanstack/react-router@1.171.0',
      '@tanstack/react-start@1.170.1',
      '@vitejs/plugin-react@6.4.0',
      'srvx@1.0.11',
    ],
    files: {
      ...TYPED,
      'vite.config.js': `import { tanstackStart } from '@tanstack/react-start/plugin/vite';
import react from '@vitejs/plugin-react';
export default { plugins: [tanstackStart({ prerender: { enabled: true } }), react()] };`,
      'src/router.tsx': `import { createRouter } from '@tanstack/react-router';
import { routeTree } from './routeTree.gen';
export const getRouter = () => createRouter({ routeTree });`,
      'src/routes/__root.tsx': `import { createRootRoute, Outlet, Scripts } from '@tanstack/react-router';
export const Route = createRootRoute({ component: () => <html><head /><body><Outlet /><Scripts /></body></html> });`,
      'src/routes/index.tsx': `import { createFileRoute } from '@tanstack/react-router';
export const Route = createFileRoute('/')({ component: () => <h1>Shop</h1> });`,
    },
    ...WITH_VITE,
    port: 3000,
    ownPath: '/',
  },
  'React Router': {
    packages: [
      ...REACT,
      'react-router@8.5.5',
      ...['dev', 'node', 'serve'].map((name) => `@react-router/${name}@8.5.5`),
      'isbot@5.2.5',
    ],
    files: {
      ...TYPED,
      'vite.config.js': `import { reactRouter } from '@react-router/dev/vite';
export default { plugins: [reactRouter()] };`,
      'react-router.config.ts': "export default { ssr: true, prerender: ['/'] };",
      'app/root.jsx': `import { Outlet, Scripts } from 'react-router';
export default function Root() { return <html><body><Outlet /><Scripts /></body></html>; }`,
      'app/routes.ts': `export default [${HOME}];`,
      'app/routes/home.jsx': 'export default function Home() { return <h1>Shop</h1>; }',
    },
    byHand: (lines) => lines.replace('[', `[${HOME}`),
    ...WITH_VITE,
    ownPath: '/',
  },
  SolidStart: {
    host: 'server',
    packages: [
      VITE,
      '@solidjs/start@2.2.2',
      // The latest of these two need Solid 2, which SolidStart doesn't accept yet.
      '@solidjs/router@=1.0.3',
      'solid-js@=1.9.21',
      'nitro@3.0.260610-beta', // it passes requests for scripts only to routes of its own
    ],
    files: {
      ...TYPED,
      'vite.config.js': `import { solidStart } from '@solidjs/start/config';
import { nitro } from 'nitro/vite';
export default { plugins: [solidStart(), nitro()] };`,
      'src/app.tsx': 'export default function App() { return <h1>Shop</h1>; }',
      'src/entry-client.tsx': `import { mount, StartClient } from '@solidjs/start/client';
mount(() => <StartClient />, document.body);`,
      'src/entry-server.tsx': `import { createHandler, StartServer } from '@solidjs/start/server';
export default createHandler(() => <StartServer document={({ children, scripts }) => <html><body>{children}{scripts}</body></html>} />);`,
    },
    ...WITH_VITE,
    port: 3000,
    ownPath: '/',
  },
  Nitro: {
    host: 'server',
    packages: [VITE, 'nitro@3.0.260610-beta'],
    files: {
      ...TYPED,
      'vite.config.js': `import { nitro } from 'nitro/vite';
export default { plugins: [nitro({ serverDir: 'server' })] };`,
      'index.html': '<h1>Shop</h1>',
    },
    ...WITH_VITE,
    port: 3000,
    ownPath: '/',
  },
  AdonisJS: {
    packages: [
      '@adonisjs/core@7.5.2',
      '@adonisjs/assembler@8.6.0',
      '@poppinss/ts-exec@1.5.2',
      'reflect-metadata@0.2.2',
      // Its assembler doesn't accept TypeScript 7.
      ...TYPESCRIPT.map((spec) => spec.replace('typescript@', 'typescript@=')),
    ],
    files: {
      'tsconfig.json': JSON.stringify({
        compilerOptions: {
          module: 'nodenext',
          rootDir: '.',
          outDir: 'build',
          rewriteRelativeImportExtensions: true,
          strict: true,
          skipLibCheck: true,
        },
      }),
      '.env': 'PORT=3333\nHOST=127.0.0.1',
      'ace.js': "import '@poppinss/ts-exec';\nawait import('./bin/console.js');",
      'bin/console.ts': `${IGNITOR}.ace().handle(process.argv.splice(2));`,
      'bin/server.ts': `${IGNITOR}.tap((app) => app.listen('SIGTERM', () => app.terminate())).httpServer().start();`,
      'adonisrc.ts': `import { defineConfig } from '@adonisjs/core/app';
export default defineConfig({
  commands: [() => import('@adonisjs/core/commands')],
  providers: [() => import('@adonisjs/core/providers/app_provider')],
  preloads: [() => import('./start/routes.js')],
});`,
      'config/app.ts':
        "import { defineConfig } from '@adonisjs/core/http';\nexport const http = defineConfig({});",
      'config/bodyparser.ts':
        "import { defineConfig } from '@adonisjs/core/bodyparser';\nexport default defineConfig({});",
      'config/logger.ts': "export default { default: 'app', loggers: { app: { enabled: true } } };",
      'config/encryption.ts': `import { defineConfig, drivers } from '@adonisjs/core/encryption';
export default defineConfig({ default: 'gcm', list: { gcm: drivers.aes256gcm({ id: 'gcm', keys: ['k'.repeat(32)] }) } });`,
      'start/routes.ts': ADONIS_ROUTES,
    },
    byHand: (lines) => lines + ADONIS_ROUTES,
    port: 3333,
    ownPath: '/',
  },
  Netlify: {
    packages: ['netlify-cli@27.16.2'],
    files: { 'netlify.toml': '[build]\npublish = "public"', 'public/index.html': '<h1>Shop</h1>' },
    port: 8888,
    // Edge functions would download Deno.
    flags: '--port $PORT --offline --no-open --internal-disable-edge-functions',
    ownPath: '/',
  },
};
