import { pushJob } from '../../shared/push/push-job.ts';
import { POKE_LOST_MS } from '../../shared/limits.ts';
import { recordPush } from '../../shared/queue/leases/record-push.ts';
import { claimInTime } from './claim-in-time.ts';
import type { ClaimInTimeInput } from './claim-in-time.ts';
import type { AppDeps } from '../deps.ts';
import { createRunOperations } from './create-run-operations.ts';
import { isMoreDue } from './is-more-due.ts';
import { afterCommit } from '../wakeups/after-commit.ts';
import { toWorkDone } from '../wakeups/work-outcome.ts';
import type { WorkOutcome } from '../wakeups/work-outcome.ts';

const PUSH_OWNER = 'push/';

export interface PushInput extends Pick<ClaimInTimeInput, 'queue' | 'invocationEndsAt'> {
  readonly targetUrl: string;
  /** Lease of the queue. */
  readonly leaseSeconds: number;
}

/**
 * Claims one job of a push queue and sends it to the queue's URL. The lease belongs to `push/<queue>`. A receiver that
 * continues the job later reports with a token for that subject; no header or body can change the owner.
 */
export async function pushOnce(deps: AppDeps, input: PushInput): Promise<WorkOutcome> {
  const { config, sql } = deps;
  if (config.pushSecrets.length === 0) {
    deps.log.error('push_not_configured', { queue: input.queue });
    return { outcome: 'push_not_configured' };
  }
  const owner = pushOwner(input.queue);
  const claimed = await claimInTime(deps, {
    queue: input.queue,
    owner,
    invocationEndsAt: input.invocationEndsAt,
  });
  if (claimed.outcome !== 'claimed') return claimed;
  const run = await pushJob(
    {
      ...deps,
      operations: createRunOperations(deps, input.queue),
      recordPush: async (ok) => {
        const { resumeAt } = await recordPush(sql, { queue: input.queue, ok });
        if (resumeAt !== null) {
          deps.feed.changed();
          afterCommit(deps, { dueAt: [resumeAt] });
        } else if (!ok) {
          // The target did not answer, so no poke follows. Let a drain continue later.
          afterCommit(deps, { drainInMs: POKE_LOST_MS });
        }
      },
      keys: config.pushSecrets,
      policy: config.pushTargets,
    },
    { ...input, job: claimed.job, owner, claimSentAt: claimed.claimSentAt },
  );
  const moreDue = await isMoreDue(sql, input.queue, run);
  return { ...toWorkDone(claimed.job, run), moreDue, jobsRun: 1, jobsBuried: 0 };
}

/** Returns the queue of a push owner, or undefined for any other owner. */
export function queueOfPushOwner(owner: string): string | undefined {
  return owner.startsWith(PUSH_OWNER) ? owner.slice(PUSH_OWNER.length) : undefined;
}

/** The owner of the leases of pushed jobs. Receivers report with a token that has this subject. */
export function pushOwner(queue: string): string {
  return `${PUSH_OWNER}${queue}`;
}
