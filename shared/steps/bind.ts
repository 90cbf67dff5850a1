import type { Steps } from './types.ts';

/** Calls `use` with the step functions as soon as they are loaded. */
type WithSteps<Context> = <Value>(use: (steps: Steps<Context>) => Promise<Value>) => Promise<Value>;

/** Returns the step functions for a context. */
export function bindSteps<Context>(withSteps: WithSteps<Context>): Steps<Context> {
  const call: WithSteps<Context> = (use) => {
    const promise = withSteps(use);
    // Mark the promise as handled, because it may reject while the handler is awaiting another step. An unhandled rejection would
    // crash the process on every replay.
    promise.catch(() => undefined);
    return promise;
  };
  return {
    step: (...args) => call((steps) => steps.step(...args)),
    sleep: (...args) => call((steps) => steps.sleep(...args)),
    waitFor: ((what: never, options: never) =>
      call((steps) => steps.waitFor(what, options))) as never,
    signalUrl: (...args) => call((steps) => steps.signalUrl(...args)),
    askPerson: (...args) => call((steps) => steps.askPerson(...args)),
    spawn: (...args) => call((steps) => steps.spawn(...args)),
    join: (...args) => call((steps) => steps.join(...args)),
    call: (name, job, ...args) => call((steps) => steps.call(name, job, ...args)),
    '~add': (...args) => call((steps) => steps['~add'](...args)),
    '~fail': (error) => call((steps) => steps['~fail'](error)),
    race: (...args) => call((steps) => steps.race(...args)),
    loop: ((...args: [never, never, never]) => call((steps) => steps.loop(...args))) as never,
  };
}
