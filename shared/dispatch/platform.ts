import type { Routines } from '../database/routines.ts';
import type { SchemaGate } from '../database/schema.ts';
import type { LiveFeed } from '../history/log.ts';
import type { EnqueueTogether } from '../jobs/enqueue-together.ts';
import type { KeyScope } from '../jobs/keys.ts';
import type { Chain } from '../jobs/middleware.ts';
import type { Ids, Outbound, Random } from '../lib/ports.ts';
import type { MetricsSource } from '../metrics/metrics.ts';
import type { Publisher } from '../outbox/publish.ts';
import type { relayPass } from '../outbox/relay.ts';
import type { WatchRequest } from '../output/reader.ts';
import type { TokenDeps } from '../output/tokens.ts';
import type { LiveJobs } from '../worker/live-code.ts';
import type { RecoveredJobs } from '../worker/policy.ts';
import type { SqlStoreDeps } from '../worker/sql-store.ts';

/** What one invocation is started for. A task is only a hint: it may get lost, or arrive twice. */
export type Task =
  /** Runs jobs of a queue in one slot. With a `launch_id`, the dispatcher has sent it. Without one, it is a producer's poke. */
  | {
      readonly task: 'work';
      readonly queue: string;
      readonly launch_id?: string | undefined;
      /** The time of a watchdog that the producer has set, in milliseconds since 1970. The worker then needs none of its own. */
      readonly watchdog_at?: number | undefined;
    }
  /** `relay` publishes events of the outbox. `maintenance` goes on with charts and retention. */
  | { readonly task: 'relay' | 'maintenance' };

/** What a commit needs: workers for these queues, the dispatcher at this time (Infinity: never), and perhaps the relay. */
export interface WakeUp {
  readonly queues: readonly string[];
  readonly time: number;
  readonly relay: boolean;
}

/** All that differs between hosts, for one invocation. `createDeps` adds it to what the invocations of a process share. */
export interface Platform {
  /** The owner of this process's leases: the host or function, and the version of the app. */
  readonly workerName: string;
  /** When the host ends this invocation, in local milliseconds. */
  deadline(): number;
  /** Keeps the invocation alive until the task ends, also after the response. The task must not reject. */
  waitUntil(task: Promise<unknown>): void;
  /**
   * Starts one invocation per task, with time and budgets of its own, which calls `runTask`. It does not wait for them.
   *
   * @throws {Error} if a task may not have been sent
   */
  launch(tasks: readonly Task[]): Promise<void>;
  /**
   * Calls `wake` at this time, in local milliseconds. A timer may also fire earlier, and then forget the time: the dispatcher
   * asks for the next one itself.
   *
   * @param keep the time is for a lease that a poll can't see yet, so a timer that fires earlier must not forget it
   * @throws {Error} if the timer may not have been set
   */
  wakeAt(time: number, keep?: boolean): Promise<void>;
  /**
   * Only for a coarse timer. For a time within this many milliseconds, `wakeAt` starts a dispatcher at once, which waits for it
   * as the leader. Undefined: the timer is exact, and runs one dispatcher at a time.
   */
  readonly leaderWaitMs?: number;
  /** The host's cron ticks at least this often, whatever happens to the timer. Undefined: there is no such cron. */
  readonly sweepMs?: number | undefined;
  /** Only for an exact timer. After `wakeAt` has failed, this asks a backup to keep calling it until it succeeds. */
  readonly wakeByBackup?: () => Promise<unknown>;
  /**
   * How many workers may each start a dispatcher when they end. With more workers, the current dispatcher stays and polls for their
   * slots. Default: any number.
   */
  readonly maxWakingWorkers?: number;
  /** This process only adds jobs, so `launch` and `wakeAt` do nothing. Unless it has `forward`, it has nobody to wake. */
  readonly isProducerOnly?: boolean;
  /** The default of `suspendGrace`, on a host that bills the time for which an invocation waits. */
  readonly suspendGraceMs?: number;
  /** How many steps one invocation may run, on a host that limits subrequests. */
  readonly maxSteps?: number;
  /** The slots of this process's own worker (`loop.ts`). Default: each slot is an invocation. */
  readonly worker?: Slots;
  /** Whether one request may await a promise of another, and so share its reads. Cloudflare forbids that. */
  readonly sharesPromises?: boolean;
  /** Lets concurrent calls of `jobs.enqueue` share a statement. Only for a long-running process. */
  readonly enqueueTogether?: EnqueueTogether;
  /** Hands all wake-ups after a commit to another deployment, which runs the jobs. Never rejects. */
  readonly forward?: ((wakeUp: WakeUp) => Promise<void>) | undefined;
  /**
   * Shared by the workers of a process. Leave it out if the host can cancel a single invocation, because that invocation's jobs would
   * stay counted forever.
   */
  readonly recovered?: RecoveredJobs;
  /** Shared in the same way. Leave it out if the host kills an invocation's code when the invocation ends. */
  readonly liveJobs?: LiveJobs;
  /** Runs a function outside of the request's asynchronous context, where a job can start in the process of a request. */
  readonly detach?: <Value>(run: () => Value) => Value;
  /** How long this version of the code counts as running after a tick. Default: a function with a tick every minute. */
  readonly declarer?: Declarer;
  /** How viewers of the dashboard follow the event log. */
  readonly feed: LiveFeed;
  /** Opens the stream of a watched job elsewhere, on a host whose requests cannot share a read. Undefined: there is no such job. */
  readonly openWatch?: (request: WatchRequest) => Promise<ReadableStream<Uint8Array> | undefined>;
  /** Whether the host sends a response only when it is complete. */
  readonly buffersResponses?: boolean;
  /** Where all processes share the metrics, and the feed tells them of changes. Default: each process caches its own. */
  readonly metrics?: MetricsSource;
  /** Limits the requests per caller. Undefined: the host has no shared counter. */
  readonly rateLimit?: RateLimit | undefined;
}

