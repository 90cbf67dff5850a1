/**
 * Handlers whose writes are hard to keep whole: imports that lose their connection, code that outlives its attempt, fan-outs that
 * fail halfway, and a poller that fails after adding its successor. `write-rules.ts` judges them.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { defineEvent, defineJob, unchecked } from 'leasehold';
import type { JobContext } from 'leasehold';
import type { NodeJobs } from 'leasehold/node';
import pg from 'pg';

import type { Scope } from './app.ts';
import {
  DIGEST,
  DIGEST_ROWS,
  LATE,
  LETTER,
  PLANNED,
  POLL,
  POLLS,
  RECIPIENTS,
  STEP_TIMEOUT_MS,
} from './plan.ts';
import type { Cure, Import, Overrun, Way } from './plan.ts';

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

/** Its payload doesn't say who added it, or what about. So two letters can look the same, although each is work of its own. */
export function defineLetter(queue: string, note: Scope['note']) {
  return defineJob({
    type: LETTER,
    queue,
    on: [letterWanted],
    schema: unchecked<{ to: string }>(),
    run: ({ id }, ctx) => note({ kind: 'requested', id, key: ctx.idempotencyKey }),
  });
}

/** Each poll adds the next one, and then fails in its first attempt. */
export function definePoller(queue: string, { plan, pool }: Scope) {
  const poller = defineJob({ type: POLL, queue, schema: unchecked<{ poll: number }>() });
  return poller.implement(async ({ payload, attempt }, ctx) => {
    const next = payload.poll < POLLS ? [poller.job({ poll: payload.poll + 1 })] : [];
    const failOnce = (): void => {
      if (attempt === 1) throw new Error(PLANNED);
    };
    if (plan.poller === 'named') await ctx.enqueue('next', next).then(failOnce);
    else await ctx.finish(pool, (tx) => ctx.enqueue(next, { tx }).then(failOnce));
  });
}

/** Sends the rows that are still unsent, and gets one more row during its sleep. */
export function defineDigest(queue: string, { plan, pool }: Scope) {
  const table = `effects${plan.schema ?? ''}`;
  const listUnsent = async (ctx: JobContext): Promise<number[]> => {
    const sent = JSON.stringify((await pool.query(`table ${table}`)).rows);
    const rows = ctx.fencingToken === '1' ? DIGEST_ROWS.slice(0, -1) : DIGEST_ROWS;
    return rows.filter((row) => !sent.includes(`${DIGEST} ${row}`));
  };
  const run = async (_job: unknown, ctx: JobContext): Promise<void> => {
    for (const row of await listUnsent(ctx))
      await ctx.transaction(`row ${row}`, pool, async (tx) => {
        await tx.query(`insert into ${table} values ($1)`, [`${DIGEST} ${row}`]);
      });
    await ctx.sleep('rest', '250 ms');
  };
  const wrapped: typeof run = (...args) => run(...args);
  return defineJob({ type: DIGEST, queue, run: plan.digest === 'plain' ? run : wrapped });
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
  await tx
    ?.query(`insert into effects${plan.schema ?? ''} values ($1)`, [LATE])
    .catch(() => undefined);
  await sendLate(writer, overrun.way);
  throw new Error(PLANNED);
}

/** Starts code that nobody awaits, and that adds a letter after the attempt has ended. */
export function linger(writer: Writer, way: Way): void {
  writer.note({ kind: 'outliving', id: writer.id });
  void new Promise<void>((resolve) => writer.ctx.defer(resolve))
    .then(() => sleep(CHECK_MS))
    .then(() => sendLate(writer, way));
}

async function sendLate(writer: Writer, way: Way): Promise<void> {
  const { id, note } = writer;
  const error = await send(writer, { way }, [`${LATE} ${id}`]).then(() => undefined, String);
  note({ kind: 'outlived', id, way, error });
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

interface Sending {
  readonly way: Way | Cure;
  /** The idempotency key of the calling handler or step, for `uniqueKey`. */
  readonly key?: string;
  /** The transaction of `finish`. */
  readonly tx?: pg.ClientBase;
}

/** Adds a letter for each of `RECIPIENTS`. With `fails`, it throws after the first half. */
export async function fanOut(writer: Writer, how: Sending, fails: boolean): Promise<void> {
  const names = how.way === 'named' ? await writer.ctx.step('read', () => RECIPIENTS) : RECIPIENTS;
  const half = names.length / 2;
  await send(writer, how, names.slice(0, half));
  if (fails) throw new Error(PLANNED);
  await send(writer, how, names.slice(half), half);
  writer.note({ kind: 'fanned', id: writer.id });
}

/** @param first the number of the first letter. It names that piece of work */
async function send(
  { id, ctx, jobs, letter, plan, pool }: Writer,
  how: Sending,
  names: readonly string[],
  first = 0,
): Promise<void> {
  const { way } = how;
  const letters = names.map((to) => letter.job({ to }));
  if (way === 'named') {
    await ctx.enqueue(`letters ${first}`, letters);
    return;
  }
  if (way === 'list' || way === 'finish') {
    await ctx.enqueue(letters, { tx: how.tx ?? null });
    return;
  }
  for (const [index, to] of names.entries()) {
    if (way === 'uniqueKey')
      await ctx.enqueue(letter, { to }, { uniqueKey: `${how.key} ${first + index}`, tx: null });
    else if (way === 'ctx.enqueue') await ctx.enqueue(letter, { to }, { tx: null });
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
