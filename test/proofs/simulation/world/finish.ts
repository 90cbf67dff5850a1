import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import { sendDecision } from '../../../support/sql/decisions.ts';
import { tryClaim, tryClaimAsPerson } from '../../../support/sql/lease-core.ts';
import { sendSignal } from '../../../support/sql/step-calls.ts';
import type { Actor, Steps } from './actor.ts';
import { handle } from './consumer.ts';
import type { Subscription } from './consumer.ts';
import type { Control } from './control.ts';
import { toHeldLease } from './held-lease.ts';
import { runSteps } from './run-steps.ts';
import { CALM, QUEUE_NAMES } from './world.ts';

/** One claim settles only a few expired leases. So a queue counts as empty after this many claims without a job. */
const EMPTY_CLAIMS = 4;
/** Longer than any lease, delay or backoff. */
const LONG_MS = 12_000;
const MOST_ROUNDS = 60;

/**
 * Finishes the work that a run has left, with one worker and no disturbances.
 * First the clock stands still: the worker does all jobs that are due, and `check` confirms that none is left. Then
 * the clock moves on until no job is left. A person decides on the dead jobs.
 */
export async function finish(
  actor: Actor,
  control: Control,
  subscriptions: readonly Subscription[],
  check: (drained: false | { readonly clock: string }) => Promise<void>,
): Promise<void> {
  const { world, session } = actor;
  const { hasSteps } = world.weather;
  world.weather = CALM;
  world.note('all processes', 'are killed; one worker does the due jobs');
  for (const queue of QUEUE_NAMES) {
    await session.begin();
    await callValue(session.sql, 'set_queue_paused', { queue, paused: false, actor: actor.name });
    await session.commit();
  }
  // Each reading moves the clock. So a backoff of microseconds can end after the last claim in its queue.
  const emptyAt: string[] = [];
  for (const queue of QUEUE_NAMES) {
    await workOff(actor, queue);
    const [row] = await control.query<{ at: string }>('select virtual.peek()::text as at');
    emptyAt.push(`when '${queue}' then timestamptz '${row?.at}'`);
  }
  await check({ clock: `case s.queue ${emptyAt.join(' ')} else virtual.peek() end` });

  for (let round = 1; await isLeft(control); round += 1) {
    if (round > MOST_ROUNDS) throw new Error('some jobs cannot be finished');
    world.letPass(LONG_MS);
    await wakeAll(actor);
    for (const queue of QUEUE_NAMES) await workOff(actor, queue);
    await resolveDead(actor, round);
    await decideAll(actor, round);
    // A wrong record of a retried child is visible only until that child ends.
    if (hasSteps && round === 1) await check(false);
  }
  await publishAll(actor);
  for (const subscription of subscriptions) await consumeAll(actor, subscription);
}

async function workOff(actor: Actor, queue: string): Promise<void> {
  const { session, world } = actor;
  const owner = actor.name;
  // A commit leaves a key to the dispatcher if another transaction has locked the next job.
  await session.begin();
  await callRow(session.sql, 'free_keys', { queue, limit: 1000, actor: 'tick' });
  await session.commit();
  for (let empty = 0; empty < EMPTY_CLAIMS;) {
    await session.begin();
    const taken = await tryClaim(session.sql, { queue, owner, claim_id: actor.uuid() });
    await session.commit();
    if (taken === undefined) {
      empty += 1;
      continue;
    }
    empty = 0;
    const lease = toHeldLease(actor, owner, taken);
    world.note(owner, `works off ${lease.job_id} (${lease.fencing_token})`);
    if (!(await runAlone(runSteps(actor, lease)))) continue;
    await session.begin();
    const error = { code: 'simulated', message: 'M.', fencing_token: lease.fencing_token };
    const isDyingChild = taken.origin?.parent_id !== undefined && actor.random.chance(0.4);
    // Two kinds of death are too rare by chance: that of an onDead job, and a second one.
    const mustDie =
      isDyingChild ||
      (world.hasOnDead &&
        /^\w+(?:\.onDead)?$/.test(taken.type) &&
        taken.manual_retries < 2 &&
        actor.random.chance(0.5));
    if (taken.type === 'in_transaction' || mustDie) {
      // This worker writes no effects, so it cannot complete a job of the type in_transaction.
      const isRetried = !mustDie && lease.fencing_token === '1';
      await callRow(session.sql, 'fail', {
        ...lease,
        error,
        class: isRetried ? 'transient' : 'permanent',
      });
    } else {
      const report = { ...lease, result: { fencing_token: lease.fencing_token } };
      if (lease.fencing_token === '1')
        await callSql(session.sql, 'complete_batch', { owner, reports: [report] });
      else await callRow(session.sql, 'complete', report);
    }
    await session.commit();
  }
}

