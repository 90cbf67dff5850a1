/** The recipes of docs/run/deploy-serverless.md for hosts of Node, as the page prints them. */
import { expect, onTestFinished, test } from 'vitest';
import { localToken } from '../../../infra/dev/secrets.ts';
import { CRON_SECRET, startFunctions } from '../support/functions/host.ts';
import { AUTH_SECRET } from '../support/host.ts';
import { createTestDatabase } from '../../support/database.ts';
import {
  expectOutput,
  expectWorkingApp,
  installRecipe,
  LONG,
  readJobsFile,
  readRecipe,
} from './support/recipe.ts';

const PAGE = 'run/deploy-serverless.md';
const token = await localToken(AUTH_SECRET, {
  subject: 'ada',
  scopes: ['enqueue', 'operate'],
  days: 1,
});

test.for([
  ['Vercel', 'vercel', 'src/server.js'],
  ['Netlify', 'netlify', 'netlify/functions/app.js'],
  ['Neon Functions', 'neon', 'src/index.js'],
] as const)(
  '%s runs a job, a retry and a delay, and serves the dashboard',
  LONG,
  async ([heading, name, entry]) => {
    const source = readJobsFile(PAGE);
    const jobs = name === 'neon' ? source.replace(/^export const jobs.*/m, '') : source;
    const { files } =
      name === 'vercel' ? readRecipe('start-frameworks.md', 'Hono') : readRecipe(PAGE, heading);
    const app = await installRecipe({ ...files, 'src/jobs.js': jobs }, ['hono']);
    // Neon's package only passes `waitUntil` on to its runtime.
    app.write({
      'node_modules/@neon/functions/package.json': '{ "type": "module", "main": "index.js" }',
      'node_modules/@neon/functions/index.js': 'export const waitUntil = globalThis.neonWaitUntil;',
    });
    const db = await createTestDatabase({ clock: 'running' });
    const host = await startFunctions(name, app.folder, entry, {
      DATABASE_URL: db.pgUrl,
      LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
    });
    onTestFinished(() => host.stop().then(() => db.drop()));
    const served = { ...host, token };
    await expectWorkingApp(served, db);

    // Only the host's schedule finds a job that SQL has added.
    await expect.poll(() => host.counts.open, { timeout: 60_000 }).toBe(0);
    await db.pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'email.welcome', 'email.welcome', '{"to": "sql@example.com"}')`,
    );
    if (name === 'vercel') await host.cron();
    else if (name === 'neon')
      await fetch(host.url, { method: 'POST', headers: { 'x-neon-trigger-invocation-id': '1' } });
    else
      await app.run(
        'node',
        ['-e', `import('./netlify/functions/cron.js').then((m) => m.default())`],
        { URL: host.url, CRON_SECRET },
      );
    await expectOutput(served, 'Welcome, sql@example.com!');
    expect(
      await db.pool.query('select environment as name from leasehold.installation'),
    ).toMatchObject({
      rows: [{ name: 'production' }],
    });
    expect(host.output()).not.toMatch(/cannot_call_itself|self_call_failed|no_wait_until/);
    expect((await fetch(`${host.url}/leasehold/cron`)).status).toBe(401);
  },
);
