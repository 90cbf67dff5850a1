import { STEP_API } from '../../shared/api/steps.ts';
import { LeaseholdError } from '../../shared/errors.ts';
import { settleStep } from '../../shared/queue/steps/settle-step.ts';
import { signalByKey } from '../../shared/queue/steps/signal-by-key.ts';
import type { SignalOutcome } from '../../shared/queue/steps/new-signal.ts';
import { signal } from '../../shared/queue/steps/signal.ts';
import { implement } from '../implement.ts';
import { requireOperatorOrLease } from '../middleware/person-access.ts';
import { visibleChildren } from './children.ts';

export const stepRoutes = implement(STEP_API, {
  signalJob: async ({ id, signal_id: given, ...request }, { sql, ids, actor }) => {
    const sent = { ...request, jobId: id, signalId: given ?? ids.uuidv7(), actor };
    return signalAnswer(await signal(sql, sent), 'No job has this id.');
  },

  signalByKey: async (
    { dedup_key: dedupKey, signal_id: given, ...request },
    { sql, ids, actor },
  ) => {
    const sent = { ...request, dedupKey, signalId: given ?? ids.uuidv7(), actor };
    return signalAnswer(await signalByKey(sql, sent), 'No waiting or running job has this key.');
  },

  listChildren: async ({ id, step }, call) => ({
    body: { children: await visibleChildren(call, id, step) },
  }),

  settleStep: async ({ id, ...step }, call) => {
    await requireOperatorOrLease(call, id);
    switch (await settleStep(call.sql, { ...step, jobId: id, actor: call.actor })) {
      case 'settled':
        return { body: { job_id: id, name: step.name, happened: step.happened } };
      case 'running':
        throw new LeaseholdError('job_running', 'The worker may still report this step itself.');
      case 'known':
        throw new LeaseholdError('step_known', 'Only an uncertain step can be settled.');
      case 'not_found':
        throw new LeaseholdError('not_found', 'The job has no step with this name.');
    }
  },
});

function signalAnswer(sent: SignalOutcome, notFound: string) {
  if (sent.outcome === 'not_found') throw new LeaseholdError('not_found', notFound);
  return {
    body: { job_id: sent.jobId, outcome: sent.outcome },
    changed: { queues: sent.outcome === 'woken' ? [sent.queue] : [] },
  };
}
