import { uuidv7 } from 'uuidv7';

import { sendDecision } from '../../support/sql/decisions.ts';
import type { Decision } from '../../support/sql/decisions.ts';
import { tryClaimAsPerson } from '../../support/sql/lease-core.ts';
import type { Model, ModelJob } from './model.ts';
import type { World } from './run-sequence.ts';
import { equal, pickJob } from './step-parts.ts';
import type { HumanStep } from './steps.ts';

/** Carries out a step of a person, in the database and in the model. */
export async function actAsPerson(world: World, step: HumanStep): Promise<void> {
  const { sql, pool, queue, model } = world;
  switch (step.do) {
    case 'take': {
      const owner = `person ${uuidv7()}`;
      const taken = await tryClaimAsPerson(sql, { owner, claim_id: uuidv7(), queues: [queue] });
      model.settlePeople();
      const job = model.nextForPeople;
      equal(taken?.job_id, job?.id);
      if (job === undefined) return;
      model.takeEscalated(job, owner);
      equal(
        [taken?.fencing_token, taken?.attempt, taken?.manual_retries],
        [String(job.token), job.attempt, job.manual_retries],
      );
      return;
    }
    case 'hold expires': {
      const job = pickJob(heldJobs(model), step.pick);
      if (job === undefined) return;
      await pool.query(
        'update leasehold.job_state set run_at = clock_timestamp() where job_id = $1',
        [job.id],
      );
      job.hold = 'expired';
      return;
    }
    case 'complete held':
    case 'send back':
    case 'cancel held':
    case 'let go':
      return await settleHeld(world, step);
  }
}

async function settleHeld(
  { sql, model }: World,
  step: Extract<HumanStep, { stale: boolean }>,
): Promise<void> {
  const job = pickJob(
    step.stale ? [...model.jobs.values()].filter(({ token }) => token > 0) : heldJobs(model),
    step.pick,
  );
  // Cancelling needs no token, so it cannot be stale.
  if (job === undefined || (step.stale && step.do === 'cancel held')) return;
  const { decision, applyToModel } = decisionOf(model, job, step.do);
  const outcome = await sendDecision(
    sql,
    {
      job_id: job.id,
      owner: job.owner ?? 'nobody',
      fencing_token: String(step.stale ? job.token - 1 : job.token),
    },
    decision,
  );
  equal(outcome, step.stale ? 'lease_lost' : applyToModel());
}

/** The decision for the database, and the same decision for the model. */
function decisionOf(
  model: Model,
  job: ModelJob,
  verb: Extract<HumanStep, { stale: boolean }>['do'],
): { readonly decision: Decision; readonly applyToModel: () => string } {
  switch (verb) {
    case 'complete held':
      return { decision: { action: 'complete' }, applyToModel: () => model.complete(job) };
    case 'send back': {
      const note = `note ${job.token}`;
      return {
        decision: { action: 'send_back', note },
        applyToModel: () => model.sendBack(job, note),
      };
    }
    case 'cancel held':
      return {
        decision: { action: 'cancel', reason: 'r' },
        applyToModel: () => model.cancelHeld(job),
      };
    case 'let go':
      return { decision: { action: 'release' }, applyToModel: () => model.release(job) };
  }
}

function heldJobs(model: Model): ModelJob[] {
  return [...model.jobs.values()].filter(({ hold }) => hold === 'held');
}
