/** `init` in apps that have a server already. The test knows only what `init` and `dev` print, as a new user does. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { TYPESCRIPT } from './support/templates.ts';
import { createTrial, expectDashboard, expectPrinted, signIn } from './support/trial.ts';

vi.setConfig({ testTimeout: 600_000 });

const PACKAGES = [...TYPESCRIPT, 'tsx@4.23.16', '@types/pg@8.23.1'];
/** Each has its port in its code, and says "Shop" at `/`. */
const APPS = {
  'Express with Prisma in CommonJS TypeScript': {
    packages: [
      ...PACKAGES,
      'express@5.3.0',
      '@types/express@5.0.6',
      '@prisma/client@7.10.0',
      '@prisma/adapter-pg@7.10.0',
    ],
    manifest: { type: undefined, scripts: { dev: 'tsx watch src/index.ts' } },
    compiler: { module: 'commonjs', esModuleInterop: true },
    files: {
      'src/db.ts': readIfPresent('test/engine/transaction/support/prisma-client.ts') ?? '',
      'src/app.ts': `import express from 'express';
import { createPrismaClient } from './db';
const prisma = createPrismaClient(process.env.DATABASE_URL!);
export function createApp() {
  const api = express();
  api.get('/', async (_req, res) => { res.json(await prisma.$queryRawUnsafe("select 'Shop' as name")); });
  api.post('/signup', (_req, res) => { res.send('Ours'); });
  api.use((_req, res) => { res.sendStatus(404); });
  return api;
}`,
      'src/index.ts':
        "import { createApp } from './app';\ncreateApp().listen(Number(process.env.PORT) || $PORT, '127.0.0.1');",
    },
  },
  'Fastify with Kysely': {
    packages: [...PACKAGES, 'fastify@5.12.10', 'kysely@0.29.9'],
    manifest: { scripts: { dev: 'node --watch server/main.ts' } },
    compiler: { module: 'nodenext', allowImportingTsExtensions: true },
    files: {
      'server/main.ts': `import Fastify from 'fastify';
import { Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
const pool = new pg.Pool({ port: 5432, connectionString: process.env.DATABASE_URL });
const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
const server = Fastify({
  logger: false,
});
server.get('/', async () => (await sql.raw("select 'Shop'").execute(db)).rows);
await server.listen({ host: '127.0.0.1', port: $PORT });`,
    },
  },
  'Hono on Bun': {
    packages: [...TYPESCRIPT, 'bun@1.5.0', '@types/bun@1.4.5', 'hono'],
    manifest: { type: undefined, scripts: { dev: 'bun run --hot src/index.ts' } },
    compiler: { module: 'preserve', types: ['bun'] },
    files: {
      'bun.lock': '{}',
      'src/home.ts':
        "import { Hono } from 'hono';\nexport const home = new Hono().get('/', (c) => c.text('Shop'));",
      'src/index.ts': `import { Hono } from 'hono';
import { home } from './home';
const app = new Hono<{ Variables: { user: string } }>();
app.route('/', home);
export default { hostname: '127.0.0.1', port: $PORT, fetch: app.fetch };`,
    },
  },
};

test.for(Object.entries(APPS))('%s: init needs no guess', async ([, template], context) => {
  const { app, url, start } = await createTrial(template, context);
  const compilerOptions = {
    ...template.compiler,
    target: 'es2022',
    strict: true,
    skipLibCheck: true,
  };
  app.write({ 'tsconfig.json': JSON.stringify({ compilerOptions }) });
  for (const [path, text] of Object.entries(template.files))
    app.write({ [path]: text.replace('$PORT', new URL(url).port) });

  const init = app.start('npx', ['leasehold', 'init', '--yes', '--host', 'server']);
  expect(await init.exit, 'The reader still has lines to add.').toBe(1);
  const printed = init.output();
  expect(printed.match(/^create: .*/gm)).toEqual([expect.stringMatching(/\/jobs\.ts$/)]);
  const [, path = '', top = '', line, added = ''] =
    /by hand: (\S+)\n.*At the top:\n(.*)\n\n.*statement on line (\d+).*\n((?: {4}.*\n)+)/.exec(
      printed,
    ) ?? [];
  const lines = readFileSync(join(app.folder, path), 'utf8').split('\n');
  const end = lines.findIndex((text, at) => at + 1 >= Number(line) && text.endsWith(';'));
  app.write({ [path]: [top, ...lines.toSpliced(end + 1, 0, added)].join('\n') });
  const [, entry, imports, starts] =
    /by hand: (\S+)\n.*other imports:\n(.*)\n\n.*end of the file:\n((?: {4}.*\n)+)/.exec(printed) ??
    [];
  if (entry !== undefined)
    app.write({
      [entry]: [readFileSync(join(app.folder, entry), 'utf8'), imports, starts].join('\n'),
    });
  await app.run('npx', ['tsc', '--noEmit']);

  const [dev, curl] = printed.match(/(?<=^ {2})(?:npx|curl) .*/gm) ?? [];
  const server = start(`unset PORT; exec ${dev}`);
  const headers = await signIn(server);
  expect(await app.run('sh', ['-c', `${curl} -sS`])).toBe('Check your inbox.');
  await expectPrinted(server, 'Tips for ada@example.com.');
  await expectDashboard(url, headers);
  expect(await (await fetch(url)).text()).toContain('Shop');
  expect(server.output()).not.toContain('rejected the dashboard');
});

const HOVER = `import ts from 'typescript';
const service = ts.createLanguageService({
  ...ts.sys,
  useCaseSensitiveFileNames: () => true,
  getCompilationSettings: () => ({ strict: true, module: ts.ModuleKind.NodeNext }),
  getDefaultLibFileName: ts.getDefaultLibFilePath,
  getScriptFileNames: () => ['src/server.ts'],
  getScriptVersion: () => '1',
  getScriptSnapshot: (path) => ts.ScriptSnapshot.fromString(ts.sys.readFile(path) ?? ''),
});
const { displayParts } = service.getQuickInfoAtPosition('src/server.ts', ts.sys.readFile('src/server.ts').indexOf('enqueue'));
console.log(ts.displayPartsToString(displayParts));
console.log(service.getSemanticDiagnostics('src/server.ts').length, 'errors');`;

test('the hover of enqueue shows the payload, and neither handlers nor the list of jobs', async (context) => {
  // TypeScript 7 has no language service that a script can import.
  const packages = APPS['Fastify with Kysely'].packages.map((one) =>
    one.replace(/^typescript@/, '$&='),
  );
  const files = { 'tsconfig.json': '{}', 'hover.js': HOVER };
  const { app } = await createTrial({ packages, files }, context);
  await app.run('npx', ['leasehold', 'init', '--yes', '--host', 'server']);
  const hover = await app.run('node', ['hover.js']);
  expect(hover).toMatch(/payload: \{\s+to: string[^]*\n0 errors/);
  expect(hover).not.toMatch(/HandlerJob|JobContext|readonly \[/);
});
