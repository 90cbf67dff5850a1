import { once } from 'node:events';
import pg from 'pg';
import { expect, test } from 'vitest';

import { testServer } from '../support/server.ts';

test('an ended pool does not fail the run if the server ends a connection that is still closing', async () => {
  const pool = new pg.Pool({ connectionString: `${(await testServer()).url}/postgres` });
  const client = await pool.connect();
  client.release();
  await pool.end();
  expect(() => client.emit('error', new Error('terminating connection'))).not.toThrow();
  await once(client, 'end');
});
