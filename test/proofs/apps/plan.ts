/** An app as plain data: its queues, its jobs and what they do, who adds them, and what disturbs them. */
import type { Duration, EnqueueOptions, JoinOptions } from 'leasehold';
import type { NodeOptions } from 'leasehold/node';

import type { SourceKind } from '../source.ts';

export interface Plan {
  readonly seed: number;
  readonly features: readonly string[];
  name?: string;
  /** Set by the stage, if another app runs in the same database. It is also the suffix of the app's own tables. */
  readonly schema?: string | undefined;
  readonly queues: Record<Queue, QueueSettings>;
  /** The queue whose jobs name a tenant instead of an ordering key. */
  fairQueue?: Queue;
  readonly jobs: PlannedJob[];
  /** One round after another. The producers of a round overlap. */
  readonly rounds: Producer[][];
  readonly disturbances: Disturbance[];
  readonly hooks: ('onDead' | 'onCancel')[];
  readonly middleware: (
    'passes' | 'throwsBefore' | 'throwsAfter' | 'asksWillRetry' | 'mapsErrors'
  )[];
  defaults?: QueueSettings;
  /** The limits in the definitions. */
  readonly limits: Record<
    Type,
    {
      timeout?: Duration;
      progressEvery?: Duration;
      internal?: true;
      maxErrors?: number;
      maxCrashes?: number;
    }
  >;
  /** If it is set, the app runs as functions that live for this many seconds. */
  maxDuration?: number;
  /** Definitions without a `timeout` in `limits` ask for more than a function has. */
  hasLongTimeouts?: boolean;
  /** If it is set, the app has the limits of `Use`. This is the concurrency of `seats` and `lines`. */
  permits?: number;
  /** Each definition has a schema for its result, which counts how often it was applied. */
  parsesResults?: boolean;
  losesResponses?: boolean;
  workers: number;
  /** The slots of each worker. */
  slots?: number;
  /** The slots of each queue in a process. */
  queueSlots?: number;
  /** Without polls, a lost wake-up stops the app. */
  hasNoPolls?: boolean;
  /** The app cancels, reschedules and signals in a transaction: one of Leasehold, or one that it opens itself. */
  actsIn?: 'ours' | 'its own';
  /** The app passes lists to `cancel` and to a named `publish`. */
  passesLists?: boolean;
  /** Replies and withdrawals are published in SQL, by a producer that lacks their definitions. */
  publishesInSql?: boolean;
  /** Whenever the app is at rest, it tries dry runs and expected counts on its jobs. */
  countsFirst?: boolean;
  /** A signal names its job by a key, if it has one. */
  signalsByKey?: boolean;
  sharesPool?: boolean;
  retriesDeadJobs?: boolean;
  /** At its end, the app deletes all jobs that it has added. */
  deletes?: boolean;
  /** The app follows the jobs of its producers with `jobs.watch`. */
  watches?: boolean;
  /** The first round is added before any worker has started. Functions always begin like that. */
  isCold?: boolean;
  /** If it is set, the app has a job that repeats itself, and that adds its successor in this way. */
  poller?: 'finish' | 'named';
  /** If it is set, the app has a job that reads its list outside of steps. */
  digest?: 'plain' | 'wrapped';
  /** If it is set, the app runs some jobs again once they have succeeded, with these options. */
  backfill?: { readonly perSecond?: number; readonly orderingKey?: string };
  /** Nothing names the deploy. */
  hasNoVersion?: boolean;
  /** If there are any, an earlier version adds the first round. Its worker runs until the disturbance `retire`, if the plan has one. */
  readonly changes: Change[];
}

/**
 * What the earlier version has: other queues, a schema that rejects a field, only payload version 1,
 * a schema that drops a field, other steps, other signals, a cron line, or tighter limits.
 */
export type Change =
  'queue' | 'schema' | 'version' | 'field' | 'steps' | 'wait' | 'cron' | 'limits';
export const OLD_PREFIX = 'old-';

