import pg from 'pg';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { FAILURE_CLASSES } from '../../../../shared/jobs/errors.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import type { Actor, Steps } from './actor.ts';
import type { Claimed } from './held-lease.ts';
import { short } from './producer.ts';
import { runSteps } from './run-steps.ts';

/** Share of the holders that go on and report after they lost their lease. */
const STUBBORN = 0.5;
const MOST_BEATS = 4;

/**
 * Runs a job under its lease: steps, heartbeats and a report. Each report contains the fencing token of its sender,
 * so that the history shows a report accepted under the wrong lease. The job may take longer than the lease, with or
 * without the holder noticing.
 */
export async function* runJob(actor: Actor, lease: Claimed): Steps {
  const { random, world } = actor;
  if (lease.type === 'plain' && lease.fencing_token !== '1') yield* reportLate(actor, lease);
  if (!(yield* runSteps(actor, lease))) return;
  const stubborn = random.chance(STUBBORN);
  const beats = random.below(MOST_BEATS);
  let until = lease.until;
  let calledOff = false;
  for (let step = 1; step <= beats; step += 1) {
    yield* actor.pause(random.below(6));
    if (actor.localNow > until && !stubborn) {
      actor.note(`stops ${name(lease)}: its lease has run out`);
      return;
    }
    const progress = `token ${lease.fencing_token} step ${step}`;
    const beat = yield* ask(actor, lease, `beat ${name(lease)}`, async (sql) => {
      const answer = await callRow(sql, 'heartbeat', {
        ...lease,
        step,
        ...(step % 2 === 0 && { progress }),
      });
      return answer.outcome === 'held'
        ? {
            remainingMs: Number(answer.lease_remaining_ms),
            calledOff: answer.cancel_requested === true,
          }
        : undefined;
    });
    if (beat === undefined) {
      world.tally.leasesLost += 1;
      if (!stubborn) return;
    } else {
      until = actor.localNow + beat.remainingMs;
      calledOff = beat.calledOff;
    }
  }
  yield* actor.pause(random.chance(0.25) ? random.between(15, 60) : random.below(6));
  if (actor.localNow > until && !stubborn) return;
  yield* report(actor, lease, calledOff);
}

/** The report of the previous attempt arrives late, under the same owner name. Only its token shows that it is old. */
async function* reportLate(actor: Actor, lease: Claimed): Steps {
  const old = { ...lease, fencing_token: String(Number(lease.fencing_token) - 1) };
  const late = { ...old, result: resultOf(old) };
  const text = `token ${old.fencing_token} is late`;
  const calls = {
    complete: (sql: Sql) => callRow(sql, 'complete', late),
    batch: (sql: Sql) => callSql(sql, 'complete_batch', { ...old, reports: [late] }),
    heartbeat: (sql: Sql) => callRow(sql, 'heartbeat', { ...old, step: 1, progress: text }),
    release: (sql: Sql) => callRow(sql, 'release', { ...old, reason: text }),
  };
  const kind = actor.random.weighted({ complete: 2, batch: 2, heartbeat: 1, release: 1 });
  yield* ask(actor, old, `${kind} ${name(old)} late`, async (sql) => {
    await calls[kind](sql);
  });
}

/** Completes several jobs in one call, sometimes after their leases have ended. */
export async function* completeTogether(
  actor: Actor,
  owner: string,
  leases: readonly Claimed[],
): Steps {
  const { random, world } = actor;
  yield* actor.pause(random.chance(0.4) ? random.between(15, 90) : random.below(6));
  const reports = leases.map((lease) => ({ ...lease, result: resultOf(lease) }));
  const outcomes = yield* actor.ask(
    `complete ${leases.map(name).join(', ')} together`,
    async (sql) => {
      const send = async (wait: boolean) =>
        (await callSql(sql, 'complete_batch', { owner, reports, wait })).map((end) => end.outcome);
      // Like the API, only wait if a job is locked.
      const first = await send(false);
      return first.includes('locked') ? await send(true) : first;
    },
    { reportsOn: leases.map(({ job_id: jobId }) => jobId) },
  );
  world.tally.leasesLost += outcomes.filter((outcome) => outcome === 'lease_lost').length;
}

