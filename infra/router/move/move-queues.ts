import { usageError } from '../../cli/errors.ts';
import type { Addresses } from '../addresses.ts';
import { WRITER_LOCKS } from '../guard.ts';
import { checkAddress, checkMove, checkSchemas } from './checks.ts';
import {
  copyChangedJobs,
  copyHistory,
  copyOldSlots,
  copyQueues,
  deleteQueues,
  rollUpStats,
} from './copy.ts';
import { refusal, Session, setState } from './session.ts';
import type { Move, OnProgress } from './session.ts';

const OLD_CALLS_WAIT_MS = 60_000;

interface MoveOptions {
  readonly queues: readonly string[];
  readonly to: string;
  readonly onProgress?: OnProgress;
}

export interface MoveResult {
  /** The queues that lived in another database. */
  readonly moved: readonly string[];
  /** The queues that do not exist yet. Their first job creates them in the target. */
  readonly placed: readonly string[];
  /** How long writes had to wait, in milliseconds. */
  readonly frozenMs: number;
}

/**
 * Moves queues from one shard to another, while producers and workers run. If an earlier move was
 * interrupted, it first finishes or undoes that one. docs/internals/sharding.md explains the phases.
 *
 * @example
 * const { frozenMs } = await moveQueues(addresses, { queues: ['emails'], to: 'second' });
 */
export async function moveQueues(
  addresses: Addresses,
  { queues, to, onProgress: report = () => undefined }: MoveOptions,
): Promise<MoveResult> {
  const router = new Session('router', addresses.router);
  const sessions = new Map<string, Session>();
  const open = async (name: string): Promise<Session> => {
    const known = sessions.get(name);
    if (known !== undefined) return known;
    const url = addresses.databases[name];
    if (url === undefined) throw usageError(`DATABASE_URL_${name.toUpperCase()} is not set.`);
    await checkAddress(router, name, url);
    const session = new Session(name, url);
    sessions.set(name, session);
    await session.open();
    return session;
  };
  const toMove = async (plan: Plan): Promise<Move> => ({
    queues: plan.queues,
    router,
    source: await open(plan.source),
    target: await open(plan.target),
    report,
  });
  try {
    await router.open();
    const unfinished = await readUnfinishedMove(router);
    if (unfinished !== undefined) await recover(await toMove(unfinished));
    const plan = await planMove(router, queues, to);
    return plan === undefined
      ? { moved: [], placed: [], frozenMs: 0 }
      : await run(await toMove(plan));
  } finally {
    await Promise.all([router, ...sessions.values()].map((session) => session.close()));
  }
}

type Plan = { queues: string[]; source: string; target: string };

async function readUnfinishedMove(router: Session): Promise<Plan | undefined> {
  if (await router.value<boolean>(`to_regclass('leasehold_router.placements') is null`)) {
    throw usageError('DATABASE_URL is not a shard router. Run "leasehold router" first.');
  }
  return (
    await router.rows<Plan>('select queues, source, target from leasehold_router.unfinished_move')
  )[0];
}

async function planMove(
  router: Session,
  queues: readonly string[],
  to: string,
): Promise<Plan | undefined> {
  const names = await router.value<string[]>(
    'array(select name from leasehold_router.databases order by 1)',
  );
  if (!names.includes(to)) {
    throw usageError(`The shard router has no database "${to}". It has: ${names.join(', ')}.`);
  }
  const plans = await router.rows<Plan>(
    `select array_agg(distinct q) as queues, coalesce(p.database, 'home') as source, $2::text as target
     from unnest($1::text[]) q left join leasehold_router.placements p on p.queue = q
     where coalesce(p.database, 'home') <> $2 group by 2`,
    [queues, to],
  );
  if (plans.length > 1) {
    const sources = plans.map((plan) => `${plan.queues.join(', ')} in "${plan.source}"`);
    throw refusal(`Use one command per database: ${sources.join('; ')}.`);
  }
  return plans[0];
}

async function run(move: Move): Promise<MoveResult> {
  const { router, source, target, queues } = move;
  await checkMove(move);
  const moved = await source.value<string[]>(
    'array(select name from leasehold.queues where name = any ($1) order by 1)',
    [queues],
  );
  await setState(target, queues, 'away');
  await router.rows('insert into leasehold_router.unfinished_move values ($1, $2, $3)', [
    queues,
    source.name,
    target.name,
  ]);
  const frozenAt = await prepareHandOver(move).catch(async (error: unknown) => {
    await undo(move).catch(() => undefined); // the next run tries again
    throw error;
  });
  // This commit moves the queues. If its response is lost, the source must stay frozen until the router or the next run has
  // asked the target.
  await target.rows('commit');
  await move.report('committed', 0);
  await switchRouter(move);
  const frozenMs = Math.round(performance.now() - frozenAt);
  await cleanSource(move);
  // Update the planner's statistics now, instead of waiting for autovacuum.
  if (moved.length > 0)
    await target.rows(
      'analyze (skip_locked) leasehold.jobs, leasehold.job_state, leasehold.job_events, leasehold.steps',
    );
  return { moved, placed: queues.filter((queue) => !moved.includes(queue)), frozenMs };
}

