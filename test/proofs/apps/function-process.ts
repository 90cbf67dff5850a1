/** The function that `functions.ts` runs. Each request names the folder of its app. It prints notes at once, so a kill loses none. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';

import { createApp } from './app.ts';
import type { App } from './app.ts';
import type { Plan } from './plan.ts';

const { DATABASE_URL: connectionString, URL: url = '' } = process.env;
const waitUntil = Reflect.get(globalThis, 'neonWaitUntil') as (task: Promise<unknown>) => void;
const [pool, database] = [createPool(), createPool()];
let current: { folder: string; app: App } | undefined;

// oxlint-disable-next-line import/no-default-export -- the host of functions calls this export
export default function handle(request: Request): Promise<Response> {
  const folder = request.headers.get('x-folder') ?? '';
  if (current?.folder !== folder) {
    const plan = JSON.parse(readFileSync(join(folder, 'plan.json'), 'utf8')) as Plan;
    // The cron reaches all apps of a process. An earlier one with another name would run the jobs of this one.
    Reflect.deleteProperty(globalThis, Symbol.for('leasehold.v1.apps'));
    const app = createApp({
      plan,
      pool: plan.sharesPool === true ? database : pool,
      database,
      note: (fact) => {
        if (current?.folder === folder)
          process.stdout.write(`${JSON.stringify({ ...fact, at: Date.now() })}\n`);
      },
      visits: new Map(),
      host: { url, folder, waitUntil },
    });
    current = { folder, app };
  }
  return current.app.jobs.fetch(request);
}

function createPool(): pg.Pool {
  return new pg.Pool({ connectionString, max: 3, idleTimeoutMillis: 0 }).on(
    'error',
    () => undefined,
  );
}
