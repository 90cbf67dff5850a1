import { claimJobs, tryClaim } from '../../../support/sql/lease-core.ts';
import type { Actor, Steps } from './actor.ts';
import { toHeldLease } from './held-lease.ts';
import { completeTogether, runJob } from './run-job.ts';
import type { QueueName } from './world.ts';

/** Several processes may use the same owner name. */
const OWNERS = ['worker', 'worker', 'agent'] as const;

/** Answers pokes, as a deployed worker does. Sometimes it looks for jobs without a poke, as a pull worker does. */
export async function* serve(actor: Actor): Steps {
  const { random, world } = actor;
  for (;;) {
    yield* actor.pause(random.below(4));
    const queue = nextHint(actor);
    if (queue === undefined) continue;
    const owner = random.pick(OWNERS);
    if (random.chance(0.3)) {
      yield* serveMany(actor, queue, owner);
      continue;
    }
    do {
      const input = { queue, owner, claim_id: actor.uuid() };
      const lease = yield* actor.ask(`claim from ${queue} as ${owner}`, async (sql) => {
        const answer = await tryClaim(sql, input);
        return answer !== undefined ? toHeldLease(actor, owner, answer) : undefined;
      });
      if (lease === undefined) break;
      yield* runJob(actor, lease);
    } while (random.chance(0.2));
    if (random.chance(0.5)) world.hint(queue, random);
  }
}

/** Takes several jobs at once, and runs them one after another. Sometimes it completes them together. */
async function* serveMany(actor: Actor, queue: QueueName, owner: string): Steps {
  const input = { queue, owner, claim_id: actor.uuid(), limit: actor.random.between(2, 4) };
  const leases = yield* actor.ask(`claim ${input.limit} from ${queue} as ${owner}`, async (sql) =>
    (await claimJobs(sql, input)).map((job) => toHeldLease(actor, owner, job)),
  );
  const together = actor.random.chance(0.7) ? leases.filter(({ type }) => type === 'plain') : [];
  if (together.length > 0) yield* completeTogether(actor, owner, together);
  for (const lease of leases) if (!together.includes(lease)) yield* runJob(actor, lease);
}

function nextHint(actor: Actor): QueueName | undefined {
  const { hints } = actor.world;
  if (hints.length > 0) {
    // Pokes may arrive in another order.
    return hints.splice(actor.random.below(hints.length), 1)[0];
  }
  return actor.random.chance(0.2) ? actor.random.pick(actor.world.weather.queues) : undefined;
}