/** Where jobs run, as the dispatcher sees it: in invocations, or in the worker of this process. */
export interface Slots {
  /** The pause after a poll is at least this many times as long as the poll, without its time on the network. */
  readonly pauseFactor: number;
  /** How many pokes a queue needs for this many calls of its handlers. */
  countPokes(calls: number): number;
  /** Returns the pokes that a producer may send now. The dispatcher does the rest. */
  admitPokes(deps: Pick<DispatchDeps, 'clock' | 'sent'>, wanted: Task[]): Task[];
  /** Up to how many due jobs a poll counts per queue. */
  countWanted(deps: DispatchDeps): number;
  /** Decides which of these queues get the free slots. It changes nothing. */
  plan(deps: DispatchDeps, queues: readonly DueQueue[], poll: PollFacts): LaunchPlan;
}

/** What one pass starts, and when it must look again. */
export interface LaunchPlan {
  /** Whether workers are starting, so that the next pass should come soon. */
  readonly isBusy: boolean;
  /** When a backoff ends, in local milliseconds. */
  readonly retryAt: number;
  /** Records the launches, and returns the tasks that the dispatcher must send. */
  start(): Promise<Task[]>;
}

type QueueTime = 'oldest_due_at' | 'launching_until' | 'overdue_since';

/** A row of `leasehold.due_queues`, which explains the columns. */
export type DueQueue = Omit<Routines['due_queues']['row'], QueueTime> &
  Readonly<Record<QueueTime, Date | null>>;

/** What launches and alerts need of a poll. */
export interface PollFacts {
  readonly queues: readonly DueQueue[];
  /** The time of the database's clock. */
  readonly now: Date;
  /** Changes when the event log grows. */
  readonly log_end?: string | null;
  readonly outbox_at?: Date | null;
  /** Changes when a relay claims events. */
  readonly outbox_claims?: string;
  readonly is_schedule_due?: boolean;
}

/** What the dispatcher and its tasks need. */
export interface DispatchDeps extends SqlStoreDeps, Pick<TokenDeps, 'devToken' | 'mount'> {
  readonly ids: Ids;
  readonly random: Random;
  readonly platform: Platform;
  readonly dispatcher: DispatchState;
  readonly sent: SentHints;
  readonly schema: SchemaGate;
  /** Sends the requests of handlers. */
  readonly outbound: Outbound;
  readonly declared?: Declared;
  readonly enqueueHooks?: Chain;
  /** Only with `onAlert`. Each poll calls it, also one that fails, and learns the latest time for the next one (`shared/alerts/`). */
  readonly watchProblems?: (
    deps: DispatchDeps,
    poll: PollFacts | { error: unknown },
  ) => Promise<number>;
  readonly writes?: WriteWatch;
  /** Where the relay publishes events of the outbox. Undefined: this deployment publishes none. */
  readonly publisher?: Publisher;
  readonly use: readonly { readonly relayPass?: typeof relayPass }[];
}

/** Notices that the writes of this process keep failing (`shared/alerts/outage.ts`). */
export interface WriteWatch {
  outage?: Outage;
  /** Takes the outcome of a statement. A success matters only during an outage. Never rejects. */
  record(text: string, failure?: { error: unknown }): Promise<void>;
}

/** The failures of the database that a process has seen lately. Times are local milliseconds. */
export interface Outage {
  readonly since: number;
  /** The latest failure, and the sentences that explain it. */
  failedAt: number;
  cause: string;
  /** How many rounds had a failure, and when the latest began. */
  rounds: number;
  roundAt: number;
  /** What a success must prove to count against these failures. */
  proof: number;
  /** Such a success has followed the latest failure. */
  hasSucceeded?: boolean;
  /** It is more than a blip, and no such success has followed the latest failure. */
  isFailing?: boolean;
  /** The latest call of `onAlert`. */
  sent?: { id: string; status: string; at: number; isDelivered: boolean };
}

