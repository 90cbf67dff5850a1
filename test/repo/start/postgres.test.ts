import { spawn } from 'node:child_process';
import { chmodSync, existsSync, mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { untilReady } from '../../../infra/dev/processes.ts';
import { isAlive } from '../../support/processes.ts';

describe('the built-in Postgres', { timeout: 60_000 }, () => {
  let folder: string;
  let clusters: Set<string>;

  beforeEach(() => {
    clusters = new Set();
    folder = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold pg '));
  });

  afterEach(() => {
    for (const cluster of clusters) rmSync(cluster, { recursive: true, force: true });
    rmSync(folder, { recursive: true, force: true });
  });

  test('keeps its data and its password after a restart', async () => {
    chmodSync(folder, 0o755);
    const first = await start();
    await query(first, 'create table kept as select 7 as seven');
    await first.stop();
    const second = await start();
    expect(second.password).toBe(first.password);
    expect(second.cluster).toBe(join(folder, 'data', 'cluster'));
    expect(await query(second, 'select seven from kept')).toEqual([{ seven: 7 }]);
    await second.stop();
  });

  test('runs in a folder that only its owner can open', async () => {
    chmodSync(folder, 0o700);
    const postgres = await start();
    expect(await query(postgres, 'select 1 as one')).toEqual([{ one: 1 }]);
    await postgres.stop();
    expect(existsSync(join(postgres.cluster, 'PG_VERSION'))).toBe(true);
  });

  test('takes over from a server whose parent process was killed', async () => {
    chmodSync(folder, 0o755);
    const left = await start();
    await query(left, 'create table kept as select 7 as seven');
    const next = await start(); // this also stops `left`, as if its parent were gone
    await left.ended;
    expect(isAlive(left.pid)).toBe(false);
    expect(await query(next, 'select seven from kept')).toEqual([{ seven: 7 }]);
    await next.stop();
  });

  test('starts with an empty database when its folder was deleted, and keeps the data of the old one', async () => {
    chmodSync(folder, 0o755);
    const first = await start();
    await first.stop();
    rmSync(join(folder, 'data', 'password'));
    const second = await start();
    expect(second.password).not.toBe(first.password);
    await second.stop();
    expect(existsSync(join(`${second.cluster}.abandoned`, 'PG_VERSION'))).toBe(true);
  });

  async function start(): Promise<Postgres> {
    const postgres = await startPostgres({ dataDir: join(folder, 'data') });
    clusters.add(postgres.cluster);
    return postgres;
  }

  test('reports why it does not start', async () => {
    chmodSync(folder, 0o755);
    const postgres = await start();
    await postgres.stop();
    const wrong = startPostgres({
      dataDir: join(folder, 'data'),
      settings: { no_such_setting: 'on' },
    });
    await expect(wrong).rejects.toThrow('no_such_setting');
  });
});

test('a failed start reports output that arrives after the exit', async () => {
  const late = 'while kill -0 $$ 2>/dev/null; do :; done; echo no room >&2';
  const child = spawn('sh', ['-c', `(${late}) & exit 1`]);
  await expect(untilReady('server', child, 'ready')).rejects.toThrow('no room');
});

async function query(postgres: Postgres, text: string): Promise<unknown[]> {
  const { host, port, user, password } = postgres;
  const client = new pg.Client({ host, port, user, password, database: 'postgres' });
  client.on('error', () => undefined);
  await client.connect();
  try {
    const { rows } = await client.query<Record<string, unknown>>(text);
    return rows;
  } finally {
    await client.end();
  }
}
