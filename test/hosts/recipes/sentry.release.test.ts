/** The recipes for Sentry, as their pages print them, with Sentry's own SDKs. */
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import { buildWorker } from '../../support/build-worker.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { deployWorker } from '../support/cloudflare/host.ts';
import { POLLING } from '../support/deploy.ts';
import { installRecipe, LONG, readRecipe } from './support/recipe.ts';

/** One process adds the jobs, and another runs them. Each exits as abruptly as a function is frozen. */
const MAIN = `
import * as Sentry from '@sentry/node';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { sentry } from './src/sentry.js';

const charge = defineJob({ type: 'charge', maxAttempts: 1, run: (job, ctx) => ctx.step('pay', () => {
  throw new Error('The bank is closed.');
}) });
const nap = defineJob({ type: 'nap', run: (job, ctx) => ctx.sleep('nap', '1 h') });
const jobs = leasehold({ jobs: [charge, nap], use: [sentry] });
if (process.argv[2] === 'run') await jobs.runDue();
else await Sentry.startSpan({ name: 'request' }, async (span) => {
  const [{ id }] = await jobs.enqueue([charge.job(), nap.job()]);
  console.log('added', id, span.spanContext().traceId);
});
process.exit(0);`;

test(
  'Sentry gets a failed attempt in the trace of its request, and no error for a sleep',
  LONG,
  async () => {
    const { items, db, SENTRY_DSN } = await startServices();
    const { files } = readRecipe('guides/middleware.md', 'Report errors to Sentry');
    const app = await installRecipe({ ...files, 'main.js': MAIN }, ['@sentry/node@11.27.0', 'pg']);
    const env = { DATABASE_URL: db.pgUrl, SENTRY_DSN };

    const [, id, traceId] = /added (\S+) (\S+)/.exec(await app.run('node', ['main.js'], env)) ?? [];
    await app.run('node', ['main.js', 'run'], env);
    expect(items.filter((item) => 'exception' in item)).toMatchObject([
      {
        exception: { values: [{ value: 'The bank is closed.' }] },
        tags: { 'job.type': 'charge', 'job.id': id },
        contexts: { trace: { trace_id: traceId } },
      },
    ]);
    const spans = items.flatMap((item) => (item['items'] ?? []) as { name?: string }[]);
    for (const name of ['charge', 'nap'])
      expect(spans.filter((span) => span.name === name)).toMatchObject([{ trace_id: traceId }]);
  },
);

const WORKER = {
  'wrangler.json': JSON.stringify({
    name: 'shop',
    main: 'src/index.js',
    compatibility_date: '2026-11-17',
    migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
  }),
  'src/jobs.js': `
    import * as Sentry from '@sentry/cloudflare';
    import { defineJob } from 'leasehold';
    import { leasehold } from 'leasehold/cloudflare';
    import { sentry } from './sentry.js';

    export const charge = defineJob({ type: 'charge', maxAttempts: 1, run: ({ payload }) => {
      Sentry.captureException(new Error('Captured ' + payload.when));
      throw new Error('Thrown ' + payload.when);
    } });
    export const jobs = leasehold({ jobs: [charge], use: [sentry] });`,
  'src/app.js': `
    import * as Sentry from '@sentry/cloudflare';
    import { charge, jobs } from './jobs.js';

    export default {
      async fetch() {
        await jobs.enqueue(charge, { when: 'now' });
        await jobs.enqueue(charge, { when: 'later' }, { delay: '1 s' });
        return new Response(Sentry.getActiveSpan().spanContext().traceId);
      },
    };`,
};

test.for([
  { wrapped: 'the Worker', edit: (main: string) => main },
  {
    wrapped: 'the Worker and its timer',
    edit: (main: string) =>
      `${main.replace('export { LeaseholdTimer }', 'import { LeaseholdTimer as Timer }')}
      export const LeaseholdTimer = Sentry.instrumentDurableObjectWithSentry((env) => ({ dsn: env.SENTRY_DSN }), Timer);`,
  },
])(
  "on Cloudflare, Sentry around $wrapped gets the errors of a request's job and of a runner's",
  LONG,
  async ({ edit }) => {
    const { items, db, SENTRY_DSN } = await startServices();
    const main = readRecipe('run/deploy-cloudflare.md', 'Sentry and other wrappers').files;
    const middleware = readRecipe('guides/middleware.md', 'Report errors to Sentry').files;
    const files = {
      ...WORKER,
      'src/index.js': edit(main['src/index.js'] ?? ''),
      'src/sentry.js': (middleware['src/sentry.js'] ?? '')
        .replace('@sentry/node', '@sentry/cloudflare')
        .replace(/^Sentry\.init.*/m, ''),
    };
    const { folder } = await installRecipe(files, ['@sentry/cloudflare@11.27.0']);
    const build = await buildWorker(join(folder, 'dist'), undefined, join(folder, 'wrangler.json'));
    const settings = { databaseUrl: db.pgUrl, observerUrl: '', variables: { SENTRY_DSN } };
    const host = await deployWorker(build, settings, join(folder, 'storage'));
    onTestFinished(() => host.stop());

    const traceId = await (await fetch(host.url)).text();
    const errors = () => items.filter((item) => 'exception' in item);
    await expect.poll(errors, POLLING).toHaveLength(4);
    for (const value of ['Captured now', 'Thrown now', 'Captured later', 'Thrown later'])
      expect(errors().find((item) => JSON.stringify(item).includes(`"${value}"`))).toMatchObject({
        tags: { 'job.type': 'charge' },
        contexts: { trace: { trace_id: traceId } },
      });
    expect(await host.violations()).toEqual([]);
  },
);

/** Starts a database, and a server that collects what Sentry's SDK sends. */
async function startServices() {
  const items: Record<string, unknown>[] = [];
  const ingest = await startLoopbackServer();
  onTestFinished(() => ingest.close());
  ingest.serve((request, response) => {
    void buffer(request).then((body) => {
      const text = String(request.headers['content-encoding'] === 'gzip' ? gunzipSync(body) : body);
      for (const line of text.trim().split('\n')) items.push(JSON.parse(line) as (typeof items)[0]);
      response.end('{}');
    });
  });
  const db = await createTestDatabase({ clock: 'running' });
  onTestFinished(() => db.drop());
  return { items, db, SENTRY_DSN: `http://key@127.0.0.1:${ingest.port}/1` };
}
