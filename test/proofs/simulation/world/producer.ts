import { callRow } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { RolledBack } from './actor.ts';
import type { Actor, Steps } from './actor.ts';
import type { QueueName } from './world.ts';

/** Decides what the handler does with the job; see run-job.ts. */
export const JOB_TYPES = ['plain', 'plain', 'in_transaction'] as const;
/** See run-steps.ts. */
export const STEP_TYPES = ['charge', 'loop', 'signals', 'children', 'ask'] as const;
const AGGREGATES = 3;

/** Adds jobs: one, several at once, or one in a transaction with its own rows and events. */
export async function* produce(actor: Actor): Steps {
  const { random, world } = actor;
  while (world.jobsToAdd > 0) {
    yield* actor.pause(random.below(8));
    const form = random.weighted({ one: 4, many: 2, transaction: 5 });
    if (world.jobsToAdd === 0) return;
    const count = Math.min(world.jobsToAdd, form === 'many' ? random.between(2, 5) : 1);
    const batch = Array.from({ length: count }, () => newJob(actor));
    world.jobsToAdd -= count;
    if (form === 'transaction') yield* addInTransaction(actor, batch);
    else yield* add(actor, batch);
  }
}

async function* add(actor: Actor, jobs: readonly NewJob[]): Steps {
  const what = `enqueue ${jobs.map(({ id, queue }) => `${short(id)} in ${queue}`).join(', ')}`;
  const answers = yield* actor.ask(what, async (sql) =>
    (await enqueueBatch(sql, { jobs, actor: actor.name })).map(({ job_id: jobId, outcome }) => ({
      job_id: jobId,
      outcome,
    })),
  );
  for (const { job_id: jobId } of answers) actor.world.accept(jobId);
  for (const { queue } of jobs) actor.world.hint(queue as QueueName, actor.random);
}

/** Adds a row, events about it and a job in one transaction. */
async function* addInTransaction(actor: Actor, jobs: readonly NewJob[]): Steps {
  const { random, world } = actor;
  const order = actor.uuid();
  const events = Array.from({ length: random.between(1, 6) }, () => actor.uuid());
  const aggregateId = String(random.between(1, AGGREGATES));
  const takesBack = random.chance(0.15);
  const held = random.chance(world.weather.lateCommits) ? random.between(20, 70) : 0;
  try {
    const what = `order ${short(order)} of ${aggregateId} with ${jobs.map(({ id }) => short(id)).join(', ')}`;
    const answers = yield* actor.ask(
      what,
      async (sql) => {
        await sql.query('insert into app.orders values ($1, $2) on conflict do nothing', [
          order,
          actor.name,
        ]);
        const added = await enqueueBatch(sql, { jobs, actor: actor.name });
        for (const id of events) {
          const event = {
            id,
            aggregate_type: 'order',
            aggregate_id: aggregateId,
            type: 'order.changed',
            payload: { order },
          };
          await callRow(sql, 'append_event', { ...event, actor: actor.name });
        }
        if (takesBack) throw new RolledBack(what);
        return added.map(({ job_id: jobId, outcome }) => ({ job_id: jobId, outcome }));
      },
      { held },
    );
    for (const { job_id: jobId } of answers) world.accept(jobId);
    for (const { queue } of jobs) world.hint(queue as QueueName, random);
  } catch (error) {
    if (!(error instanceof RolledBack)) throw error;
    actor.note('rolls its order back');
  }
}

function newJob(actor: Actor): NewJob {
  const { random, world } = actor;
  const queue = random.pick(world.weather.queues) ?? 'plain';
  const keyed = queue === 'keyed' || queue === 'loose';
  const id = actor.uuid();
  const type = world.weather.hasSteps ? random.pick(STEP_TYPES) : random.pick(JOB_TYPES);
  const job: NewJob = {
    id,
    queue,
    type,
    payload: { from: actor.name },
    priority: random.pick(['urgent', 'high', 'normal', 'normal', 'low']),
    ...(random.chance(0.2) && { delay_ms: random.between(50, 2000) }),
    ...(random.chance(0.4) && { max_attempts: random.between(1, 3) }),
    ...(random.chance(0.3) && { max_errors: random.between(1, 2) }),
    ...(world.weather.people > 0 && random.chance(0.2) && { escalate_after: random.between(1, 3) }),
    ...(keyed && random.chance(0.8) && { ordering_key: `key ${random.below(world.weather.keys)}` }),
    ...(random.chance(0.25) && {
      dedup_key: `${type} ${random.below(world.weather.keys)}`,
      on_duplicate: random.pick(['return', 'replace']),
    }),
  };
  return world.weather.hasKeyOptions ? withKeyOptions(actor, job) : job;
}

function withKeyOptions({ random, world }: Actor, job: NewJob): NewJob {
  const mayDebounce = job.dedup_key === undefined && job.delay_ms === undefined;
  return {
    ...job,
    ...(random.chance(0.3) && { unique_key: `unique ${random.below(4)}` }),
    ...(random.chance(0.4) && { expires_in_seconds: random.between(20, 1500) / 1000 }),
    ...(mayDebounce &&
      random.chance(0.4) && {
        debounce_key: `debounce ${random.below(world.weather.keys)}`,
        debounce_seconds: 0.6,
        max_wait_seconds: 0.7,
      }),
  };
}

/** The end of an id, long enough to find it in the log. */
export function short(id: string): string {
  return id.slice(-6);
}
