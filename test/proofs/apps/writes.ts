/**
 * Handlers whose writes are hard to keep whole: imports that lose their connection, code that outlives its timeout, and fan-outs
 * that fail halfway. `write-rules.ts` judges them.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { defineEvent, defineJob, unchecked } from 'leasehold';
import type { JobContext } from 'leasehold';
import type { NodeJobs } from 'leasehold/node';
import pg from 'pg';

import type { Scope } from './app.ts';
import { LATE, LETTER, PLANNED, RECIPIENTS, STEP_TIMEOUT_MS } from './plan.ts';
import type { Import, Overrun, Way } from './plan.ts';

/** What one run of a handler writes with. */
export interface Writer extends Pick<Scope, 'plan' | 'pool' | 'note'> {
  readonly id: string;
  readonly ctx: JobContext;
  readonly jobs: NodeJobs;
  readonly letter: ReturnType<typeof defineLetter>;
}

/** Longer than the time that we give a handler to stop. A cancel can end its attempt in the database before that time is over. */
const PAST_GRACE_MS = 600;
const CHECK_MS = 100;
/** A transaction that we gave up must end within ten seconds. */
const LOCK_CHECKS = 10_000 / CHECK_MS;

const letterWanted = defineEvent({ type: 'letter.wanted', schema: unchecked<{ to: string }>() });

/** Its payload doesn't say who added it, so that the letters of different jobs look the same. */
export function defineLetter(queue: string, note: Scope['note']) {
  return defineJob({
    type: LETTER,
    queue,
    on: [letterWanted],
    schema: unchecked<{ to: string }>(),
    run: ({ id }, ctx) => note({ kind: 'requested', id, key: ctx.idempotencyKey }),
  });
}

/** Inserts the rows of a source. With `cut`, the connection breaks before the second batch. */
export async function importRows(
  { plan, note }: Writer,
  tx: pg.ClientBase,
  name: string,
  source: Iterable<number[]>,
  cut: Import['cut'] | undefined,
): Promise<void> {
  for (const rows of source) {
    if (cut !== undefined && rows[0] !== 0) {
      note({ kind: 'cut' });
      if (cut === 'server') await tx.query('select pg_terminate_backend(pg_backend_pid())');
      else (tx as pg.Client).connection.stream.destroy();
    }
    await tx.query(`insert into effects${plan.schema ?? ''} select unnest($1::text[])`, [
      rows.map((row) => `${name} row ${row}`),
    ]);
  }
}

/**
 * Ignores its signal until we have given up its attempt or step, and then tries to write.
 *
 * @param tx the transaction that it keeps open meanwhile
 */
export async function outlive(
  writer: Writer,
  overrun: Overrun,
  tx?: pg.ClientBase,
): Promise<never> {
  const { id, plan, pool, note } = writer;
  const held = await tx?.query<Held>('select pg_backend_pid() pid, pg_current_xact_id() xid');
  note({ kind: 'outliving', id });
  if (overrun.isInStatement) tx?.query('select pg_sleep(60)').catch(() => undefined);
  // Transactions such as this one may have taken all connections of the pool.
  const client = new pg.Client(pool.options).on('error', () => undefined);
  await client.connect();
  try {
    await waitUntilGivenUp(writer, client, overrun);
    if (held?.rows[0] && (await keepsLocks(client, held.rows[0]))) note({ kind: 'locked', id });
  } finally {
    await client.end();
  }
  await Promise.allSettled([
    tx?.query(`insert into effects${plan.schema ?? ''} values ($1)`, [LATE]),
    send(writer, overrun.way, [LATE]),
  ]);
  note({ kind: 'outlived', id });
  throw new Error(PLANNED);
}

interface Held {
  readonly pid: number;
  readonly xid: string;
}

async function waitUntilGivenUp(
  { id, ctx, plan }: Writer,
  client: pg.Client,
  { limit }: Overrun,
): Promise<void> {
  const schema = plan.schema ?? 'leasehold';
  const isRunning = `select from ${schema}.job_state
    where job_id = $1 and fencing_token = $2 and lane = ${schema}.lane('leased')`;
  await sleep(limit === 'step' ? STEP_TIMEOUT_MS : ctx.timeLeftMs());
  while (limit === 'job' && (await client.query(isRunning, [id, ctx.fencingToken])).rowCount === 1)
    await sleep(CHECK_MS);
  await sleep(PAST_GRACE_MS);
}

/** If the transaction stays open, this ends it, so that the app can go on. */
async function keepsLocks(client: pg.Client, { pid, xid }: Held): Promise<boolean> {
  for (let checks = 0; checks < LOCK_CHECKS; checks += 1) {
    const open = await client.query(`select where pg_xact_status($1) = 'in progress'`, [xid]);
    if (open.rowCount === 0) return false;
    await sleep(CHECK_MS);
  }
  await client.query('select pg_terminate_backend($1)', [pid]);
  return true;
}

/** Adds a letter for each of `RECIPIENTS`. With `fails`, it throws after the first half. */
export async function fanOut(writer: Writer, way: Way, fails: boolean): Promise<void> {
  const half = RECIPIENTS.length / 2;
  await send(writer, way, RECIPIENTS.slice(0, half));
  if (fails) throw new Error(PLANNED);
  await send(writer, way, RECIPIENTS.slice(half), half);
  writer.note({ kind: 'fanned', id: writer.id });
}

async function send(writer: Writer, way: Way, names: readonly string[], first = 0): Promise<void> {
  const { id, ctx, jobs, letter, plan, pool } = writer;
  if (way === 'list') {
    const letters = names.map((to) => letter.job({ to }));
    return void (await ctx.enqueue(letters, { tx: null }));
  }
  for (const [index, to] of names.entries()) {
    if (way === 'ctx.enqueue') await ctx.enqueue(letter, { to }, { tx: null });
    else if (way === 'jobs.enqueue') await jobs.enqueue(letter, { to }, { tx: null });
    else if (way === 'ctx.publish') await ctx.publish(letterWanted, { to }, { tx: null });
    else if (way === 'jobs.publish') await jobs.publish(letterWanted, { to }, { tx: null });
    else
      await jobs.transaction(pool, async (tx) => {
        // The handler resumes from its own table, so its retry begins with another letter than its first run did.
        const [effects, mark] = [`effects${plan.schema ?? ''}`, `${id} ${to} ${first + index}`];
        await tx.query('select pg_advisory_xact_lock(hashtext($1))', [mark]);
        const { rowCount } = await tx.query(
          `insert into ${effects} select $1 where not exists (select from ${effects} where name = $1)`,
          [mark],
        );
        if (rowCount === 1) await jobs.enqueue(letter, { to }, { tx });
      });
  }
}
