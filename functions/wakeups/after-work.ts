import { MAX_POKE_DEPTH, POKE_LOST_MS } from '../../shared/limits.ts';
import type { Poke } from '../../shared/ports.ts';
import type { AppDeps } from '../deps.ts';
import type { WorkOutcome } from './work-outcome.ts';
import type { Changed } from './after-commit.ts';

/**
 * Decides what follows a poke: another poke, a timed wake-up or a drain.
 *
 * Chains of pokes are bounded. Platforms stop functions that call themselves about 16 levels deep, and calls through a service
 * binding share the budget of the first one. At the bound the chain ends, and a drain starts new chains with new budgets.
 */
export function afterWork({ config, log }: AppDeps, poke: Poke, done: WorkOutcome): Changed {
  const { queue, drain } = poke;
  switch (done.outcome) {
    case 'no_handler':
    case 'push_not_configured':
      return {};
    case 'empty':
    case 'no_time':
      // The sender knew of work, but a limit of the queue may hold it back. The database knows until when.
      return drain === true ? {} : { drainInMs: 0 };
    case 'ran': {
      const { dueAts: dueAt, moreDue, heldBack, keyed, stepsUsed = 0 } = done;
      // A step needs about as many subrequests as a job, so it shortens the chain as much.
      const depth = poke.depth + stepsUsed;
      const pokesOn = moreDue && config.chainPokes && depth < MAX_POKE_DEPTH;
      if (moreDue && !pokesOn) log.info('poke_chain_ended', { queue, depth });
      if (pokesOn) {
        // The next job of the ordering key may be due later, after a delay or because of the key's rate limit. This chain may
        // not claim that key again, so let a drain look for it.
        const lookAgain = keyed ? { drainInMs: POKE_LOST_MS } : {};
        return { dueAt, poke: { queue, depth: depth + 1 }, ...lookAgain };
      }
      return moreDue || heldBack === true || keyed ? { dueAt, drainInMs: 0 } : { dueAt };
    }
  }
}