export const QUEUE_BY_TYPE = { mail: 'main', sync: 'main', report: 'side', bulk: 'side' } as const;
export type Type = keyof typeof QUEUE_BY_TYPE;
export type Queue = (typeof QUEUE_BY_TYPE)[Type];
export type QueueSettings = Mutable<NonNullable<NonNullable<NodeOptions['queues']>[string]>>;
type Mutable<Value> = { -readonly [Key in keyof Value]: Value[Key] };

/** One key of a limit. Jobs take `seats`, steps take `lines`, and both take the rate `units`. */
export interface Use {
  readonly name: 'seats' | 'lines' | 'units';
  readonly key: string;
  readonly cost: number;
  readonly actual?: number;
}
export const UNITS_PER_SECOND = 8;
export const BURST = 3;
export const SHORT_LEASE_MS = 3000;

export interface PlannedJob {
  readonly name: string;
  /** `bulk` runs in batches, and so has no steps. */
  type: Type;
  /** A job has children only on the next level, and each level has its own keys. So no plan waits for itself. */
  readonly level: number;
  tenant?: string;
  uses?: readonly Use[];
  /** What each of its steps takes, unless that loses a race. */
  stepUses?: readonly Use[];
  options: Mutable<EnqueueOptions>;
  readonly script: Action[];
  /** What the job writes in `ctx.finish`. */
  finish?: Write[];
  /** The level of `finish` and `ctx.transaction`, and whether their options or their callbacks set it. */
  isolation?: { readonly level: 'repeatable read' | 'serializable'; readonly isOption: boolean };
  /** Those callbacks write their last row as a role that has no rights in Leasehold. */
  setsRole?: boolean;
  /** Those callbacks also use up a source of rows, and lose their connection the first time. */
  imports?: Import;
  /** The first callback of `finish` outlives the job's timeout. */
  finishOverrun?: Overrun;
  /** The callback of `finish` adds letters, and fails halfway the first time. */
  finishFansOut?: boolean;
  resultBytes?: number;
  signalBytes?: number;
  /** Its transient errors are `RetryAfter`, with this text of a header. */
  retryAfter?: string;
  /** It goes into the payload and the result. */
  text?: string;
  /** The key of the event that cancels it. */
  cancelKey?: string;
}

export interface Import {
  readonly from: SourceKind;
  /** Who closes the connection. */
  readonly cut: 'server' | 'network';
}

export interface Overrun {
  /** Whose timeout the code outlives. */
  readonly limit: 'job' | 'step';
  /** How it then tries to add a job. */
  readonly way: Way;
  /** In a transaction, it hangs in a statement instead of between two. */
  readonly isInStatement: boolean;
}

/** How a handler adds letters. With `own table`, it records each one in the same `jobs.transaction`. */
export const WAYS = [
  'ctx.enqueue',
  'jobs.enqueue',
  'ctx.publish',
  'jobs.publish',
  'list',
  'own table',
] as const;
export type Way = (typeof WAYS)[number];
/** The guide's ways to add each letter once, although the handler is retried. */
export type Cure = 'finish' | 'named' | 'uniqueKey';

export type Action = Deed & {
  /** It begins together with the action before it. */
  isParallel?: boolean;
  /** It races a call that never ends. */
  race?: {
    readonly with: 'race' | 'any' | 'ctx.race';
    readonly loser: 'sleep' | 'step';
    readonly maxAttempts?: number;
  };
};

