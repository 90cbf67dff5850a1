import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import { enqueue } from '../../../shared/jobs/enqueue.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { tryClaim } from '../../support/sql/lease-core.ts';
import { checkAgainst } from './check-against.ts';
import { actAsPerson } from './human-steps.ts';
import { MAX_ERRORS, Model } from './model.ts';
import { equal, pickJob } from './step-parts.ts';
import type { HumanStep, Step } from './steps.ts';

/**
 * Runs a sequence on its own queue, in the database and in the model, and compares both after each step.
 *
 * @param escalateAfter after this many failures, a job needs a person; null: the queue does not escalate
 */
export async function runSequence(
  pool: pg.Pool,
  sql: Sql,
  sequence: readonly Step[],
  escalateAfter: number | null = null,
): Promise<void> {
  const queue = `model ${uuidv7()}`;
  const settings = {
    backoff_initial_ms: 0,
    max_errors: MAX_ERRORS,
    lease_seconds: 3600,
    timeout_seconds: 86_400,
    ...(escalateAfter !== null && {
      on_exhausted: 'escalate' as const,
      escalate_after: escalateAfter,
    }),
  };
  await callValue(sql, 'configure_queue', { queue, settings, actor: 'model' });
  const world: World = { pool, sql, queue, model: new Model(escalateAfter), added: new Map() };
  for (const [at, step] of sequence.entries()) {
    try {
      await take(world, step);
      await checkAgainst(world.pool, queue, world.model);
    } catch (error) {
      throw new Error(
        `step ${at} (${JSON.stringify(step)}): ${error instanceof Error ? error.message : String(error)}`,
        {
          cause: error,
        },
      );
    }
  }
}

export interface World {
  readonly pool: pg.Pool;
  readonly sql: Sql;
  readonly queue: string;
  readonly model: Model;
  /** The input of each job, to add it again. */
  readonly added: Map<string, Parameters<typeof enqueue>[1]['job']>;
}

async function take(world: World, step: Step): Promise<void> {
  const { sql, pool, queue, model } = world;
  switch (step.do) {
    case 'enqueue':
      return await add(world, step);
    case 'repeat enqueue': {
      const job = pickJob([...model.jobs.values()], step.pick);
      const was = job && world.added.get(job.id);
      if (was === undefined) return;
      equal((await enqueue(sql, { job: was, actor: 'model' })).outcome, 'exists');
      return;
    }
    case 'claim':
      return await claimOne(world);
    case 'reap': {
      const expired = model.live.filter((job) => job.state === 'expired');
      const reaped = await callValue(sql, 'reap', { queue, limit: 100, actor: 'model' });
      equal(reaped, expired.length);
      for (const job of expired) model.settle(job);
      return;
    }
    case 'time passes':
      await pool.query(
        'update leasehold.job_state set run_at = clock_timestamp() where queue = $1 and lane not in (0, 6) and run_at > clock_timestamp()',
        [queue],
      );
      for (const job of model.live) job.delayed = false;
      return;
    case 'pause':
    case 'resume':
      model.paused = step.do === 'pause';
      await callValue(sql, 'set_queue_paused', { queue, paused: model.paused, actor: 'model' });
      return;
    case 'expire': {
      const job = pickJob(
        model.live.filter(({ state }) => state === 'running'),
        step.pick,
      );
      if (job === undefined) return;
      await pool.query(
        `update leasehold.job_state set run_at = clock_timestamp() where job_id = $1`,
        [job.id],
      );
      job.state = 'expired';
      return;
    }
    case 'cancel': {
      const job = pickJob([...model.jobs.values()], step.pick);
      if (job === undefined) return;
      equal(
        await callValue(sql, 'cancel', { job_id: job.id, actor: 'model', reason: 'r' }),
        model.cancel(job),
      );
      return;
    }
    case 'edit': {
      const job = pickJob([...model.jobs.values()], step.pick);
      if (job === undefined) return;
      const outcome = await callValue(sql, 'edit_job', {
        job_id: job.id,
        run_at: null,
        priority: 'urgent',
        actor: 'model',
      });
      equal(outcome, job.state === 'pending' ? 'edited' : 'not_pending');
      return;
    }
    case 'retry':
    case 'cancel_dead': {
      const jobs = [...model.jobs.values()];
      const job =
        pickJob(
          jobs.filter(({ state }) => state === 'dead'),
          step.pick,
        ) ?? pickJob(jobs, step.pick);
      if (job === undefined) return;
      const input = { job_ids: [job.id], reason: 'r', actor: 'model' };
      const [answer] = await callSql(sql, step.do, input);
      equal(answer?.outcome, step.do === 'retry' ? model.retry(job) : model.cancelDead(job));
      return;
    }
    case 'complete':
    case 'fail':
    case 'snooze':
    case 'release':
    case 'heartbeat':
    case 'ask':
      return await report(world, step);
    case 'take':
    case 'hold expires':
    case 'complete held':
    case 'send back':
    case 'cancel held':
    case 'let go':
      return await actAsPerson(world, step);
  }
}