async function* report(actor: Actor, lease: Claimed, calledOff: boolean): Steps {
  const { random, world } = actor;
  const reason = `token ${lease.fencing_token} gives it back`;
  const end = random.weighted({
    succeed: calledOff ? 1 : 12,
    fail: 4,
    snooze: 2,
    release: 2,
    vanish: 2,
    ask: world.weather.people > 0 ? 2 : 0,
  });
  let outcome: string | null;
  switch (end) {
    case 'vanish':
      actor.note(`says nothing of ${name(lease)}`);
      return;
    case 'fail': {
      const failureClass = random.pick(FAILURE_CLASSES) ?? 'unknown';
      const error = { code: 'simulated', message: 'M.', fencing_token: lease.fencing_token };
      outcome = yield* ask(
        actor,
        lease,
        `fail ${name(lease)}, ${failureClass}`,
        async (sql) =>
          (await callRow(sql, 'fail', { ...lease, error, class: failureClass })).outcome,
      );
      break;
    }
    case 'snooze': {
      const delayMs = random.between(50, 1500);
      outcome = yield* ask(
        actor,
        lease,
        `snooze ${name(lease)}`,
        async (sql) =>
          (await callRow(sql, 'snooze', { ...lease, delay_ms: delayMs, reason })).outcome,
      );
      break;
    }
    case 'ask': {
      const question = `token ${lease.fencing_token} asks`;
      outcome = yield* ask(
        actor,
        lease,
        `ask a person about ${name(lease)}`,
        async (sql) => (await callRow(sql, 'escalate', { ...lease, question })).outcome,
      );
      break;
    }
    case 'release':
      outcome = yield* ask(
        actor,
        lease,
        `release ${name(lease)}`,
        async (sql) => (await callRow(sql, 'release', { ...lease, reason })).outcome,
      );
      break;
    case 'succeed': {
      if (lease.type === 'plain' && random.chance(0.3)) {
        yield* completeTogether(actor, lease.owner, [lease]);
        return;
      }
      outcome = yield* lease.type === 'in_transaction'
        ? succeedInTransaction(actor, lease)
        : ask(
            actor,
            lease,
            `complete ${name(lease)}`,
            async (sql) =>
              (await callRow(sql, 'complete', { ...lease, result: resultOf(lease) })).outcome,
          );
    }
  }
  if (outcome === 'lease_lost') world.tally.leasesLost += 1;
}

/** Writes the handler's own rows and completes the job in one transaction, as shared/transaction does. */
async function* succeedInTransaction(actor: Actor, lease: Claimed): Steps<string> {
  const { job_id: jobId, owner, fencing_token: fencingToken } = lease;
  try {
    return yield* ask(actor, lease, `complete ${name(lease)} in a transaction`, async (sql) => {
      await sql.query('insert into app.job_effects values ($1, $2)', [jobId, fencingToken]);
      const [row] = await sql.query<{ outcome: string }>(
        'select outcome from leasehold.complete($1, $2, $3, $4, p_raise => true)',
        [jobId, owner, fencingToken, JSON.stringify(resultOf(lease))],
      );
      return row?.outcome ?? '';
    });
  } catch (error) {
    if (!(error instanceof pg.DatabaseError)) throw error;
    if (error.code === 'LH004') return 'lease_lost';
    if (error.code === 'LH008') return 'cancel_requested'; // the job ends with its lease
    if (error.code === 'LH005') return 'succeeded'; // completed earlier, but the answer was lost
    throw error;
  }
}

function resultOf({ fencing_token: fencingToken }: Claimed): { fencing_token: string } {
  return { fencing_token: fencingToken };
}

function name({ job_id: jobId, fencing_token: fencingToken }: Claimed): string {
  return `${short(jobId)} (${fencingToken})`;
}

/** A call by the holder of the lease. */
function ask<Answer>(
  actor: Actor,
  lease: Claimed,
  what: string,
  call: (sql: Sql) => Promise<Answer>,
): Steps<Answer> {
  return actor.ask(what, call, { reportsOn: [lease.job_id] });
}
