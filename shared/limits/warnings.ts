/** Warnings about code that runs, but not as its author thinks. A process logs each once per job type. */
import type { LimitNotice } from '../leases/store.ts';
import type { Logger } from '../lib/ports.ts';

type Warning = LimitNotice | { readonly code: 'heavy_replay'; readonly steps: number };

const ADVICE: Partial<Record<Warning['code'], string>> = {
  heavy_replay:
    'After each wait, this job reads the results of all its steps again. Repeat steps with ctx.loop, which forgets finished iterations, and return ids instead of large values.',
  resumed_under_rate:
    'The rate of a queue or a job counts only starts, so jobs that wake together all go on at once. Limit the call itself: ctx.step(name, run, { limit }).',
  limit_capped:
    '"fairShare" runs fewer jobs of a tenant at once than this limit allows. Raise the "keyConcurrency" of the job.',
  limit_not_corrected:
    '"actual" has thrown, or has returned no finite number of 0 or more. So the estimate was charged.',
};

export interface WarningInput {
  readonly log: Logger;
  /** The type of the job. */
  readonly type: string;
  /** Stands for the app. */
  readonly hooks: object | undefined;
}

const logged = new WeakMap<object, Set<string>>();

export function warnOnce(
  { log, type, hooks = ADVICE }: WarningInput,
  { code, ...fields }: Warning,
): void {
  const ofApp = logged.get(hooks) ?? new Set();
  if (ofApp.has(`${code} ${type}`)) return;
  logged.set(hooks, ofApp.add(`${code} ${type}`));
  log.warn(code, { type, ...fields, advice: ADVICE[code] });
}