async function recover(move: Move): Promise<void> {
  const hasArrived = await move.target.value<boolean>(
    `exists (select from leasehold_guard.queues where name = any ($1) and state = 'here')`,
    [move.queues],
  );
  if (!hasArrived) return undo(move);
  await switchRouter(move);
  await cleanSource(move);
}

/** Only for a move whose target has not committed. The source comes first, because the target may be down. */
async function undo({ router, source, target, queues, report }: Move): Promise<void> {
  await source.rows('rollback');
  await setState(source, queues, 'here');
  await target.rows('rollback');
  await deleteQueues(target, queues, (jobs) => report('undoing', jobs));
  await source.rows('delete from leasehold_guard.changed_jobs');
  await router.rows('delete from leasehold_router.unfinished_move');
}

async function switchRouter({ router, target, queues }: Move): Promise<void> {
  await router.rows(
    `insert into leasehold_router.placements (queue, database) select unnest($1::text[]), $2
     on conflict (queue) do update set database = excluded.database`,
    [queues, target.name],
  );
}

async function cleanSource({ router, source, queues, report }: Move): Promise<void> {
  await report('switched', 0);
  // A call that has read the old placement must still find its job. Otherwise it would return lease_lost or not_found.
  const readers = `relation in ('leasehold_router.placements'::regclass, 'leasehold_router.databases'::regclass)`;
  if (!(await router.waitForHolders(readers, [], OLD_CALLS_WAIT_MS))) {
    throw new Error(
      'the queues have moved, but an open transaction at the shard router may still need their old rows',
    );
  }
  await setState(source, queues, 'away');
  // Charts also show events that are not counted yet, so these would count twice until their jobs are deleted.
  await rollUpStats(source);
  await deleteQueues(source, queues, (jobs) => report('deleting', jobs));
  await router.rows('delete from leasehold_router.unfinished_move');
}

const MAX_FREEZE_MS = 10_000;
const MAX_FREEZES = 5;
/** How long to wait for open transactions: while the queues are frozen, and while they work. */
const FROZEN_WAIT_MS = 1000;
const WORKING_WAIT_MS = 60_000;
/** The freeze begins after a round of copying that had at most this many jobs, or after the last round. */
const FEW_JOBS = 100;
const MAX_ROUNDS = 5;

/**
 * Copies the queues, and leaves them frozen in the source. The target is left in an open transaction, whose commit makes
 * the queues live there. Returns when the freeze began, as `performance.now()`.
 */
async function prepareHandOver(move: Move): Promise<number> {
  const { source, target, queues } = move;
  await startTracking(move);
  await copyHistory(move);
  await rollUpStats(source);
  await target.rows('begin');
  const slotsSince = await copyOldSlots(move);
  const frozenAt = await catchUpAndFreeze(move);
  source.deadline = target.deadline = frozenAt + MAX_FREEZE_MS;
  try {
    await move.report('frozen', 0);
    await checkSchemas(move);
    const jobs = await copyChangedJobs(move);
    await copyQueues(move, slotsSince);
    await setState(target, queues, 'here');
    await move.report('copied', jobs);
  } finally {
    source.deadline = target.deadline = Infinity;
  }
  return frozenAt;
}

/** Afterwards, each write to the queues is either committed, or listed by the guard. */
async function startTracking(move: Move): Promise<void> {
  await setState(move.source, move.queues, 'copying');
  if (!(await waitForWriters(move, WORKING_WAIT_MS))) throw openTransaction(move);
}

async function catchUpAndFreeze(move: Move): Promise<number> {
  let copied = 0;
  for (let freeze = 1; freeze <= MAX_FREEZES; freeze += 1) {
    for (let round = 1; round <= MAX_ROUNDS; round += 1) {
      const jobs = await copyChangedJobs(move, (page) => move.report('live', (copied += page)));
      if (jobs <= FEW_JOBS) break;
    }
    const frozenAt = performance.now();
    await setState(move.source, move.queues, 'frozen');
    if (await waitForWriters(move, FROZEN_WAIT_MS)) return frozenAt;
    // Let the queues work until the slow transaction has ended.
    await startTracking(move);
  }
  throw openTransaction(move);
}

function waitForWriters({ source, queues }: Move, timeoutMs: number): Promise<boolean> {
  return source.waitForHolders(
    `locktype = 'advisory' and classid = ${WRITER_LOCKS}
     and objid in (select leasehold_guard.lock_id(unnest($1::text[]))::oid)`,
    [queues],
    timeoutMs,
  );
}

function openTransaction({ source }: Move): Error {
  return refusal(
    `A transaction in "${source.name}" has written to a queue and stays open. End it, and try again.`,
  );
}
