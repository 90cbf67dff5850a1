/** The small apps of docs/examples, each in an empty folder with the packed package, as a reader would run them. */
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { OWN_INSPECTOR_PORT, WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import type { Program } from '../../support/program.ts';
import { openBrowser } from '../recipes/support/pictures.ts';
import { openExample } from './support/example.ts';
import type { Example } from './support/example.ts';

const LONG_MS = 300_000;

let example: Example | undefined;
let server: Program | undefined;
afterEach(async () => {
  server?.signal('SIGTERM');
  await server?.exit;
  await example?.close();
  example = server = undefined;
}, LONG_MS);

/** Starts `npm run dev` of an example, and waits for this text. Returns the address of the app. */
async function start(opened: Example, ready: string, ...flags: string[]): Promise<string> {
  example = opened;
  const port = await freePort();
  const args = ['run', 'dev', '--', '--port', String(port), ...flags];
  const env = { DATABASE_URL: opened.databaseUrl, PORT: String(port), ...WITHOUT_DEV_WAKE_UPS };
  server = opened.app.start('npm', args, env);
  await server.until(ready);
  return `http://127.0.0.1:${port}`;
}

const ADA = { method: 'POST', body: JSON.stringify({ email: 'ada@example.com' }) };

interface SignUps {
  readonly first: string;
  /** The user exists then, so neither a user nor a job is added. */
  readonly secondStatus: number;
  readonly jobs: unknown;
}

/** Signs up twice, and waits for the mail in between. */
async function signUpTwice(url: string, request: RequestInit): Promise<SignUps> {
  const first = await (await fetch(url, request)).text();
  await server?.until('Welcome, ada@example.com!');
  const { status } = await fetch(url, request);
  const jobs = await example?.query('select type from leasehold.jobs');
  return { first, secondStatus: status, jobs };
}

const ONE_JOB = {
  first: 'Check your inbox.',
  secondStatus: 500,
  jobs: [{ type: 'email.welcome' }],
};

describe('a user and a job commit together, and the job runs', { timeout: LONG_MS }, () => {
  test('cloudflare-hono', async () => {
    const url = await start(await openExample('cloudflare-hono'), 'Ready on', OWN_INSPECTOR_PORT);
    expect(await signUpTwice(`${url}/signup`, ADA)).toEqual(ONE_JOB);
    const dashboard = await fetch(`${url}/leasehold`);
    expect(await dashboard.text()).toContain('<title>Leasehold</title>');
    expect((await fetch(`${url}/leasehold/v1/overview`)).status).toBe(401);
    const token = /sign-in\?token=(\S+)/.exec(server?.output() ?? '')?.[1] ?? '';
    const headers = { authorization: `Bearer ${token}` };
    expect((await fetch(`${url}/leasehold/v1/overview`, { headers })).status).toBe(200);
  });

  test('nextjs; next dev needs no start() for a delay and a retry, and runs the newest code', async () => {
    const opened = await openExample('nextjs');
    rmSync(join(opened.app.folder, 'instrumentation.ts'));
    const source = readFileSync(join(opened.app.folder, 'lib/jobs.ts'), 'utf8');
    const withReminder = (version: string): string =>
      source.replace(
        /^export const jobs = .*/m,
        `export const version = '${version}';
export const remind = defineJob({ type: 'remind', run: ({ attempt }) => {
  if (attempt === 1) throw new Error('The mail server is busy.');
  console.log('Reminded by the', version, 'code');
} });
export const jobs = leasehold({ jobs: [sendWelcome, remind], queues: { remind: { backoff: { initial: '100 ms', max: '100 ms' } } } });`,
      );
    opened.app.write({
      'lib/jobs.ts': withReminder('old'),
      'app/remind/route.ts': `import { jobs, remind, version } from '../../lib/jobs';
export const GET = () => new Response(version);
export const POST = async () => Response.json(await jobs.enqueue(remind, undefined, { delay: '1 s' }));`,
    });
    const url = await start(opened, 'Ready in');
    expect(await signUpTwice(`${url}/signup`, ADA)).toEqual(ONE_JOB);

    opened.app.write({ 'lib/jobs.ts': withReminder('new') });
    const getVersion = async (): Promise<string> => (await fetch(`${url}/remind`)).text();
    await expect.poll(getVersion, { timeout: 60_000 }).toBe('new');
    expect((await fetch(`${url}/remind`, { method: 'POST' })).status).toBe(200);
    await server?.until('Reminded by the');
    expect(server?.output()).toContain('Reminded by the new code');
  });

  test('node-drizzle', async () => {
    const url = await start(await openExample('node-drizzle'), 'listening');
    const get = `${url}/?email=ada@example.com`;
    expect(await signUpTwice(get, {})).toEqual(ONE_JOB);
  });
});

test(
  'nextjs, built with trailingSlash: self-calls, the cron, the dashboard and the command line work',
  { timeout: LONG_MS },
  async () => {
    example = await openExample('nextjs');
    const { app, databaseUrl } = example;
    const port = await freePort();
    const url = `http://127.0.0.1:${port}`;
    const writeCron = (path: string) =>
      app.write({ 'vercel.json': JSON.stringify({ crons: [{ path }] }) });
    rmSync(join(app.folder, 'instrumentation.ts'));
    app.write({
      'next.config.mjs': 'export default { trailingSlash: true };',
      'lib/jobs.ts': readFileSync(join(app.folder, 'lib/jobs.ts'), 'utf8').replace(
        '[sendWelcome]',
        `$&, url: '${url}'`,
      ),
    });
    const env = {
      DATABASE_URL: databaseUrl,
      CRON_SECRET: 'c'.repeat(32),
      LEASEHOLD_AUTH_SECRET: 's'.repeat(32),
      LEASEHOLD_URL: `${url}/leasehold`,
      LEASEHOLD_TOKEN: '',
    };
    const leasehold = (line: string) => app.run('sh', ['-c', `npx leasehold ${line}`], env);
    await leasehold('migrate');
    await app.run('npm', ['run', 'build'], env);
    server = app.start('npx', ['next', 'start', '-H', '127.0.0.1', '-p', String(port)], env);
    await server.until('Ready in');
    const token = await leasehold('token --actor ada --all-queues --scope read,operate,enqueue');
    env.LEASEHOLD_TOKEN = token.trim();

    await leasehold(`enqueue email.welcome '{"to":"ada@example.com"}' --delay 2 --wait 30`);
    // Nothing but the cron wakes the app for a job from SQL.
    await example.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'email.welcome', 'email.welcome', '{"to":"bob@example.com"}')`,
    );
    const headers = { authorization: `Bearer ${env.CRON_SECRET}` };
    const cron = await fetch(`${url}/leasehold/cron/`, { headers, redirect: 'manual' });
    expect(cron.ok).toBe(true);
    await server.until('Welcome, bob@example.com!');
    expect(server.output()).not.toContain('self_call_failed');

    writeCron('/leasehold/cron');
    expect(await leasehold('doctor || true')).toMatch(/fail +service\.cron_path/);
    writeCron('/leasehold/cron/');
    expect(await leasehold('doctor')).toMatch(/ok +service\.cron_path/);

    const page = await openBrowser();
    await page.goto(`${url}/leasehold/jobs`);
    await page.getByLabel('Access token').fill(env.LEASEHOLD_TOKEN);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByText('bob@example.com').first().waitFor();
    await page.reload();
    await page.getByText('ada@example.com').first().waitFor();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.getByLabel('Access token').waitFor();
    expect(await page.context().cookies()).toEqual([]);
  },
);

test(
  'cloudflare-two-workers: one Worker adds the job and serves the dashboard, and the other runs it',
  { timeout: LONG_MS },
  async () => {
    const opened = await openExample('cloudflare-two-workers');
    opened.app.write({ 'worker/.dev.vars': 'DATABASE_URL=postgres://production.invalid/shop' });
    const url = await start(opened, 'Ready on', OWN_INSPECTOR_PORT);
    expect(await (await fetch(`${url}/signup`, ADA)).text()).toBe('Check your inbox.');
    await expect
      .poll(() => server?.output(), { timeout: 25_000 })
      .toContain('Welcome, ada@example.com!');
    const token = /sign-in\?token=(\S+)/.exec(server?.output() ?? '')?.[1] ?? '';
    const headers = { authorization: `Bearer ${token}` };
    expect((await fetch(`${url}/leasehold/v1/overview`, { headers })).status).toBe(200);
    expect(server?.output()).not.toMatch(/_failed|nobody_to_wake/);
  },
);

describe('an app with its own routes, assets and settings', { timeout: LONG_MS }, () => {
  test('works unchanged beside Leasehold', async () => {
    const opened = await openExample('cloudflare-hono');
    const file = join(opened.app.folder, 'src/index.ts');
    const source = readFileSync(file, 'utf8');
    const config = readFileSync(join(opened.app.folder, 'wrangler.jsonc'), 'utf8');
    opened.app.write({
      'src/index.ts': source.replace(
        'export default',
        `app.get('/v1/jobs', (c) => c.json({ mine: true }));
app.get('/dashboard', (c) => c.text('my dashboard'));
export default`,
      ),
      'public/hello.txt': 'hello from my assets',
      'wrangler.jsonc': config.replace('{', '{ "assets": { "directory": "public" },'),
    });
    const url = await start(opened, 'Ready on', OWN_INSPECTOR_PORT);
    const texts = ['/v1/jobs', '/dashboard', '/hello.txt'].map(async (path) =>
      (await fetch(`${url}${path}`)).text(),
    );
    expect(await Promise.all(texts)).toEqual([
      '{"mine":true}',
      'my dashboard',
      'hello from my assets',
    ]);
    expect(await signUpTwice(`${url}/signup`, ADA)).toEqual(ONE_JOB);
  });
});
