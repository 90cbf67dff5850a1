/** The recipes of docs/start-frameworks.md for servers, as the page prints them. */
import { expect, test } from 'vitest';
import { DENO } from '../support/functions/host.ts';
import { expectHotReload, startDevServer } from './support/dev-server.ts';
import {
  expectWorkingApp,
  installRecipe,
  LONG,
  readJobsFile,
  readRecipe,
} from './support/recipe.ts';

const PAGE = 'start-frameworks.md';

test.for([
  ['Express', 'express@5.3.0'],
  ['Fastify', 'fastify@5.12.10'],
  ['Deno', DENO],
  ['Bun', 'bun@1.5.0'],
  ['Hono', 'bun@1.5.0', 'hono'],
] as const)(
  '%s runs a job, a retry and a delay, and serves the dashboard',
  LONG,
  async ([name, ...packages]) => {
    const { files, commands } = readRecipe(PAGE, name);
    const source = readJobsFile(PAGE);
    const app = await installRecipe({ ...files, 'src/jobs.js': source }, packages);
    const { served, db } = await startDevServer(app, commands[0]);
    await expectWorkingApp(served, db);

    const headers = { authorization: `Bearer ${served.token}` };
    const stream = await fetch(`${served.url}/leasehold/v1/events/stream`, { headers });
    const reader = stream.body?.getReader();
    expect(stream.headers.get('content-type')).toContain('text/event-stream');
    expect((await reader?.read())?.done).toBe(false);
    await reader?.cancel();
    if (name === 'Bun') await expectHotReload(app, served, source);
  },
);
