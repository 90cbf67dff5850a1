/** The recipe for Sentry, as its page prints it, with Sentry's own SDK. */
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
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
    const items: Record<string, unknown>[] = [];
    const ingest = await startLoopbackServer();
    onTestFinished(() => ingest.close());
    ingest.serve((request, response) => {
      void buffer(request).then((body) => {
        const text = String(
          request.headers['content-encoding'] === 'gzip' ? gunzipSync(body) : body,
        );
        for (const line of text.trim().split('\n'))
          items.push(JSON.parse(line) as (typeof items)[0]);
        response.end('{}');
      });
    });
    const db = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => db.drop());
    const { files } = readRecipe('guides/middleware.md', 'Report errors to Sentry');
    const app = await installRecipe({ ...files, 'main.js': MAIN }, ['@sentry/node@11.27.0', 'pg']);
    const env = { DATABASE_URL: db.pgUrl, SENTRY_DSN: `http://key@127.0.0.1:${ingest.port}/1` };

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
