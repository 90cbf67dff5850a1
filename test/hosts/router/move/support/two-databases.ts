import pg from 'pg';
import { onTestFinished } from 'vitest';

import { guardSql } from '../../../../../infra/router/guard.ts';
import { moveQueues } from '../../../../../infra/router/move/move-queues.ts';
import type { MoveResult } from '../../../../../infra/router/move/move-queues.ts';
import type { Phase } from '../../../../../infra/router/move/session.ts';
import { createTestDatabase } from '../../../../support/database.ts';
import type { TestDatabase } from '../../../../support/database.ts';

/** What a test does when the move first reaches a phase. */
export type Hooks = Partial<Record<Phase, () => Promise<unknown>>>;

export interface TwoDatabases {
  readonly home: TestDatabase;
  readonly second: TestDatabase;
  readonly router: TestDatabase;
  readonly move: (to: string, hooks?: Hooks, queues?: string[]) => Promise<MoveResult>;
}

/** Two guarded databases for one test. The shard router has only its tables, so this needs no PL/Proxy. */
export async function createTwoDatabases(): Promise<TwoDatabases> {
  const all = await Promise.all([
    createTestDatabase({ clock: 'running' }),
    createTestDatabase({ clock: 'running' }),
    createTestDatabase({ clock: 'running' }),
  ]);
  onTestFinished(async () => void (await Promise.all(all.map((database) => database.drop()))));
  const [home, second, router] = all;
  await home.pool.query(guardSql('home'));
  await second.pool.query(guardSql('second'));
  await router.pool.query(`
    create schema leasehold_router;
    create table leasehold_router.databases as select unnest(array['home', 'second']) as name;
    create table leasehold_router.placements (queue text primary key, database text);
    create table leasehold_router.unfinished_move (queues text[], source text, target text)`);
  const addresses = { router: router.pgUrl, databases: { home: home.pgUrl, second: second.pgUrl } };
  return {
    home,
    second,
    router,
    move: (to, hooks = {}, queues = ['emails']) =>
      moveQueues(addresses, { queues, to, onProgress: runOnce(hooks) }),
  };
}

export function runOnce(hooks: Hooks): (phase: Phase) => Promise<void> {
  const seen = new Set<Phase>();
  return async (phase) => {
    if (seen.has(phase)) return;
    seen.add(phase);
    await hooks[phase]?.();
  };
}

/** The value of one SQL expression. */
export async function valueOf<Value>(
  { pool }: { pool: pg.Pool },
  expression: string,
  ...values: unknown[]
): Promise<Value> {
  const { rows } = await pool.query<{ value: Value }>(
    `select (${expression}) as value /* autocommit */`,
    values,
  );
  return rows[0]?.value as Value;
}

/** Runs statements on a connection of their own, which stays open until the test ends. */
export async function openSession(
  { pgUrl }: { pgUrl: string },
  statements: string,
): Promise<pg.Client> {
  const client = new pg.Client(pgUrl);
  client.on('error', () => undefined);
  onTestFinished(() => client.end());
  await client.connect();
  await client.query(statements);
  return client;
}

export const ENQUEUE = `select leasehold.enqueue(leasehold.new_job_id(), 'emails', 'email.send', '{}')`;