async function add(world: World, step: Extract<Step, { do: 'enqueue' }>): Promise<void> {
  const { sql, queue, model, added } = world;
  const key = step.key === 0 ? null : `key ${step.key}`;
  const dedup = step.dedup < 3 ? null : `dedup ${step.dedup}`;
  const job = {
    id: uuidv7(),
    queue,
    type: 'model',
    payload: null,
    max_attempts: step.maxAttempts,
    ...(key !== null && { ordering_key: key }),
    ...(dedup !== null && { dedup_key: dedup }),
    ...(step.delayed && { delay_ms: 3_600_000 }),
  };
  const answer = await enqueue(sql, { job, actor: 'model' });
  const newest = dedup === null ? undefined : model.holderOfDedup(dedup);
  // A job that is being cancelled is nobody's duplicate.
  const holder = newest?.cancel_requested ? undefined : newest;
  equal(
    [answer.outcome, answer.job_id],
    holder === undefined ? ['created', job.id] : ['duplicate', holder.id],
  );
  if (holder !== undefined) return;
  added.set(job.id, job);
  model.add(job.id, { key, dedup, maxAttempts: step.maxAttempts, delayed: step.delayed });
}

/** Claims, and checks that the claim took a job that it may take. */
async function claimOne({ sql, pool, queue, model }: World): Promise<void> {
  const owner = `owner ${uuidv7()}`;
  const expired = model.live.filter((job) => job.state === 'expired');
  const taken = await tryClaim(sql, { queue, owner, claim_id: uuidv7() });
  // A claim may reap expired leases. The database chooses which ones; the model knows the result.
  for (const job of model.paused ? [] : expired) {
    if (model.settlementOf(job) === 'claim') continue;
    const { rowCount } = await pool.query(
      `select 1 from leasehold.job_state where job_id = $1 and lane = 0 and fencing_token = $2`,
      [job.id, job.token],
    );
    if (rowCount === 0) model.settle(job);
  }
  if (taken === undefined) {
    // One call settles eight leases at most. The next claim settles more.
    if (expired.length < 8)
      equal(
        model.claimable.map((job) => job.id),
        [],
      );
    return;
  }
  const job = model.jobs.get(taken.job_id);
  if (job === undefined || !model.claimable.includes(job)) {
    throw new Error(`claimed ${taken.job_id}, which is ${JSON.stringify(job)}`);
  }
  model.claim(job, owner);
  equal(
    [taken.fencing_token, taken.attempt, taken.note],
    [String(job.token), job.attempt, job.note],
  );
}

async function report(
  world: World,
  step: Exclude<Extract<Step, { stale: boolean }>, HumanStep>,
): Promise<void> {
  const { sql, model } = world;
  const holders = [...model.jobs.values()].filter((job) => job.token > 0);
  const job = pickJob(
    step.stale ? holders : holders.filter(({ state }) => state === 'running'),
    step.pick,
  );
  if (job === undefined) return;
  const lease = {
    job_id: job.id,
    owner: job.owner ?? 'nobody',
    fencing_token: String(step.stale ? job.token - 1 : job.token),
  };
  const lost = step.stale;
  switch (step.do) {
    case 'complete':
      equal(
        (await callRow(sql, 'complete', lease)).outcome,
        lost ? 'lease_lost' : model.complete(job),
      );
      return;
    case 'fail': {
      const { class: failureClass } = step;
      const outcome = await callRow(sql, 'fail', {
        ...lease,
        error: { code: 'model', message: 'M.' },
        class: failureClass,
      });
      equal(outcome.outcome, lost ? 'lease_lost' : model.fail(job, failureClass));
      return;
    }
    case 'snooze':
      equal(
        (await callRow(sql, 'snooze', { ...lease, delay_ms: 3_600_000 })).outcome,
        lost ? 'lease_lost' : model.giveBack(job, true),
      );
      return;
    case 'release':
      equal(
        (await callRow(sql, 'release', lease)).outcome,
        lost ? 'lease_lost' : model.giveBack(job, false),
      );
      return;
    case 'ask': {
      const asked = await callRow(sql, 'escalate', { ...lease, question: 'Which one?' });
      equal(asked.outcome, lost ? 'lease_lost' : model.ask(job));
      return;
    }
    case 'heartbeat': {
      const beat = await callRow(sql, 'heartbeat', { ...lease, step: 1 });
      equal(beat.outcome, lost ? 'lease_lost' : 'held');
      if (beat.outcome === 'held') equal(beat.cancel_requested, job.cancel_requested);
      return;
    }
  }
}