type Deed =
  | { readonly do: 'work'; readonly ms: number }
  | {
      readonly do: 'step';
      readonly name: string;
      readonly ms: number;
      failures?: number;
      isPermanent?: boolean;
      speaks?: boolean;
      options?: {
        readonly backoff?: Duration;
        readonly timeout?: Duration;
        readonly maxAttempts?: number;
        /** The handler rejects the result of its first run. */
        readonly provisional?: true;
      };
      /** Its first run goes on until its time-out. */
      hangs?: boolean;
      /** Its first run calls a step, which ends the job. */
      nests?: boolean;
      /** What the new version has done to it. `unmarked` is a rename without `renamedFrom`. */
      readonly change?: 'renamed' | 'unmarked' | 'inserted' | 'removed';
    }
  /** A step without its `await`, whose first run may fail. */
  | { readonly do: 'forget'; readonly ms: number; readonly failures: number }
  /** The step `ship` fails for good, and `catch` runs the step `undo`. If `ship` ran once more, it would succeed. */
  | { readonly do: 'saga'; readonly isPermanent: boolean; readonly rethrows: boolean }
  /** A loop that returns early when its signal fires. With `stalls`, its first run gets nowhere until then. */
  | { readonly do: 'copy'; isStep: boolean; stalls?: boolean }
  /** Code outside of steps and then a step, beside a wait that nobody ends. */
  | { readonly do: 'lookup'; readonly ms: number }
  | { readonly do: 'transaction'; readonly writes: Write[]; overrun?: Overrun }
  /** Its first run outlives a timeout. */
  | { readonly do: 'outlive'; isStep: boolean; readonly overrun: Overrun }
  /** Its first run leaves a promise behind, which adds a letter after the attempt has ended in whatever way. */
  | { readonly do: 'linger'; readonly way: Way }
  /** Its first run fails after half of its letters. */
  | { readonly do: 'fanOut'; isStep: boolean; readonly way: Way | Exclude<Cure, 'finish'> }
  | { readonly do: 'add'; readonly job: string; readonly as: 'job' | 'list' | 'event' }
  | { readonly do: 'sleep'; readonly time: Duration; readonly change?: 'renamed' | 'unmarked' }
  | { readonly do: 'waitFor'; readonly timeout?: Duration; isEvent?: boolean; hasSince?: boolean }
  | { readonly do: 'askPerson' }
  | { readonly do: 'spawn'; readonly children: readonly string[] }
  | { readonly do: 'call'; readonly children: readonly [string] }
  | { readonly do: 'join'; options?: JoinOptions }
  | { readonly do: 'log' | 'stream'; readonly text: string }
  | { readonly do: 'fail'; readonly times: number; readonly isPermanent?: boolean }
  | { readonly do: 'snooze'; readonly time: Duration };

/** One statement of a transaction. A transaction writes at most one `row`, so the app has no deadlock of its own. */
export type Write =
  | { readonly add: string; isUndone?: boolean }
  | { readonly row: number }
  | { readonly pauseMs: number };

export interface Producer {
  way: 'enqueue' | 'enqueueList' | 'publishList' | 'transaction';
  readonly writes: Write[];
  /** The app opens the transaction itself, and passes `{ tx }`. */
  passesTx?: boolean;
  rollsBack?: boolean;
  isRepeatableRead?: boolean;
}

/** It comes when the app has taken this many notes, or has become quiet. */
export type Disturbance = { readonly afterNotes: number } & (
  | { readonly do: 'cancel' | 'signal' | 'answer' | 'reschedule'; readonly job: string }
  | { readonly do: 'byKey'; readonly job: string; readonly unlessStarted: boolean }
  | { readonly do: 'cancelTag'; readonly tag: string }
  | { readonly do: 'retryTag'; readonly tag: string }
  | { readonly do: 'cancelOn'; readonly key: string }
  | { readonly do: 'setLimits'; readonly ms: number }
  | { readonly do: 'pause'; readonly queue: Queue; readonly ms: number }
  | {
      readonly do: 'configure';
      readonly queue: Queue;
      readonly ms: number;
      readonly during: QueueSettings;
      readonly after: QueueSettings;
    }
  | { readonly do: 'retry' | 'restart' | 'kill' | 'retire' | 'schedule' }
);

/** A wait of this length ends only when the app ends it. It does so when all else has come to rest. */
export const LONG = '1 hour';
/** The message of each error that the plan asks for. */
export const PLANNED = 'planned';
export const CRON_SECRET = 'only-for-random-apps';
export const ROWS = 2;
export const IMPORTED_ROWS = 6;
export const STEP_TIMEOUT_MS = 1000;
/** The type of the jobs that call a provider with their idempotency key. They aren't among the jobs of a plan. */
export const LETTER = 'letter';
/** Ann gets two letters on purpose. Each half begins with her, so a handler that resumes makes the same first call. */
export const RECIPIENTS = ['ann', 'bob', 'ann', 'eve'];
/** The row of code that we have given up. The recipient of late code is this word and its job's id. */
export const LATE = 'late';
/** The type of the jobs of `poller`. They aren't among the jobs of a plan either. */
export const POLL = 'poll';
export const POLLS = 3;
/** The type of the jobs of `backfill`, which aren't among the jobs of a plan. */
export const PRINT = 'print';

