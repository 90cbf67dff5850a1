import type { Args, Columns, RoutineName } from '../../shared/database/call-sql.ts';
import type { AttemptError } from '../../shared/jobs/attempt-error.ts';
import type { FailureClass } from '../../shared/jobs/errors.ts';
import type { QueueJobs } from '../../shared/handlers/registry.ts';
import type { LeaseRow } from '../../shared/api/claims.ts';
import type { WaitPorts } from '../../shared/lib/ports.ts';
import { Attempt } from '../../shared/worker/attempt.ts';
import { createCompleter } from '../../shared/worker/report.ts';
import type { ReportWithHints } from '../../shared/worker/report.ts';
import type { ClaimedJob as ClaimedRow, StepStore, Store } from '../../shared/leases/store.ts';

type CamelCase<Name> = Name extends `${infer Head}_${infer Rest}`
  ? `${Head}${Capitalize<CamelCase<Rest> & string>}`
  : Name;
type Renamed<Fields> = {
  readonly [Name in keyof Fields as CamelCase<Name> & string]: Fields[Name];
};
/** The fake has numbers where Postgres sends 64-bit numbers as text. */
type Numbers<Fields> = {
  [Name in keyof Fields]: Name extends `${string}_ms`
    ? number
    : Name extends 'step'
      ? number
      : NonNullable<Fields[Name]>;
};

export type Input<Name extends RoutineName> = Renamed<
  Numbers<Omit<Args<Name>, 'class' | 'error'>>
> & { readonly failureClass?: FailureClass; readonly error: AttemptError };
export type ScriptedRow<Name extends RoutineName> = Partial<Renamed<Numbers<Columns<Name>>>> & {
  readonly moreDue?: boolean;
};
export type ClaimedJob = Renamed<Omit<LeaseRow, 'recovered' | `${string}_ms`>> & {
  readonly leaseRemainingMs: number;
  readonly runRemainingMs: number;
};

/** A fake database: one function per routine. They name their fields in camelCase. */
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
): Promise<ReportWithHints> {
  const fetch = (): Promise<never> => Promise.reject(new Error('There is no network here.'));
  const stopping = new AbortController().signal;
  const complete = createCompleter(store, ports.timer, (flush) => flush());
  const deps = { ...ports, fetch, deadline, stopping, stepBudget: { left: Infinity } };
  const input = { job: toRow(job), definition: queue.find(job.type), queue, claimSentAt };
  return new Attempt(deps, { ...input, store, complete }).run();
}