/** What the dispatcher remembers between the invocations of a process. All of it may be lost. Times are local milliseconds. */
export interface DispatchState {
  tick:
    | { readonly state: 'due' }
    /** Until then, a wake-up only dispatches. */
    | { readonly state: 'done'; readonly until: number }
    /** Another version of the code may be gone at `recheckAt`, so a tick is needed then even if no job is due. */
    | { readonly state: 'deploying'; readonly until: number; readonly recheckAt: number }
    /** Ticks have been failing `since` then. The next one is due at `until`. */
    | { readonly state: 'failed'; readonly until: number; readonly since: number };
  activity: Activity;
  /** By queue, for those that have work. */
  launched: ReadonlyMap<string, Launched>;
  relay: Launched | undefined;
}

/** What a process knows before its first pass. */
export function createDispatchState(): Pick<DispatchDeps, 'dispatcher' | 'sent'> {
  return {
    dispatcher: {
      tick: { state: 'due' },
      activity: { load: 'idle', changedAt: 0, minPauseMs: 0 },
      launched: new Map(),
      relay: undefined,
    },
    sent: { pokes: [], watchdogs: [] },
  };
}

/** The latest launches for a queue, or of the relay. */
export interface Launched {
  readonly at: number;
  readonly count: number;
  /** What the poll before these launches saw, and since when launches have failed to change that. */
  readonly seen: string;
  readonly since: number;
}

/** The top of `dispatcher.ts` explains these. */
export type Load = 'idle' | 'maintenance' | 'backlog';

/** What the latest pass has seen. The pause before the next one follows from it. */
export interface Activity {
  readonly load: Load;
  readonly logEnd?: string | null;
  /** When the event log last grew, or work fell due. */
  readonly changedAt: number;
  readonly minPauseMs: number;
  /** The round trip to the database. */
  readonly networkMs?: number;
}

/** The wake-ups that a process has sent lately, so that it does not repeat them for each job. All of it may be lost. */
export interface SentHints {
  /** The poked workers that count against `MAX_POKED_WORKERS`, and until when. `isRunning`: in this process. */
  pokes: { until: number; isRunning?: true }[];
  /** The times of the watchdogs that are known to be set. */
  watchdogs: readonly number[];
}

/** The process that declares schedules and limits. */
export interface Declarer {
  /** Names the process. Default: one name for all functions that cannot report their end. */
  readonly process?: string;
  /** How long it counts as running without another call. Null: it stops now. Default: 0, so the next version replaces it. */
  readonly seconds?: number | null;
}

export type DeclareDeps = Pick<DispatchDeps, 'sql' | 'log' | 'environment' | 'build'>;

/** The schedules and limits that the app's code declares (`declarations.ts`). */
export interface Declared extends KeyScope {
  /** A hash of the declarations, so that the wake-up timer notices a deploy without a query. */
  readonly hash: number;
  hasSettings?(queue: string): boolean;
  /** Whether this app must not run the queue, because another app owns one of its job types. */
  isRefused?(queue: string): boolean;
  /** The settings that a job copies when it is added, by its queue. */
  readonly forJobs?: ReadonlyMap<string | undefined, object>;
  /**
   * Runs a claim once the declarations are stored, so that their limits apply to the first job, also after a reset of the database.
   *
   * @param claimer `wake` is called if the dispatcher has work now
   * @param claim gets the argument `declared` of `leasehold.claim_as_app`
   * @throws {LeaseholdError} if they cannot be stored, and the code has settings for this queue
   */
  guardClaim?<Claimed>(
    deps: DeclareDeps,
    claimer: { queue: string; declarer?: Declarer | undefined; wake: () => void },
    claim: (declared?: string) => Promise<Claimed>,
  ): Promise<Claimed>;
  /** Tells the database which types have an `onCancel`, once per process: a cancel or a replacement may come before any claim. */
  applyOnCancel?(deps: DeclareDeps): Promise<void>;
  /**
   * Tells the database that this code runs, and writes what has changed. Each tick calls it.
   *
   * @param declarer default: a function with a tick every minute
   * @returns in how many milliseconds to call it again, because another version of the code may be gone by then
   */
  apply(deps: DeclareDeps, declarer?: Declarer): Promise<number | null | undefined>;
}

/** A call that a rate limit may reject. */
export interface RateLimitedCall {
  /** Subject of the token. For a watch token or a signal URL: `watch:` or `signal:`, and the id of its job. */
  readonly actor: string;
  readonly method: string;
  /** Pattern of the path, such as `/v1/jobs/:id`. */
  readonly route: string;
}

export type RateVerdict =
  { readonly outcome: 'allow' } | { readonly outcome: 'deny'; readonly retryAfterSeconds: number };

/**
 * Limits the requests per caller, after sign-in and before the database. On Cloudflare it uses the rate limiting binding of
 * Workers. Platforms whose processes share no counter have no rate limit.
 *
 * If `check` throws, the call is allowed: a broken limiter must not stop the queue.
 */
export interface RateLimit {
  check(call: RateLimitedCall): Promise<RateVerdict>;
}
