/**
 * Controls the clock and `Math.random` for a job under test. Tests skip sleeps, so the job's `Date` has to jump ahead too.
 * Otherwise a loop that waits for a certain time would never end. Only code in the job's async context is affected, so tests can
 * run concurrently.
 */
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { createAsyncStorage } from '../../shared/lib/web-ports.ts';
import { currentStep } from '../../shared/steps/step-function.ts';
import { replaceDate } from './replace-date.ts';

/**
 * When `rehearse` fixes the value of `Math.random`, that applies only to this many calls. Otherwise code that loops until it gets
 * a different number would hang.
 */
const FIXED_DRAWS = 100;

const current = createAsyncStorage<World>();
let installed: { users: number; readonly now: () => number; undo(): void } | undefined;

/** The simulated environment for one job, shared by all its attempts. */
export class World {
  /**
   * A test skips waits and backoffs by moving the clock forward. These fields count the total time skipped and the number of
   * skips.
   */
  skippedMs = 0;
  waits = 0;
  /** Set by `rehearse`. Outside steps, `Date` is ahead by `skewMs`, and `Math.random` returns `chance`. */
  skewMs = 0;
  chance: number | undefined;
  /** The number of times that `Math.random` was called outside steps. */
  draws = 0;
  /** An error that fails the test even if the handler caught it. */
  unknown: Error | undefined;

  now(): number {
    return (installed ?? Date).now() + this.skippedMs;
  }

  /** Records and returns an error saying that the test depends on something that only a database could determine. */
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
