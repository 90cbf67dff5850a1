import type { QueueJobs } from '../../../shared/jobs/registry.ts';
import type { WaitPorts } from '../../../shared/lib/ports.ts';
import { Attempt } from '../../../shared/worker/attempt.ts';
import { createCompleter } from '../../../shared/worker/report.ts';
import type { RunOutcome } from '../../../shared/worker/report.ts';
import type { ClaimedJob as ClaimedRow, StepStore, Store } from '../../../shared/worker/store.ts';
import type { ClaimedJob } from '../../sql/support/leases/claimed-job.ts';

/** A fake database: one function per routine. Like the callers of the SQL tests, they name their fields in camelCase. */
export type Routines = Readonly<Record<string, (input: never) => Promise<object>>>;

export function scriptedStore(owner: string, routines: Routines, steps?: StepStore): Store {
  const call = async (name: string, request: object): Promise<never> => {
    const { class: failureClass, ...fields } = request as { class?: string };
    const input = rename({ ...fields, owner, failureClass }, (key) =>
      key.replaceAll(/_(.)/g, (_, letter: string) => letter.toUpperCase()),
    );
    const routine = routines[name];
    if (routine === undefined) throw new Error(`The script has no "${name}".`);
    return toRow(await routine(input as never)) as never;
  };
  return {
    owner,
    ...(steps && { steps }),
    claim: () => Promise.reject(new Error('The test has claimed the job.')),
    heartbeat: (request) => call('heartbeat', request),
    complete: (successes) => Promise.all(successes.map((success) => call('complete', success))),
    report: call,
  };
}

export function toRow(job: ClaimedJob): ClaimedRow;
export function toRow(fields: object): object;
export function toRow(fields: object): object {
  return rename(fields, (key) => key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));
}

function rename(fields: object, toKey: (key: string) => string): object {
  const given = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(given.map(([key, value]) => [toKey(key), value]));
}

export interface AttemptTimes {
  readonly job: ClaimedJob;
  readonly claimSentAt: number;
  readonly invocationEndsAt: number;
}

/** Runs one claimed job, as the worker does. */
export function runAttempt(
  ports: WaitPorts,
  store: Store,
  queue: QueueJobs = { find: () => undefined },
  { job, claimSentAt, invocationEndsAt: deadline }: AttemptTimes,
): Promise<RunOutcome> {
  const fetch = (): Promise<never> => Promise.reject(new Error('There is no network here.'));
  const stopping = new AbortController().signal;
  const complete = createCompleter(store, ports.timer, (flush) => flush());
  const deps = { ...ports, fetch, deadline, stopping, stepBudget: { left: Infinity } };
  const input = { job: toRow(job), definition: queue.find(job.type), queue, claimSentAt };
  return new Attempt(deps, { ...input, store, complete }).run();
}
