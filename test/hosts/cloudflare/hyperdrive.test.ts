/** A Worker that uses an ordinary Postgres through a Hyperdrive binding. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Miniflare } from 'miniflare';
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { hyperdrive } from '../../../functions/platforms/cloudflare/hyperdrive.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { enqueue } from '../../../shared/jobs/enqueue.ts';
import type { SqlValue } from '../../../shared/lib/ports.ts';
import { tryClaim } from '../../support/sql/lease-core.ts';
import { wrangler } from '../../support/build-worker.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { OwnDatabase } from '../../support/database.ts';

const NAME = 'over-hyperdrive';

let db: OwnDatabase;
let worker: Miniflare;
beforeAll(async () => {
  db = await createTestDatabase({ clock: 'running' });
  worker = new Miniflare({
    host: '127.0.0.1',
    cf: false,
    telemetry: { enabled: false },
    workers: [
      {
        config: {
          name: NAME,
          compatibilityDate: '2026-11-17',
          compatibilityFlags: ['nodejs_compat'],
          manifest: {
            mainModule: 'worker.js',
            modulesRoot: '/',
            modules: { 'worker.js': { type: 'esm', contents: await build() } },
          },
          env: { HYPERDRIVE: { type: 'hyperdrive', id: '0', dev: { connectionString: db.pgUrl } } },
        },
      },
    ],
  });
  await worker.ready;
});
afterAll(async () => {
  await worker.dispose();
  await db.drop();
});

async function build(): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-hyperdrive-'));
  try {
    const config = `test/hosts/cloudflare/workers/${NAME}.toml`;
    await wrangler(['deploy', '--dry-run', '--config', config, '--outdir', folder]);
    return readFileSync(join(folder, `${NAME}.js`), 'utf8');
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function query(text: string, values: readonly SqlValue[] = []): Promise<unknown> {
  const body = JSON.stringify({ text, values });
  const response = await worker.dispatchFetch('http://worker/', { method: 'POST', body });
  return await response.json();
}

test('each request gets its rows over a connection of its own, and leaves none open', async () => {
  const text = "select $1::bigint as n, pg_backend_pid() as pid, '[1]'::jsonb as doc";
  const answers = await Promise.all([1, 2, 3].map((n) => query(text, [n])));
  expect(answers).toMatchObject([1, 2, 3].map((n) => [{ n: String(n), doc: [1] }]));
  expect(new Set(answers.map((rows) => (rows as { pid: number }[])[0]?.pid)).size).toBe(3);
  const others = `select from pg_stat_activity
    where datname = current_database() and pid <> pg_backend_pid() and backend_type = 'client backend'`;
  await expect.poll(async () => (await db.pool.query(others)).rowCount).toBe(0);
});

test('Hyperdrive sees a volatile function in each statement, so it never answers from its cache', async () => {
  const rows = await query('select query from pg_stat_activity where pid = pg_backend_pid()');
  expect(rows).toEqual([
    { query: expect.stringMatching(/^with \w+ as \(select random\(\)\) select/) as string },
  ]);
});

test.for(['with', '\n  with recursive'])(
  'a statement that begins with %j is valid, and bypasses the cache too',
  async (start) => {
    const rows = await query(
      `${start} own as (select current_query() as text) select text from own`,
    );
    expect(rows).toEqual([{ text: expect.stringContaining('(select random())') as string }]);
  },
);

test('a job is added, taken and completed', async () => {
  const sql = hyperdrive({ connectionString: db.pgUrl });
  const job = { id: uuidv7(), queue: 'emails', type: 'email.send', payload: { to: 'ada' } };
  await enqueue(sql, { job, actor: 'shop' });
  const taken = await tryClaim(sql, { queue: 'emails', owner: 'worker', claim_id: uuidv7() });
  if (taken === undefined) throw new Error('nothing was due');
  const { job_id: jobId, fencing_token: fencingToken } = taken;
  await callRow(sql, 'complete', {
    job_id: jobId,
    owner: 'worker',
    fencing_token: fencingToken,
    result: 'sent',
  });
  expect(await callValue(sql, 'get_job', { job_id: jobId })).toMatchObject({
    state: 'succeeded',
    result: 'sent',
  });
});
