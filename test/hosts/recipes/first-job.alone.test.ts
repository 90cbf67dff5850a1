/** Follows docs/start.md on each stack, with the Postgres of `leasehold dev`. Then builds the apps, and runs what was built. */
import { globSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, test, vi, type TestContext } from 'vitest';
import type { Change } from '../../../infra/cli/init/draft-files.ts';
import { localToken } from '../../../infra/dev/secrets.ts';
import { startDatabaseProxy } from '../support/database-proxy.ts';
import { CRON_SECRET, startFunctions } from '../support/functions/host.ts';
import { AUTH_SECRET } from '../support/host.ts';
import { PACKAGES as NEXT } from '../support/vercel/host.ts';
import { IS_NEWEST, toWanted } from '../package/support/newest.ts';
import { WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import { packedPackage } from '../package/support/packed-package.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { readRecipe, signUp } from './support/recipe.ts';
import { TEMPLATES, TYPESCRIPT, type Template } from './support/templates.ts';
import {
  addReminder,
  createTrial,
  expectDashboard,
  expectPrinted,
  POLLING,
  signIn,
  type Trial,
} from './support/trial.ts';

const PAGE = 'start-frameworks.md';
/** These would take the link to the dashboard away. */
const ERASE_TERMINAL = ['\u001Bc', '\u001B[3J'];
const token = await localToken(AUTH_SECRET, { subject: 'ada', scopes: ['read'], days: 1 });

vi.setConfig({ maxConcurrency: 5, testTimeout: 900_000 });

interface Job {
  readonly state: string;
  readonly steps: readonly { readonly name: string }[];
}

test.concurrent.for(Object.entries(TEMPLATES))(
  '%s: four commands lead to jobs that survive Ctrl-C, and follow an edit',
  async ([, template], context) => {
    const trial = await createTrial(template, context);
    const { app, url } = trial;
    const { dev, curl, jobsFile } = await init(trial, template);
    const start = () =>
      trial.start(`exec ${dev.replace(/ --port \d+/, '')} ${template.flags ?? ''}`);

    const first = start();
    const headers = await signIn(first);
    await expectOwnPage(trial, template);
    const read = async <Body>(path: string): Promise<Body> =>
      (await (await fetch(`${url}/leasehold/v1/${path}`, { headers })).json()) as Body;
    const expectTimeline = (expected: string) =>
      vi.waitFor(async () => {
        const { jobs } = await read<{ jobs: { id: string }[] }>('jobs?queue=email.welcome');
        const { state, steps } = await read<Job>(`jobs/${jobs[0]?.id}`);
        expect(`${state}: ${steps.map(({ name }) => name).join(' ')}`).toBe(expected);
      }, POLLING);
    const request = curl.replace(`localhost:${template.port}`, url);
    expect(await app.run('sh', ['-c', `${request} -sS`])).toBe('Check your inbox.');
    await expectTimeline('waiting: welcome pause');
    await expectPrinted(first, 'Welcome, ada@example.com!');
    await interrupt(first);
    expect(first.output()).not.toMatch(/Tips for|Reminded|cannot_call_itself/);
    for (const code of ERASE_TERMINAL) expect(first.output()).not.toContain(code);

    let server = start(); // It gets no request from us until both jobs have run.
    await expectPrinted(server, 'Tips for ada@example.com.');
    await expectPrinted(server, 'Reminded.');
    await expectTimeline('succeeded: welcome pause tips');
    expect(server.output()).not.toContain('Welcome,');
    await expectDashboard(url, headers);
    await expectOwnPage(trial, template);

    // Next.js 16.4 gives old modules to a route whose first request comes after the edit, also without Leasehold.
    const route = /:\d+(\S+)/.exec(curl)?.[1];
    await trial.signUp('eve@example.com', route);
    editGreeting(trial, jobsFile);
    if (template.needsRestart) server = await interrupt(server).then(start);
    await expectNewGreeting(trial, server, route);
  },
);

test.concurrent(
  'A Turborepo: only the worker runs jobs, and the apps share one database, however they are started',
  async (context) => {
    const trial = await createTrial({ packages: ['pnpm@12.30.1'] }, context);
    const { files, commands } = readRecipe(PAGE, 'A monorepo');
    const leasehold = `file:${await packedPackage()}`;
    const toManifest = (name: string, packages: readonly string[], more: object) => {
      const wanted = packages.map((one) => toWanted(one).split(/(?<=.)@/));
      const versions = Object.fromEntries(wanted) as object;
      return JSON.stringify({
        name,
        type: 'module',
        dependencies: { leasehold, ...versions },
        ...more,
      });
    };
    const definitions = '@shop/jobs@workspace:*';
    const ofNext = Object.entries(readRecipe('start-nextjs.md').files);
    const workspace = {
      ...Object.fromEntries(ofNext.map(([path, text]) => [`apps/web/${path}`, text])),
      ...files,
      'pnpm-workspace.yaml': 'packages: [apps/*, packages/*]\nstrictDepBuilds: false',
      'turbo.json': '{ "tasks": { "dev": { "cache": false, "persistent": true } } }',
      'package.json': toManifest('shop', ['turbo@2.11.14', ...TYPESCRIPT], {
        packageManager: `pnpm@${(await trial.app.run('npx', ['pnpm', '--version'])).trim()}`,
      }),
      'packages/jobs/package.json': toManifest('@shop/jobs', ['zod@^4'], { exports: './index.ts' }),
      'apps/worker/package.json': toManifest('worker', [definitions], {
        scripts: { dev: 'node --watch main.ts' },
      }),
      'apps/worker/mailer.ts': `export class Mailer {
  async send(to: string) { console.log('Welcome, ' + to + '!'); return 'sent by ' + process.env.npm_package_name; }
}`,
      'apps/web/package.json': toManifest('web', [definitions, ...NEXT], {
        scripts: { dev: 'next dev --hostname 127.0.0.1' },
      }),
      'apps/web/app/result/route.ts': `import { jobs, sendWelcome } from '../../lib/jobs';
export async function GET() {
  const job = await jobs.enqueue(sendWelcome, { to: 'eve@example.com' });
  const { messageId } = await jobs.result(job);
  return new Response(messageId + ', attempt ' + (await jobs.get(job))?.attempts);
}`,
    };
    for (const [path, text] of Object.entries(workspace))
      trial.app.write({ [`shop/${path}`]: text });
    const start = (line = '') =>
      trial.start(`PATH="$PWD/node_modules/.bin:$PATH"; cd shop; exec ${line}`, {
        TURBO_TELEMETRY_DISABLED: '1',
      });
    const cache = IS_NEWEST ? '' : '--prefer-offline';
    expect(await start(`pnpm install ${cache} --no-frozen-lockfile`).exit).toBe(0);
    const tsc =
      'npx tsc --noEmit --strict --skipLibCheck --module preserve --target es2022 --types node --allowImportingTsExtensions';
    expect(await start(`${tsc} apps/worker/main.ts apps/web/app/result/route.ts`).exit).toBe(0);

    const atTop = start(commands[0]);
    const headers = await signIn(atTop);
    await trial.signUp('ada@example.com');
    await expectPrinted(atTop, 'worker:dev: Welcome, ada@example.com!');
    expect(await (await fetch(`${trial.url}/result`)).text()).toBe('sent by worker, attempt 1');
    await expectDashboard(trial.url, headers);
    const { jobs } = (await (
      await fetch(`${trial.url}/leasehold/v1/jobs`, { headers })
    ).json()) as { jobs: { id: string }[] };
    for (const { id } of jobs) {
      const job: unknown = await (
        await fetch(`${trial.url}/leasehold/v1/jobs/${id}`, { headers })
      ).json();
      expect(job, 'The web app must not even claim a job.').toMatchObject({
        attempts: [{ fencing_token: '1' }],
      });
    }
    await interrupt(atTop);
    expect(atTop.output()).not.toMatch(/rejected the dashboard|job_not_listed/);

    const inEachApp = start('pnpm --parallel -F web -F worker exec leasehold dev -- pnpm dev');
    await signIn(inEachApp);
    await expectDashboard(trial.url, headers);
    editGreeting(trial, 'shop/apps/worker/mailer.ts');
    await expectNewGreeting(trial, inEachApp);
  },
);

test.concurrent.for([
  'SvelteKit',
  'Nuxt',
  'Astro',
  'NestJS',
  'TanStack Start',
  'React Router',
  'SolidStart',
  'Nitro',
  'AdonisJS',
])(
  '%s: the build runs no job, and the built server runs them without a request',
  async (name, context) => {
    const template = TEMPLATES[name] as Template;
    const [, build, serve] = readRecipe(PAGE, name).commands;
    const { trial, env } = await buildBesideDueJob(template, build, context);
    const server = trial.start(`exec ${serve}`, env);
    await expectPrinted(server, 'Welcome, early@example.com!');
    await vi.waitFor(
      () => expectDashboard(trial.url, { authorization: `Bearer ${token}` }),
      POLLING,
    );
    await trial.signUp('ada@example.com');
    await expectPrinted(server, 'Tips for ada@example.com.');
    await expectPrinted(server, 'Reminded.');
    await expectOwnPage(trial, template);
    server.signal('SIGTERM');
    await server.exit; // The worker must not keep the process alive.
    expect(server.output().match(/Welcome, \w+/g)).toEqual(['Welcome, early', 'Welcome, ada']);
  },
);

test.concurrent.for([
  ['preserve', ''],
  ['nodenext', '.js'],
])(
  "React Router: the app's type check still passes with the module %s",
  async ([module, extension], context) => {
    const base = TEMPLATES['React Router'] as Template;
    const options = {
      module,
      target: 'es2022',
      strict: true,
      skipLibCheck: true,
      types: ['node', 'vite/client'],
      rootDirs: ['.', '.react-router/types'],
    };
    const template = {
      ...base,
      packages: [...base.packages, ...TYPESCRIPT],
      files: {
        'vite.config.js': base.files?.['vite.config.js'] ?? '',
        'tsconfig.json': JSON.stringify({
          include: ['**/*', '.react-router/types/**/*'],
          compilerOptions: options,
        }),
        'app/root.ts': `export { default } from './page${extension}';`,
        'app/page.ts': 'export default () => null;',
        'app/routes.ts': 'export default [];',
      },
      byHand: (lines: string) => lines,
    };
    const trial = await createTrial(template, context);
    await init(trial, template);
    await trial.app.run('npx', ['react-router', 'typegen']);
    expect(await trial.app.run('npx', ['tsc', '--noEmit', '--listFiles'])).toContain(
      '+types/signup.ts',
    );
  },
);

test.concurrent.for(['Express', 'Fastify'])(
  'NestJS on %s: a global prefix and a guard leave the dashboard where it is',
  async (server, context) => {
    const base = TEMPLATES['NestJS'] as Template;
    const template = {
      ...base,
      packages: [...base.packages, '@nestjs/platform-fastify@12.6.3'],
      files: {
        ...base.files,
        'src/main.ts': `import { NestFactory } from '@nestjs/core';
import { ${server}Adapter } from '@nestjs/platform-${server.toLowerCase()}';
import { AppModule } from './app.module.js';
void NestFactory.create(AppModule, new ${server}Adapter()).then((app) =>
  app.setGlobalPrefix('api').useGlobalGuards({ canActivate: () => false }).listen(process.env.PORT ?? 3000, '127.0.0.1'),
);`,
      },
    };
    const { trial, env } = await buildBesideDueJob(template, 'npx nest build', context);
    await expectPrinted(trial.start('exec node dist/main.js', env), 'Welcome, early@example.com!');
    await vi.waitFor(
      () => expectDashboard(trial.url, { authorization: `Bearer ${token}` }),
      POLLING,
    );
    expect((await fetch(`${trial.url}/leasehold/v1/jobs`)).status).toBe(401);
    expect((await fetch(`${trial.url}/api/signup`, { method: 'POST' })).status).toBe(403);
  },
);

test.concurrent(
  "NestJS: the app's own tests still start it without a database",
  async (context) => {
    const template = TEMPLATES['NestJS'] as Template;
    const trial = await createTrial(template, context);
    await init(trial, template);
    const server = trial.start('npx nest build && exec node dist/main.js', { NODE_ENV: 'test' });
    await expectPrinted(server, 'successfully started');
    expect(server.output()).not.toContain('DATABASE_URL');
  },
);

const VINEXT_INIT =
  'npx vinext init --name shop --no-install --skip-check --platform=cloudflare --cdn-cache=none --data-cache=none --image-optimization=none';

test.concurrent.for([
  [
    'Cloudflare with cf',
    'npx cf init new --no-install --package-manager npm && cp -r new/. . && rm -r new',
    'npx cf deploy --dry-run',
  ],
  ['vinext', VINEXT_INIT, 'npx vite build && npx cf deploy --prebuilt --mode production --dry-run'],
  [
    'vinext with wrangler',
    `${VINEXT_INIT} --legacy-wrangler-cloudflare-init`,
    'npx vite build && npx wrangler deploy --dry-run',
  ],
] as const)(
  '%s: a project from its own generator passes a dry-run deploy, and the built Worker runs a delayed job',
  async ([name, generate, deploy], context) => {
    const base = TEMPLATES[name] as Template;
    const pages = Object.entries(base.files ?? {}).filter(([path]) => path.startsWith('app/'));
    const trial = await createTrial({ ...base, files: Object.fromEntries(pages) }, context);
    const { app, url } = trial;
    await app.run('sh', ['-c', generate]);
    const read = (path: string): string => readFileSync(join(app.folder, path), 'utf8');
    // The generator writes today's date, which the pinned workerd would reject one day.
    const [config = ''] = globSync('{wrangler.jsonc,cloudflare.config.ts}', { cwd: app.folder });
    app.write({ [config]: read(config).replace(/\d{4}-\d\d-\d\d/, '2026-11-01') });
    await init(trial, base);
    if (name === 'Cloudflare with cf') await app.run('npm', ['run', 'typecheck']);
    else
      app.write({
        'app/order/route.js': `import { jobs, sendWelcome } from '../../src/jobs';
export const POST = async (request) =>
  jobs.enqueue(sendWelcome, { to: (await request.json()).email }).then(() => new Response('Check your inbox.'));`,
      });

    // Under `dev`, so that a variable that leaks into the build would show.
    const secrets = 'echo "$DATABASE_URL $LEASEHOLD_DEV_TOKEN" > .leasehold/secrets';
    const printed = await app.run('npx', [
      'leasehold',
      'dev',
      '--',
      'sh',
      '-c',
      `${secrets} && ${deploy}`,
    ]);
    expect(printed).toMatch(/dry.run/i);
    const files = globSync('{dist,.cloudflare,.wrangler}/**/{*,.*}', {
      cwd: app.folder,
      withFileTypes: true,
    });
    const built = files
      .filter((file) => file.isFile())
      .map(({ parentPath, name: file }) =>
        readFileSync(resolve(app.folder, parentPath, file), 'utf8'),
      );
    expect(built.some((text) => /"LeaseholdTimer"/.test(text) && text.startsWith('{'))).toBe(true);
    for (const secret of read('.leasehold/secrets').trim().split(' '))
      expect(built.some((text) => text.includes(secret))).toBe(false);

    // Only the timer can wake this app.
    const server = trial.start(
      'exec npx leasehold dev -- vite preview --port $PORT --host 127.0.0.1',
      WITHOUT_DEV_WAKE_UPS,
    );
    await vi.waitFor(
      async () => expect((await fetch(`${url}/leasehold/v1/health`)).status).toBe(200),
      POLLING,
    );
    await trial.signUp('ada@example.com', name === 'Cloudflare with cf' ? '/signup' : '/order');
    await expectPrinted(server, 'Tips for ada@example.com.');
    expect(await (await fetch(url)).text()).toMatch(/^Hello Shop!$|>Shop<\/h1>/);
  },
);

test.concurrent(
  'Netlify: the build runs no job, and its archives run them on the emulator',
  async (context) => {
    const template = TEMPLATES['Netlify'] as Template;
    const { trial, env } = await buildBesideDueJob(
      template,
      'npx netlify build --offline',
      context,
    );
    const { app } = trial;
    // The functions have only what Netlify has packed.
    for (const name of ['node_modules', 'src']) rmSync(join(app.folder, name), { recursive: true });
    const unpack = async (name: string): Promise<string> => {
      await app.run('python3', ['-m', 'zipfile', '-e', `.netlify/functions/${name}.zip`, name]);
      return globSync(`${name}/**/functions/${name}.{js,mjs}`, { cwd: app.folder })[0] ?? '';
    };
    const host = await startFunctions('netlify', app.folder, await unpack('app'), env);
    context.onTestFinished(() => host.stop());
    const cron = `import('./${await unpack('cron')}').then((m) => m.default())`;

    await signUp({ ...host, token }, 'ada@example.com');
    await expectDashboard(host.url, { authorization: `Bearer ${token}` });
    await vi.waitFor(
      async () => {
        await app.run('node', ['-e', cron], { URL: host.url, CRON_SECRET });
        expect(
          host
            .output()
            .match(/(?:Welcome,|Tips for) \w+|Reminded/g)
            ?.toSorted(),
        ).toEqual(['Reminded', 'Tips for ada', 'Tips for early', 'Welcome, ada', 'Welcome, early']);
      },
      { ...POLLING, interval: 5000 },
    );
  },
);

/** Sets an app up, and builds it with the variables of production. The build must not connect to that database. */
async function buildBesideDueJob(
  template: Template,
  build: string | undefined,
  context: TestContext,
) {
  const db = await createTestDatabase({ clock: 'running' });
  context.onTestFinished(() => db.drop());
  const trial = await createTrial(template, context);
  await init(trial, template);
  const env = {
    DATABASE_URL: db.pgUrl,
    LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
    NODE_ENV: 'production',
  };
  await db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), $1, $1, $2)`, [
    'email.welcome',
    { to: 'early@example.com' },
  ]);

  const proxy = await startDatabaseProxy(db.pgUrl);
  context.onTestFinished(() => proxy.close());
  expect(await trial.start(`exec ${build}`, { ...env, DATABASE_URL: proxy.url }).exit).toBe(0);
  // A build may end before the first claim, so an untouched job would prove nothing.
  expect(proxy.connections()).toBe(0);
  return { trial, env };
}

/** Runs `init`, and adds the second job. The sleep gets longer, so that a busy machine can stop in time. */
async function init({ app }: Trial, { byHand, host }: Template) {
  const line = `npx leasehold init --yes --json ${host ? `--host ${host}` : ''} 2>/dev/null`;
  const program = app.start('sh', ['-c', line]);
  expect(await program.exit).toBe(byHand ? 1 : 0);
  const { changes, commands } = JSON.parse(program.output()) as {
    changes: Change[];
    commands: [string, string];
  };
  for (const { action, path, text } of changes) {
    const whole =
      action === 'by hand' ? byHand?.(text) : readFileSync(join(app.folder, path), 'utf8');
    app.write({ [path]: addReminder(whole ?? '').replace("'10 s'", "'35 s'") });
  }
  const jobsFile = changes.find(({ text }) => text.includes('Welcome,'))?.path ?? '';
  return { dev: commands[0], curl: commands[1], jobsFile };
}

async function expectOwnPage({ url }: Trial, { ownPath }: Template): Promise<void> {
  if (ownPath === undefined) return;
  // Nitro serves the dashboard while it still compiles the app.
  await vi.waitFor(async () => {
    expect(await (await fetch(url + ownPath)).text()).toMatch(/^Shop$|>Shop<\/h1>/);
  }, POLLING);
}

async function interrupt(server: Program): Promise<void> {
  server.signal('SIGINT');
  await server.exit;
}

function editGreeting({ app }: Trial, path: string): void {
  app.write({ [path]: readFileSync(join(app.folder, path), 'utf8').replace('Welcome,', 'Hello,') });
}

/** No dev server says in the same way when it has the new code, so this signs up until it has. */
async function expectNewGreeting(trial: Trial, server: Program, route?: string): Promise<void> {
  await vi.waitFor(
    async () => {
      await trial.signUp('bob@example.com', route);
      expect(server.output()).toContain('Hello, bob@example.com!');
    },
    { ...POLLING, interval: 2000 },
  );
}
