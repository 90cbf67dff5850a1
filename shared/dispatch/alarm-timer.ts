import { waitAtMost, waitFields } from '../lib/async.ts';
import {
  FAILED_TICK_MS,
  MAX_RETRY_MS,
  MAX_TICK_MS,
  TIMER_GAP_MS,
  WAKE_STUCK_MS,
} from '../lib/limits.ts';
import type { WaitPorts } from '../lib/ports.ts';

/** Key-value storage with a single alarm, such as a Durable Object's storage. */
export interface AlarmStorage {
  get<Value = unknown>(key: string): Promise<Value | undefined>;
  put<Value>(key: string, value: Value): Promise<void>;
  /** Returns the time the alarm will fire, or null if it isn't set or is currently firing. */
  getAlarm(): Promise<number | null>;
  setAlarm(at: number): Promise<void>;
  deleteAlarm(): Promise<void>;
}

interface AlarmTimerOptions extends WaitPorts {
  readonly storage: AlarmStorage;
  /**
   * Runs a dispatcher tick. Before it returns, the tick schedules its next wake-up on this timer. To save an alarm, it may
   * then handle that wake-up too, with `peek` and `take`.
   */
  readonly tick: (signal: AbortSignal) => Promise<void>;
  /**
   * Returns the interval of the safety sweep in milliseconds, or undefined if there is no sweep. The dispatcher runs at least
   * this often, even if no wake-up was requested.
   */
  readonly sweepMs: () => number | undefined;
}

/** The state that the timer stores in addition to its alarm. */
interface State {
  /**
   * Whether an alarm should be set. We don't store the alarm's time, because that would double the number of writes that
   * Cloudflare bills for.
   */
  readonly isSet: boolean;
  /**
   * The wake-up times that were requested with `keep`. Unlike other requests, they aren't discarded when the timer fires earlier.
   */
  readonly kept: readonly number[];
}

const STATE = 'timer';

/**
 * Implements the wake-up timer on storage that has a single alarm. The alarm is set to the earliest requested time. When it
 * fires, this class runs the dispatcher, which we call a tick. Ticks never overlap.
 *
 * Each tick discards the wake-ups that were requested before it started. That is normally safe, because the tick finds the same
 * work in the database and sets the timer again.
 * The exception is the wake-up that we request just before a claim, to recover the job if its worker dies. If a tick runs before
 * the claim commits, it finds no lease, and wouldn't set the timer again. So we request these wake-ups with `keep`, and ticks
 * don't discard them.
 *
 * If the alarm's handler fails or crashes, Cloudflare retries it, but only six times. So each retry starts by setting a new alarm
 * as a backup. The first try sets no backup, to save a write. If the alarm still gets lost or stuck, the next call to this class
 * triggers a tick.
 */
export class AlarmTimer {
  readonly #options: AlarmTimerOptions;
  /** The earliest wake-up time requested since the current tick started, or undefined if no tick is running. */
  #askedMeanwhile: number | undefined;
  #endedAt = -Infinity;
  #updating: Promise<unknown> = Promise.resolve();

  constructor(options: AlarmTimerOptions) {
    this.#options = options;
  }

  /**
   * @param keep if true, the timer fires at this time even if it also fires earlier. Normally, firing discards all pending
   * requests. A kept time is rounded down to the second, so that many requests share one stored entry
   */
  async wakeAt(time: number, keep = false): Promise<void> {
    const at = keep ? time - (time % 1000) : time;
    if (this.#askedMeanwhile !== undefined) {
      this.#askedMeanwhile = Math.min(this.#askedMeanwhile, at);
    }
    await this.#update((kept) => ({ at, kept: keep && !kept.includes(at) ? [...kept, at] : kept }));
  }

  /**
   * Restores a lost or stuck alarm without querying the database. If the timer has no stored state yet, it triggers a tick
   * immediately.
   */
  async check(): Promise<void> {
    const { storage, clock, sweepMs } = this.#options;
    const isNew = (await storage.get(STATE)) === undefined;
    await this.wakeAt(clock.now() + (isNew ? 0 : (sweepMs() ?? Infinity)));
  }

  /** Handles the alarm by running a tick. Only rejects if the storage fails, in which case the platform retries the alarm. */
  async fire(isRetry: boolean): Promise<void> {
    const { storage, clock, timer, log, tick, sweepMs } = this.#options;
    const startedAt = clock.now();
    if (this.#askedMeanwhile !== undefined) return await this.wakeAt(startedAt);
    this.#askedMeanwhile = Infinity;
    try {
      if (isRetry) await storage.setAlarm(startedAt + FAILED_TICK_MS);
      const ticked = await waitAtMost(timer, MAX_TICK_MS, tick);
      if (ticked.kind !== 'value') log.error('poll_failed', waitFields(ticked));
      await this.#update((before) => {
        this.#endedAt = clock.now();
        // A failed tick normally schedules its own retry, but it may have hung or failed too early to do so. So after a failure,
        // schedule a retry here too.
        const next =
          ticked.kind === 'value'
            ? startedAt + (sweepMs() ?? Infinity)
            : this.#endedAt + MAX_RETRY_MS;
        const kept = before.filter((time) => time > startedAt);
        const at = Math.min(next, this.#askedMeanwhile ?? Infinity, ...kept);
        this.#askedMeanwhile = undefined;
        return { at, kept };
      }, true);
    } finally {
      this.#askedMeanwhile = undefined;
    }
  }

  /** Returns the earliest wake-up time requested during the running tick, or Infinity. Only that tick may call this. */
  peek(): number {
    return this.#askedMeanwhile as number;
  }

  /** Discards the requests so far, as a new alarm would. Only the running tick may call this, and it must then poll again. */
  take(): void {
    this.#askedMeanwhile = Infinity;
  }

  /**
   * Updates the stored state and sets the alarm to match. Calls are serialized. If a tick is running, the alarm isn't set until
   * the tick ends.
   */
  #update(
    change: (kept: State['kept']) => { at: number; kept: State['kept'] },
    mayPostpone = false,
  ): Promise<void> {
    const { storage, clock, log } = this.#options;
    const updated = this.#updating.then(async () => {
      const stored = await storage.get<State>(STATE);
      const alarm = mayPostpone ? Infinity : ((await storage.getAlarm()) ?? Infinity);
      const { at: wanted, kept } = change(stored?.kept ?? []);
      const wasSet = !mayPostpone && stored?.isSet === true;
      const isSet = wasSet || wanted < Infinity;
      if (isSet !== stored?.isSet || kept.length !== stored.kept.length)
        await storage.put(STATE, { isSet, kept });
      if (this.#askedMeanwhile !== undefined) return;
      const now = clock.now();
      const isStuck = alarm < now - WAKE_STUCK_MS;
      if (isStuck) log.warn('timer_alarm_late', { late_ms: now - alarm });
      const isLost = isStuck || (wasSet && alarm === Infinity);
      const at = Math.max(isLost ? now : wanted, now, this.#endedAt + TIMER_GAP_MS);
      if (at < alarm || isStuck) await storage.setAlarm(at);
      else if (mayPostpone) await storage.deleteAlarm();
    });
    this.#updating = updated.catch(() => undefined);
    return updated;
  }
}