async function runAlone<Result>(steps: Steps<Result>): Promise<Result> {
  for (;;) {
    const next = await steps.next();
    if (next.done === true) return next.value;
  }
}

/** Wakes parents, and sends a signal to each job that waits and has none yet. */
async function wakeAll(actor: Actor): Promise<void> {
  const { session } = actor;
  await session.begin();
  await session.sql.query('select leasehold.wake_parents()', []);
  const rows = await session.sql.query<{ job_id: string }>(
    `select job_id from leasehold.steps where kind = 'signal' and state = 'open' and options -> 'signals' ? 'go'
     except select job_id from leasehold.signals where not taken order by 1`,
    [],
  );
  for (const row of rows) await sendSignal(session.sql, row.job_id, 'go', actor.uuid());
  await session.commit();
}

async function checkQuestion({ session, world }: Actor, jobId: string): Promise<void> {
  const waiting = await session.sql.query(
    `select 1 from leasehold.children c
     join leasehold.job_state s on s.job_id = c.parent_id
     join leasehold.steps t on t.job_id = c.parent_id and t.id = c.step_id
     where c.child_id = $1 and t.state = 'open'`,
    [jobId],
  );
  if (waiting.length === 0) world.breaks('questions', `${jobId}: no job waits for the answer`);
}

/** Retries dead jobs in the first rounds, and cancels them later. */
async function resolveDead({ session, name }: Actor, round: number): Promise<void> {
  await session.begin();
  const rows = await session.sql.query<{ job_id: string }>(
    'select job_id from leasehold.dead_jobs',
    [],
  );
  const ids = JSON.stringify(rows.map(({ job_id: id }) => id));
  const verb = round < 3 ? 'retry' : 'cancel_dead';
  if (rows.length > 0) {
    await session.sql.query(`select * from leasehold.${verb}($1, 'the end', $2)`, [ids, name]);
  }
  await session.commit();
}

/**
 * Decides on all jobs that need a person: sends them back in the first rounds, and completes them later. Where
 * sending back is refused, the lease runs out.
 */
async function decideAll(actor: Actor, round: number): Promise<void> {
  const { session, name: owner } = actor;
  for (;;) {
    await session.begin();
    const job = await tryClaimAsPerson(session.sql, {
      owner,
      claim_id: actor.uuid(),
      lease_seconds: 1,
    });
    if (job !== undefined) {
      const { job_id: jobId, fencing_token: fencingToken } = job;
      actor.world.note(owner, `decides on ${jobId} (${fencingToken})`);
      // Another person wants the same job, and must not get it.
      await tryClaimAsPerson(session.sql, {
        owner: 'omar',
        claim_id: actor.uuid(),
        job_id: jobId,
        lease_seconds: 5,
      });
      const byHand = { action: 'complete', result: { fencing_token: fencingToken } } as const;
      const back = { action: 'send_back', note: `token ${fencingToken} decides` } as const;
      const isQuestion = job.type === 'leasehold.question';
      if (isQuestion) await checkQuestion(actor, jobId);
      const decision = round < 3 && !isQuestion ? back : byHand;
      await sendDecision(
        session.sql,
        { job_id: jobId, owner, fencing_token: fencingToken },
        decision,
      );
    }
    await session.commit();
    if (job === undefined) return;
  }
}

async function isLeft(control: Control): Promise<boolean> {
  const rows = await control.query<{ left: boolean }>(
    `select exists (select from leasehold.job_state) as left`,
  );
  return rows[0]?.left === true;
}

async function publishAll(actor: Actor): Promise<void> {
  const { session, world, name: owner } = actor;
  for (let empty = 0; empty < 3;) {
    await session.begin();
    const input = { owner, claim_id: actor.uuid(), lease_seconds: 60, limit: 100 };
    const batch = await claimEvents(session.sql, input);
    const results = (batch?.events ?? []).map(({ id }) => ({ id, outcome: 'published' as const }));
    for (const { id, aggregateId, version } of batch?.events ?? []) {
      world.broker.push({ id, aggregate: aggregateId, version });
    }
    if (batch !== undefined) {
      const settings = { more: false, lease_seconds: 60, max_attempts: 50 };
      await callRow(session.sql, 'acknowledge_events', { ...batch.lease, results, ...settings });
    }
    await session.commit();
    empty = batch === undefined ? empty + 1 : 0;
    // Events wait for their retry time, and shards for the end of leases whose relay was killed.
    if (batch === undefined) world.letPass(400_000);
  }
}

async function consumeAll(actor: Actor, subscription: Subscription): Promise<void> {
  for (const message of subscription.waiting(actor.world.broker)) {
    for await (const _ of handle(actor, subscription, message));
    subscription.acknowledged.add(message);
  }
}
