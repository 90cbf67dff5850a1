/** A connection can break after the pool has lent it, and before its borrower has got it. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import net from 'node:net';
import { promisify } from 'node:util';
import { afterAll, expect, onTestFinished, test } from 'vitest';

import { READY_FOR_QUERY } from '../../hosts/support/database-proxy.ts';
import { createTestDatabase } from '../../support/database.ts';

const db = await createTestDatabase({ clock: 'real' });
afterAll(() => db.drop());

/** Terminates the first session, and delivers its greeting and its last words in one packet. */
async function terminateFirstSession(): Promise<string> {
  const url = new URL(db.pgUrl);
  const upstream = { host: url.hostname, port: Number(url.port) };
  let count = 0;
  const server = net.createServer((app) => {
    const postgres = net.connect(upstream).on('error', () => undefined);
    app.on('error', () => undefined).pipe(postgres);
    if ((count += 1) > 1) return void postgres.pipe(app);
    postgres.on('data', (greeting) => {
      if (!greeting.includes(READY_FOR_QUERY)) return void app.write(greeting);
      const held = [greeting];
      postgres.removeAllListeners('data').on('data', (bytes) => held.push(bytes));
      postgres.on('close', () => app.end(Buffer.concat(held)));
      void db.pool.query(
        'select pg_terminate_backend(pid) from pg_stat_activity where client_port = $1',
        [postgres.localPort],
      );
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  url.port = String(server.address().port);
  return url.href;
}

test.each([
  ['a statement is sent again', 'jobs.enqueue(send)', 'created'],
  ['a transaction rejects', `jobs.transaction(pool, () => assert.fail('It began.'))`, 'queryable'],
])('the process lives on, and %s', async (_, call, expected) => {
  const script = `import assert from 'node:assert';
    import pg from 'pg';
    import { defineJob } from './functions/package/index.ts';
    import { leasehold } from './functions/package/node.ts';
    const send = defineJob({ type: 'email.send' });
    const jobs = leasehold({ jobs: [send] });
    const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
    console.log(await ${call}.then(({ outcome }) => outcome, String));`;
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '-e', script],
    { env: { DATABASE_URL: await terminateFirstSession() } },
  );
  expect(stdout).toContain(expected);
});
