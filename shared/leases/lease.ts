/**
 * A lease as its holder sees it.
 *
 * - `LocalLease` knows how long it lasts.
 * - `Heartbeats` renews it, from the start of the handler until its report is stored, and says when the handler must stop.
 *   `Progress` says whether it may.
 * - `confirmLease` renews it before the handler begins, if the claim was slow.
 * - `sendUntilKnown` repeats a write while it lasts.
 */
import type { StopReason } from '../jobs/errors.ts';
import type { JobProgress } from '../jobs/job-status.ts';
import { toStorableResult } from '../jobs/payload.ts';
import { pause, waitAtMost, waitFields } from '../lib/async.ts';
import { errorFields, isRejection, LeaseholdError } from '../lib/errors.ts';
import { isJsonObject, safeText, utf8Bytes } from '../lib/json.ts';
import type { JsonObject } from '../lib/json.ts';
import {
  LEASE_MARGIN_MS,
  MAX_LEASE_SECONDS,
  MAX_PROGRESS_BYTES,
  MAX_PROGRESS_CHARS,
  MIN_LEASE_SECONDS,
  REPORT_RETRY_MS,
} from '../lib/limits.ts';
import type { Clock, Timer, WaitPorts } from '../lib/ports.ts';
import type { Heartbeat } from './store.ts';

/** Shortest pause between two heartbeats, even for a very short lease. */
const MIN_BEAT_INTERVAL_MS = 200;
/** While a heartbeat is withheld, the worker checks this often for new progress. */
const RECHECK_MS = 1000;

/**
 * The worker's own copy of its lease. Only the database clock decides who holds a lease. This copy always ends a little
 * earlier, because we count the remaining time from when we *sent* the request. So our clock need not match the database's.
 */
export class LocalLease {
  /** The writes to the job's row that are in flight. */
  writes: Set<Promise<unknown>> | undefined;
  /** Set while a transaction of the handler must be the only writer of that row (`transaction/isolation.ts`). */
  exclusive: Promise<void> | undefined;
  #grantedAt: number;
  #remainingMs: number;

  /**
   * @param sentAt local milliseconds when the claim was sent
   * @param remainingMs left on the lease by the database clock
   */
  constructor(sentAt: number, remainingMs: number) {
    this.#grantedAt = sentAt;
    this.#remainingMs = remainingMs;
  }

  /** Call this when the database has confirmed a heartbeat or a step. */
  renew(sentAt: number, remainingMs: number): void {
    this.#grantedAt = sentAt;
    this.#remainingMs = remainingMs;
  }

  /** Runs something that changes the job's row, such as a heartbeat or a checkpoint, as soon as no transaction forbids that. */
  write<Value>(send: () => Promise<Value>): Promise<Value> {
    if (this.exclusive) return this.exclusive.then(() => this.write(send));
    const sending = send();
    const writes = (this.writes ??= new Set()).add(sending);
    const remove = () => writes.delete(sending);
    sending.then(remove, remove);
    return sending;
  }

  /** What was left of the lease when it was granted, in milliseconds. */
  get lengthMs(): number {
    return this.#remainingMs;
  }

  /** Local milliseconds at which the work must stop: the end of the lease minus a margin. */
  get stopAt(): number {
    return this.#grantedAt + this.#remainingMs - this.marginMs;
  }

