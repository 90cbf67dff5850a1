import { sendSignal, wakeParents } from '../../../support/sql/step-calls.ts';
import type { Actor, Steps } from './actor.ts';
import { short } from './producer.ts';
import type { QueueName } from './world.ts';

/** Sends the signals that jobs expect, and wakes parents whose children have ended. */
export async function* wake(actor: Actor): Steps {
  const { random, world } = actor;
  for (;;) {
    yield;
    const job = world.toSignal.shift();
    if (job !== undefined) {
      const id = actor.uuid();
      yield* actor.pause(random.pick([0, 0, 1, 8]));
      yield* actor.ask(`signal ${short(job.job_id)}`, (sql) =>
        sendSignal(sql, job.job_id, 'go', id),
      );
      world.hint(job.queue, random);
    } else if (random.chance(0.1)) {
      for (const queue of yield* actor.ask('wake parents', wakeParents))
        world.hint(queue as QueueName, random);
    }
  }
}
