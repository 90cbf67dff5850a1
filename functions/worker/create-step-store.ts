import type { StepStore } from '../../shared/jobs/steps/step-store.ts';
import { loadSteps } from '../../shared/queue/steps/load-steps.ts';
import { nextRound } from '../../shared/queue/steps/next-round.ts';
import { pause } from '../../shared/queue/steps/pause.ts';
import { saveStep } from '../../shared/queue/steps/save-step.ts';
import { spawn } from '../../shared/queue/steps/spawn.ts';
import { wait } from '../../shared/queue/steps/wait.ts';
import { MAX_WAKE_QUEUES } from '../../shared/limits.ts';
import type { AppDeps } from '../deps.ts';
import { afterCommit } from '../wakeups/after-commit.ts';

/** Records steps in the database, tells the live feed, and starts children. */
export function createStepStore(deps: AppDeps): StepStore {
  const { sql } = deps;
  const notifyFeed = (): void => deps.feed.changed();
  return {
    load: (lease) => loadSteps(sql, lease),
    save: (input) => saveStep(sql, input).finally(notifyFeed),
    nextRound: (input) => nextRound(sql, input).finally(notifyFeed),
    wait: (input) => wait(sql, input).finally(notifyFeed),
    pause: (lease) => pause(sql, lease).finally(notifyFeed),
    spawn: async (input) => {
      const answer = await spawn(sql, input).finally(notifyFeed);
      const queues = [...new Set(input.jobs.map(({ queue }) => queue))].slice(0, MAX_WAKE_QUEUES);
      // The drain starts many children in parallel, and finds those with a delay.
      afterCommit(deps, { queues, drainInMs: 0 });
      return answer;
    },
  };
}