  get marginMs(): number {
    return Math.min(LEASE_MARGIN_MS, this.#remainingMs / 10);
  }

  /** Local milliseconds at which the next heartbeat is due. */
  get nextBeatAt(): number {
    return this.#grantedAt + this.beatInterval;
  }

  /** Milliseconds between two heartbeats: a third of the lease. */
  get beatInterval(): number {
    return Math.max(MIN_BEAT_INTERVAL_MS, this.#remainingMs / 3);
  }
}

/** The longest lease, in seconds, that ends with the invocation. If the host ends the function at its time limit, its job is due at once. */
export function leaseAtMost(now: number, deadline: number): number {
  const secondsLeft = Math.floor((deadline - now) / 1000);
  return Math.min(Math.max(secondsLeft, MIN_LEASE_SECONDS), MAX_LEASE_SECONDS);
}

/**
 * The proof of progress in a heartbeat: a higher `step`, or another `progress`. The database renews a lease only with one of
 * them, which makes heartbeats idempotent. `step` only numbers the heartbeats; it has nothing to do with `shared/steps/`.
 */
export interface Evidence {
  readonly step: number;
  readonly progress?: string;
}

interface KeepLeaseInput extends WaitPorts {
  /** Sends one heartbeat. */
  readonly heartbeat: (evidence: Evidence, signal: AbortSignal) => Promise<Heartbeat>;
  readonly local: LocalLease;
  readonly progress: Progress;
  /** Returns the number of the next heartbeat. */
  readonly count: () => number;
  /** Local milliseconds at which the heartbeats end, even if the lease lasts longer. */
  readonly deadlineAt: number;
}

type HeartbeatsInput = Omit<KeepLeaseInput, 'deadlineAt'> & {
  /** Called when the heartbeats end by themselves. */
  readonly onStop: (reason: StopReason) => void;
};

/** The heartbeats of one attempt. Most jobs are reported before the first one is due, and so cost only one timer. */
export class Heartbeats {
  readonly #input: HeartbeatsInput;
  #deadlineAt = 0;
  #cancelTimer: (() => void) | undefined;
  #running: AbortController | undefined;

  constructor(input: HeartbeatsInput) {
    this.#input = input;
  }

  /** Starts the heartbeats, or moves their end to a later time, in local milliseconds. */
  keepUntil(deadlineAt: number): void {
    const { clock, timer, local, onStop } = this.#input;
    this.#deadlineAt = deadlineAt;
    if (this.#running !== undefined) this.stop();
    const firstCheckAt = Math.min(local.nextBeatAt, local.stopAt, deadlineAt);
    this.#cancelTimer ??= timer.after(Math.max(0, firstCheckAt - clock.now()), () => {
      const { signal } = (this.#running = new AbortController());
      void keepLease({ ...this.#input, deadlineAt: this.#deadlineAt }, signal).then(
        (reason) => reason && !signal.aborted && onStop(reason),
      );
    });
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#running?.abort();
    this.#cancelTimer = this.#running = undefined;
  }
}

/**
 * Renews the lease, as far as `progress` allows. It sends a heartbeat after each third of the lease.
 *
 * - The database says `lease_lost`: the handler must stop at once, and no further heartbeat is sent.
 * - The database says that the job was cancelled: the handler must stop too. The lease is still valid, so that the attempt
 *   can be reported.
 * - A heartbeat gets no response: the handler continues, and the heartbeat is repeated until our copy of the lease ends.
 *
 * Heartbeats never extend `deadlineAt`.
 *
 * @param ended ends the heartbeats
 * @returns why the handler must stop, or undefined if `ended` fired first
 */
async function keepLease(
  input: KeepLeaseInput,
  ended: AbortSignal,
): Promise<StopReason | undefined> {
  const { clock, timer, local, progress, log } = input;
  let beatAt = local.nextBeatAt;
  let isWithheld = false;

  while (!ended.aborted) {
    const wakeAt = Math.min(beatAt, local.stopAt, input.deadlineAt);
    if (!(await pause(timer, wakeAt - clock.now(), ended))) return undefined;
    const now = clock.now();
    if (now >= input.deadlineAt) return 'run_deadline_exceeded';
    if (now >= local.stopAt) return isWithheld ? 'no_progress' : 'lease_expired';
    // A step may have renewed the lease meanwhile.
    beatAt = Math.max(beatAt, local.nextBeatAt);
    // Look again instead of waiting for the transaction, which renews or ends the lease if it commits.
    if (local.exclusive) beatAt = Math.max(beatAt, now + local.beatInterval / 10);
    if (now < beatAt) continue;

    if (!progress.hasEvidence()) {
      if (!isWithheld) log.warn('heartbeat_withheld');
      isWithheld = true;
      // The handler may report progress at any time, so check again soon.
      beatAt = now + Math.min(local.beatInterval, RECHECK_MS);
      continue;
    }
    isWithheld = false;
    const stop = await local.write(() =>
      beat(input, { step: input.count(), ...progress.takeEvidence() }, ended),
    );
    if (stop !== 'held') return stop;
    beatAt = local.nextBeatAt;
  }
  return undefined;
}

/** Sends one heartbeat and repeats it until it gets a response or time is up. Repeats have the same number. */
async function beat(
  input: KeepLeaseInput,
  evidence: Evidence,
  ended: AbortSignal,
): Promise<StopReason | 'held' | undefined> {
  const { clock, timer, local, log } = input;
  let failed = false;
  for (;;) {
    const sentAt = clock.now();
    const stopAt = Math.min(local.stopAt, input.deadlineAt);
    const response = await sendHedged(
      timer,
      stopAt - sentAt,
      (signal) => input.heartbeat(evidence, signal),
      ended,
    );
    if (response.kind === 'aborted') return undefined;
    if (response.kind === 'value') {
      if (response.value.outcome === 'lease_lost') return 'lease_lost';
      if (failed) log.info('heartbeat_recovered');
      local.renew(sentAt, Number(response.value.lease_remaining_ms));
      return response.value.cancel_requested ? 'cancelled' : 'held';
    }
    if (!failed) log.warn('heartbeat_failed', waitFields(response));
    failed = true;
    const retryAt = Math.min(clock.now() + REPORT_RETRY_MS, stopAt);
    if (!(await pause(timer, retryAt - clock.now(), ended))) return undefined;
    if (clock.now() >= input.deadlineAt) return 'run_deadline_exceeded';
    if (clock.now() >= local.stopAt) return 'lease_expired';
  }
}

/**
 * A connection can go silent without closing, and the driver would wait longer than the lease lasts. So the request is hedged:
 * it is sent again after each quarter of `timeoutMs`. Earlier tries go on, because the database may only be slow.
 */
function sendHedged<Value>(
  timer: Timer,
  timeoutMs: number,
  send: (signal: AbortSignal) => Promise<Value>,
  ended?: AbortSignal,
) {
  let cancel: (() => void) | undefined;
  const sendAll = (signal: AbortSignal): Promise<Value> =>
    new Promise((resolve, reject) => {
      cancel = timer.after(
        timeoutMs / 4 + MIN_BEAT_INTERVAL_MS,
        () => void sendAll(signal).then(resolve, reject),
      );
      send(signal).then(resolve, reject);
    });
  return waitAtMost(timer, timeoutMs, sendAll, ended).finally(() => cancel?.());
}

interface ConfirmLeaseInput extends WaitPorts {
  /** Our copy of the lease, counted from when the claim was sent. This function renews it. */
  readonly local: LocalLease;
  /** Local milliseconds after which it would be too late to begin. */
  readonly until: number;
  /** Renews the lease. Returns the milliseconds left on it, or undefined if the lease is lost. */
  readonly renew: (signal: AbortSignal) => Promise<number | undefined>;
}

/**
 * Checks that we still hold the lease after a claim whose response came late. By then the lease may have ended, and another
 * worker may hold the job. So we renew the lease, and begin only after the database has confirmed it.
 *
 * @returns whether we hold the lease; also false if no response came before the lease must have ended
 * @example if (!(await confirmLease({ clock, timer, log, local, until, renew }))) return;
 */
export async function confirmLease(input: ConfirmLeaseInput): Promise<boolean> {
  const { clock, timer, log, local } = input;
  // The database measured the remaining time before its response arrived, so the lease cannot last longer than this.
  let endsAt = Math.min(clock.now() + local.lengthMs, input.until);
  while (clock.now() < endsAt) {
    const sentAt = clock.now();
    const response = await sendHedged(timer, endsAt - sentAt, input.renew);
    if (response.kind !== 'value') {
      log.warn('lease_not_confirmed', waitFields(response));
      if (!(await pause(timer, Math.min(REPORT_RETRY_MS, endsAt - clock.now())))) return false;
      continue;
    }
    if (response.value === undefined) return false;
    local.renew(sentAt, response.value);
    if (clock.now() < local.stopAt) return true;
    endsAt = Math.min(clock.now() + local.lengthMs, input.until);
  }
  return false;
}

/**
 * Tracks the progress of a handler. If the handler declares `progressEvery`, its lease is renewed only within that time,
 * or after new progress. So if it hangs, its lease runs out, even though its process is alive. The lease of any other handler
 * is renewed until its timeout.
 */
export class Progress {
  readonly #clock: Clock;
  #everyMs: number;
  #marker: string | undefined;
  #last: string | undefined;
  #movedAt: number;
  #moves = 0;
  #movesSent = 0;

  constructor(clock: Clock, everySeconds: number | undefined) {
    this.#clock = clock;
    this.#everyMs = (everySeconds ?? Infinity) * 1000;
    this.#movedAt = clock.now();
  }

  /** Takes the arguments of `ctx.progress`. Returns undefined if they are the same as last time, which doesn't count as progress. */
  report(...args: unknown[]): (JobProgress & JsonObject) | undefined {
    const object = args.find((one) => typeof one === 'object');
    const [value, label] = args.filter((one) => typeof one !== 'object');
    const data = object ? toProgressData(object) : undefined;
    const fraction = typeof value === 'number' && value >= 0 && value <= 1 ? value : null;
    const given = label ?? (fraction === null ? value : undefined);
    const text = given === undefined ? null : safeText(given, MAX_PROGRESS_CHARS);
    const marker = text ?? (fraction === null ? undefined : `${Math.floor(fraction * 100)} %`);
    const all = JSON.stringify([String(value), marker, data]);
    if (all === this.#last) return undefined;
    this.#marker = marker;
    this.#last = all;
    this.move();
    return { fraction, text, ...(data && { data }) };
  }

  /** Reports progress without a new marker, such as a finished step. */
  move(): void {
    this.#movedAt = this.#clock.now();
    this.#moves += 1;
  }

  /** An ended handler reports no progress, but the lease must last until the report is stored. So lift the limit. */
  end(): void {
    this.#everyMs = Infinity;
  }

  /** Whether the lease may be renewed now. */
  hasEvidence(): boolean {
    return this.#moves > this.#movesSent || this.#clock.now() - this.#movedAt < this.#everyMs;
  }

  /** Returns the progress for the next heartbeat, and marks it as sent, so that it counts only once. */
  takeEvidence(): { readonly progress?: string } {
    this.#movesSent = this.#moves;
    return this.#marker === undefined ? {} : { progress: this.#marker };
  }
}

/**
 * Sends a report or a checkpoint, and retries it while its outcome is unknown. The outcome `unknown` means that no response
 * came, so the database may or may not have stored the report.
 *
 * @param getUntil returns the local milliseconds after which it is not repeated. Heartbeats may move them
 * @throws {LeaseholdError} if the database rejects the report
 */
export async function sendUntilKnown<Outcome>(
  { clock, timer, log }: WaitPorts,
  getUntil: () => number,
  send: () => Promise<Outcome>,
): Promise<Outcome | { readonly outcome: 'unknown' }> {
  for (;;) {
    try {
      return await send();
    } catch (error) {
      if (isRejection(error)) throw error;
      const again = clock.now() + REPORT_RETRY_MS < getUntil();
      log.warn('report_failed', { ...errorFields(error), again });
      if (!again || !(await pause(timer, REPORT_RETRY_MS))) return { outcome: 'unknown' };
    }
  }
}

function toProgressData(object: object): JsonObject {
  const { result = null } = toStorableResult(object, 'ignore');
  if (isJsonObject(result) && utf8Bytes(JSON.stringify(result)) <= MAX_PROGRESS_BYTES)
    return result;
  const message =
    'The data of "progress" must be a JSON object of at most 4 KiB. Use "stream" for more.';
  throw new LeaseholdError('invalid_request', message);
}