/** The type of the job of `digest`, which isn't among the jobs of a plan. */
export const DIGEST = 'digest';
export const DIGEST_ROWS = [1, 2, 3];
/** Ends the name that a renamed step has in the earlier version. */
export const OLD_SUFFIX = ' before';
const FAIR_PLACES = 10;

/** How many jobs of one key may run at once. */
export function getKeyConcurrency({ queues, fairQueue }: Plan, queue: Queue): number {
  return queues[queue].keyConcurrency ?? (queue === fairQueue ? FAIR_PLACES : 1);
}

export function getJob({ jobs }: Plan, name: string): PlannedJob {
  const job = jobs.find((one) => one.name === name);
  if (job === undefined) throw new Error(`The plan has no job "${name}".`);
  return job;
}

export function findAction<Kind extends Action['do']>(
  { script }: PlannedJob,
  kind: Kind,
): (Action & { do: Kind }) | undefined {
  return script.find((action): action is Action & { do: Kind } => action.do === kind);
}

export function isInOneVersion(action: Action): boolean {
  return action.do === 'step' && (action.change === 'inserted' || action.change === 'removed');
}

export function getOverruns({ script, finishOverrun }: PlannedJob): Overrun[] {
  const overruns = script.map((action) => ('overrun' in action ? action.overrun : undefined));
  return [...overruns, finishOverrun].filter((overrun) => overrun !== undefined);
}

export function getFanOut(job: PlannedJob): Way | Cure | undefined {
  return job.finishFansOut ? 'finish' : findAction(job, 'fanOut')?.way;
}

export function getSignalPayload({ signalBytes }: PlannedJob): string | undefined {
  return signalBytes === undefined ? undefined : 'x'.repeat(signalBytes);
}

export function getChildren({ script }: PlannedJob): string[] {
  return script.flatMap((action) => ('children' in action ? action.children : []));
}

export function getAdded(writes: readonly Write[]): string[] {
  return writes.flatMap((write) => ('add' in write ? [write.add] : []));
}

/** The keys that only one job can have. Those who add the same one may wait for each other. */
export function getExclusiveKeys(plan: Plan, names: readonly string[]): string[] {
  return names.flatMap((name) => {
    const { type, options } = getJob(plan, name);
    return [
      options.dedupKey && `dedup ${QUEUE_BY_TYPE[type]} ${options.dedupKey}`,
      options.uniqueKey && `unique ${type} ${options.uniqueKey}`,
      options.debounce && `debounce ${type} ${options.debounce.key}`,
    ].filter((key) => key !== undefined);
  });
}

export interface Result {
  readonly name: string;
  readonly steps: readonly string[];
  readonly filler: string;
}

/** What the job returns and says in an undisturbed run. */
export function getExpected({ name, script, resultBytes = 0, text = '' }: PlannedJob): {
  readonly result: Result;
  readonly text: string;
  readonly lines: readonly string[];
} {
  const steps = script.flatMap((action) =>
    action.do === 'step' ? [`${name} ${action.name}`] : [],
  );
  const said = (kind: 'log' | 'stream'): string[] =>
    script.flatMap((action) => {
      if (action.do === 'step') return action.speaks === true ? [action.name] : [];
      return action.do === kind ? [action.text] : [];
    });
  return {
    result: { name, steps, filler: text + 'x'.repeat(resultBytes) },
    text: said('stream').join(''),
    lines: said('log'),
  };
}

/** Whether both the job and its steps take a permit, which the engine must reject. */
export function takesSecondPermit({ uses = [], stepUses = [] }: PlannedJob): boolean {
  return [uses, stepUses].every((list) => list.some(({ name }) => name !== 'units'));
}
