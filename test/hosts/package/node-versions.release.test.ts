/** An ordinary app with the packed package, on the oldest Node that we promise, and on the one that we develop with. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { createApp, type App } from './support/app.ts';

const LONG_MS = 240_000;
const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
  readonly engines: { readonly node: string };
};
const OLDEST = /\d+\.\d+\.\d+/.exec(manifest.engines.node)?.[0] ?? '';
const NODE = 'node_modules/node/bin/node';
const CLI = 'node_modules/leasehold/dist/esm/_cli.js';

const SERVER = `
import { defineJob } from 'leasehold';
import { apiDocs } from 'leasehold/api-docs';
import { metrics } from 'leasehold/metrics';
import { leasehold } from 'leasehold/node';
import { setTimeout } from 'node:timers/promises';
import { z } from 'zod';

let charges = 0;
const sendWelcome = defineJob({
  type: 'email.welcome',
  schema: z.object({ to: z.email() }),
  run: (job) => 'Welcome, ' + job.payload.to,
});
const placeOrder = defineJob({
  type: 'order.place',
  schema: z.object({}),
  run: async (job, ctx) => {
    const charge = await ctx.step('charge', () => (charges += 1));
    if (job.attempt === 1) throw new Error('The warehouse is busy.');
    return { charge, attempt: job.attempt };
  },
});
const jobs = leasehold({
  jobs: [sendWelcome, placeOrder],
  use: [apiDocs, metrics],
  access: () => ({ name: 'ada', scopes: 'everything' }),
});
const get = (path, init) => jobs.fetch(new Request('http://localhost/leasehold' + path, init));
const configured = await get('/v1/queues/' + placeOrder.queue, {
  method: 'PUT',
  headers: { 'content-type': 'application/json', origin: 'http://localhost', 'sec-fetch-site': 'same-origin' },
  body: JSON.stringify({ backoff_initial_ms: 1000 }), // by default, the retry waits up to 30 s
});
if (!configured.ok) throw new Error(await configured.text());
const running = await jobs.start();
const added = [await jobs.enqueue(sendWelcome, { to: 'ada@example.com' }), await jobs.enqueue(placeOrder, {})];

const results = [];
for (const { id } of added) {
  for (;;) {
    const response = await get('/v1/jobs/' + id);
    if (!response.ok) throw new Error(await response.text());
    const job = await response.json();
    if (job.state === 'succeeded' || job.state === 'dead') {
      results.push(job.result);
      break;
    }
    await setTimeout(100);
  }
}
const pages = {};
for (const path of ['', '/v1/queues', '/metrics', '/openapi.json']) pages[path] = (await get(path)).status;
await running.stop();
console.log(JSON.stringify({ node: process.versions.node, results, pages }));
`;

let app: App;
beforeAll(async () => {
  const allowNode = JSON.stringify({ type: 'module', allowScripts: { node: true } });
  app = await createApp(
    {
      'package.json': allowNode,
      'server.js': SERVER,
    },
    [`node@=${OLDEST}`, 'zod@=4.1.0'],
  );
}, LONG_MS);
afterAll(() => app.remove());

describe.each([
  { version: OLDEST, getNode: () => join(app.folder, NODE) },
  { version: process.versions.node, getNode: () => process.execPath },
])('on Node $version', { timeout: LONG_MS }, ({ version, getNode }) => {
  test('an app migrates, runs jobs with a step and a retry, and serves the dashboard', async () => {
    const database = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => database.drop());
    await database.pool.query('drop schema leasehold cascade');
    const node = getNode();
    const env = { DATABASE_URL: database.pgUrl };

    expect(await app.run(node, [CLI, 'migrate'], env)).toContain('up to date');
    const output = await app.run(node, ['server.js'], env);
    expect(JSON.parse(output.trim().split('\n').at(-1) ?? '')).toEqual({
      node: version,
      results: ['Welcome, ada@example.com', { charge: 1, attempt: 2 }],
      pages: { '': 200, '/v1/queues': 200, '/metrics': 200, '/openapi.json': 200 },
    });
    expect(await app.run(node, [CLI, 'doctor'], env)).toContain('database');
  });
});

test(
  'the oldest Node has all that the package imports from Node',
  { timeout: LONG_MS },
  async () => {
    const folder = join(app.folder, 'node_modules/leasehold');
    const imports = globSync('dist/esm/*.js', { cwd: folder }).flatMap((file) => [
      ...readFileSync(join(folder, file), 'utf8').matchAll(/^import (\{[^}]*\} from "node:.*)/gm),
    ]);
    expect(imports.length).toBeGreaterThan(20);
    const modules = imports.map(([line]) => `data:text/javascript,${encodeURIComponent(line)}`);
    app.write({ 'imports.js': `for (const url of ${JSON.stringify(modules)}) await import(url);` });
    await app.run(NODE, ['imports.js']);
  },
);
