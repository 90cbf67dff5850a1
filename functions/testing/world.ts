/**
 * Time and chance for a job under test. A test skips each sleep, so the job's `Date` must jump too: otherwise a loop that is
 * paced by the clock would never end. Only code in the job's asynchronous context sees this, so tests may run concurrently.
 */
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { createAsyncStorage } from '../../shared/lib/web-ports.ts';
import { currentStep } from '../../shared/steps/step-function.ts';
import { replaceDate } from './replace-date.ts';

/** Later draws are really random, because code may draw until it gets another number. */
const FIXED_DRAWS = 100;

const current = createAsyncStorage<World>();
let installed: { users: number; readonly now: () => number; undo(): void } | undefined;

/** What surrounds one job, from its first attempt to its last. */
export class World {
  /** The time that waits and backoffs have taken, and how many there were. */
  skippedMs = 0;
  waits = 0;
  /** For `rehearse`: how far `Date` is ahead, and what `Math.random` returns, outside of steps. */
  skewMs = 0;
  chance: number | undefined;
  /** How often `Math.random` was called outside of steps. */
  draws = 0;
  /** Fails the test, also if the handler has caught it. */
  unknown: Error | undefined;

  now(): number {
    return (installed ?? Date).now() + this.skippedMs;
  }

  /** Returns the error for a question that only a database can answer. */
  cannotKnow(what: string, cure: string): Error {
    const message = `Without a database, a test cannot know ${what}. ${cure}, or use createTestQueue.`;
    return (this.unknown ??= new LeaseholdError('invalid_request', message));
  }

  async run<Value>(run: () => Promise<Value>): Promise<Value> {
    const globals = (installed ??= install());
    globals.users += 1;
    try {
      return await (current ? current.run(this, run) : run());
    } finally {
      if ((globals.users -= 1) === 0) globals.undo();
    }
  }
}

function install(): NonNullable<typeof installed> {
  const [real, random] = [Date, Math.random];
  const restoreDate = replaceDate(() => {
    const { skippedMs = 0, skewMs = 0 } = current?.getStore() ?? {};
    return real.now() + skippedMs + (currentStep.get() ? 0 : skewMs);
  });
  const draw = (): number => {
    const world = currentStep.get() ? undefined : current?.getStore();
    return world && (world.draws += 1) <= FIXED_DRAWS ? (world.chance ?? random()) : random();
  };
  Math.random = draw;
  return {
    users: 0,
    now: () => real.now(),
    undo: () => {
      installed = undefined;
      restoreDate();
      if (Math.random === draw) Math.random = random;
    },
  };
}
