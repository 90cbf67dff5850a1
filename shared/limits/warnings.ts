/** Warnings about code that works, but probably not the way its author intended. A process logs each warning once per job type. */
import type { LimitNotice } from '../leases/store.ts';
import type { Logger } from '../lib/ports.ts';

type Warning = LimitNotice | { readonly code: 'heavy_replay'; readonly steps: number };

const ADVICE: Partial<Record<Warning['code'], string>> = {
  heavy_replay:
    'After each wait, this job reloads all of its step results. Repeat steps with ctx.loop, which discards finished iterations, and return ids instead of large values.',
  resumed_under_rate:
    'A rate limit on a queue or job applies only when a job starts, so jobs that wake together all resume at the same time. Limit the call itself: ctx.step(name, run, { limit }).',
  limit_capped:
    '"fairShare" runs fewer jobs per tenant at a time than this limit allows. Raise the job\'s "keyConcurrency".',
  limit_not_corrected:
    '"actual" threw or did not return a finite, non-negative number, so the estimated cost was charged.',
};

export interface WarningInput {
  readonly log: Logger;
  /** The job's type. */
  readonly type: string;
  /** Identifies the app, so that warnings are deduplicated per app. */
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
