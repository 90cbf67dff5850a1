import { callRow } from '../../../../shared/database/call-sql.ts';
import type { Args } from '../../../../shared/database/call-sql.ts';
import { sendDecision } from '../../../support/sql/decisions.ts';
import type { Decision } from '../../../support/sql/decisions.ts';
import { tryClaimAsPerson } from '../../../support/sql/lease-core.ts';
import type { Actor, Steps } from './actor.ts';
import { toHeldLease } from './held-lease.ts';
import type { Claimed } from './held-lease.ts';
import { short } from './producer.ts';

/** One person may have several windows open. */
const OWNERS = ['maria', 'maria', 'omar'] as const;
const REPEATED = 0.2;
/** Longer than a run lasts. */
const LONG_SECONDS = 60;

/** Takes jobs that need a person, one by one, and decides: in time or too late, and sometimes twice. */
export async function* decide(actor: Actor): Steps {
  const { random, world } = actor;
  for (;;) {
    yield* actor.pause(random.between(2, 12));
    const lease = yield* take(actor);
    if (lease === undefined) continue;
    if (random.chance(0.3)) {
      // The decision of an older window arrives late.
      const fencingToken = String(Number(lease.fencing_token) - 1);
      yield* settle(
        actor,
        { ...lease, fencing_token: fencingToken },
        { action: 'complete', result: { fencing_token: fencingToken } },
      );
    }
    yield* actor.pause(random.chance(0.3) ? random.between(20, 90) : random.below(10));
    if (random.chance(0.2)) yield* renew(actor, lease);
    if (random.chance(0.15)) {
      actor.note(`forgets ${name(lease)}`);
      continue;
    }
    const decision = decisionOn(actor, lease);
    const outcome = yield* settle(actor, lease, decision);
    if (outcome === 'lease_lost') world.tally.leasesLost += 1;
    if (outcome === 'queued') world.hint(lease.queue, random);
    const isDone = ['succeeded', 'queued', 'escalated'].includes(outcome ?? '');
    if (!isDone || !random.chance(REPEATED)) continue;
    // The same decision again gets the same answer, even if the job has changed since. A different decision comes too
    // late.
    yield* actor.pause(random.below(20));
    const other: Decision = { action: decision.action === 'release' ? 'complete' : 'release' };
    const again = random.chance(0.7);
    const answer = yield* settle(actor, lease, again ? decision : other);
    if (answer !== (again ? outcome : 'lease_lost')) {
      throw new Error(`a decision that was ${outcome} is ${answer} when it is sent again`);
    }
  }
}

/**
 * Takes any job, a job of one queue, or a job from a list that may be outdated. Sometimes repeats the call with the
 * same claim id.
 */
async function* take(actor: Actor): Steps<Claimed | undefined> {
  const { random, world } = actor;
  const owner = random.pick(OWNERS);
  const wish = random.weighted({ any: 3, queue: 2, job: 3 });
  const jobId = wish === 'job' ? yield* choose(actor) : undefined;
  if (wish === 'job' && jobId === undefined) return undefined;
  const input = {
    owner,
    claim_id: actor.uuid(),
    lease_seconds: random.chance(0.85) ? random.between(1, 3) : LONG_SECONDS,
    ...(wish === 'queue' && { queues: [random.pick(world.weather.queues) ?? 'plain'] }),
    ...(jobId !== undefined && { job_id: jobId }),
  };
  const what = `take ${wish} as ${owner}`;
  let lease = yield* claim(actor, what, input);
  if (random.chance(REPEATED)) {
    yield* actor.pause(random.below(25));
    lease = yield* claim(actor, `${what} again`, input);
  }
  return lease;
}

async function* choose(actor: Actor): Steps<string | undefined> {
  const waiting = yield* actor.ask('list the jobs that need a person', async (sql) => {
    const rows = await sql.query<{ job_id: string }>(
      `select job_id from leasehold.dead_jobs where state = 'escalated' order by dead_at, job_id limit 3`,
      [],
    );
    return rows.map(({ job_id: id }) => id);
  });
  return actor.random.pick(waiting);
}

function claim(
  actor: Actor,
  what: string,
  input: Args<'claim_as_person'> & { readonly owner: string },
): Steps<Claimed | undefined> {
  return actor.ask(what, async (sql) => {
    const job = await tryClaimAsPerson(sql, input);
    return job && toHeldLease(actor, input.owner, job);
  });
}

async function* renew(actor: Actor, lease: Claimed): Steps {
  yield* actor.ask(
    `beat ${name(lease)}`,
    async (sql) =>
      (await callRow(sql, 'heartbeat', { ...lease, step: 1, lease_seconds: 4 })).outcome,
    { reportsOn: [lease.job_id] },
  );
}

function decisionOn({ random }: Actor, { fencing_token: fencingToken, type }: Claimed): Decision {
  const text = `token ${fencingToken} decides`;
  switch (
    random.weighted({
      complete: 4,
      send_back: type === 'leasehold.question' ? 0 : 6,
      cancel: 1,
      release: 2,
    })
  ) {
    case 'complete':
      return { action: 'complete', result: { fencing_token: fencingToken } };
    case 'send_back':
      return { action: 'send_back', note: text };
    case 'cancel':
      return { action: 'cancel', reason: text };
    case 'release':
      return { action: 'release' };
  }
}

function settle(actor: Actor, lease: Claimed, decision: Decision): Steps<string | null> {
  const { job_id: jobId, owner } = lease;
  return actor.ask(
    `${decision.action} ${name(lease)} as ${owner}`,
    (sql) => sendDecision(sql, lease, decision),
    { reportsOn: [jobId] },
  );
}

function name({ job_id: jobId, fencing_token: fencingToken }: Claimed): string {
  return `${short(jobId)} (${fencingToken})`;
}
