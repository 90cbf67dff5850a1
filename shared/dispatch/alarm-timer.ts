import { waitAtMost, waitFields } from '../lib/async.ts';
import {
  FAILED_TICK_MS,
  MAX_RETRY_MS,
  MAX_TICK_MS,
  TIMER_GAP_MS,
  WAKE_STUCK_MS,
} from '../lib/limits.ts';
import type { WaitPorts } from '../lib/ports.ts';

/** Storage with one alarm, like that of a durable object. */
export interface AlarmStorage {
  get<Value = unknown>(key: string): Promise<Value | undefined>;
  put<Value>(key: string, value: Value): Promise<void>;
  /** When the alarm will fire. Null: it is not set, or it is firing now. */
  getAlarm(): Promise<number | null>;
  setAlarm(at: number): Promise<void>;
  deleteAlarm(): Promise<void>;
}

interface AlarmTimerOptions extends WaitPorts {
  readonly storage: AlarmStorage;
  /** Runs the tick. Before it ends, the tick requests the next time from this timer. */
  readonly tick: (signal: AbortSignal) => Promise<void>;
  /** Milliseconds until the next tick, even if no one requests one. Undefined: no such tick. */
  readonly sweepMs: () => number | undefined;
}

/** What the timer stores beside its alarm. */
interface State {
  /** Whether an alarm should be set. Its time is not stored, because that would double the writes, which Cloudflare bills. */
  readonly isSet: boolean;
  /** Times that no earlier tick may drop. */
  readonly kept: readonly number[];
}

const STATE = 'timer';

/**
 * The wake-up timer, on storage with one alarm. The alarm is set to the earliest requested time. When it fires, the tick runs
 * here, never twice at a time.
 *
 * A tick drops the times that were requested before it. Their work was committed earlier, so the tick sees it in the database
 * and requests the next time itself. It cannot see a claim that is still in flight, so a watchdog asks to `keep` its time.
 *
 * Durable Objects retry an alarm whose handler fails or dies, but only six times. So a retry first sets a new alarm, while a
 * first try relies on those retries and saves the write. If an alarm is lost or stuck all the same, any call runs a tick.
 */
export class AlarmTimer {
  readonly #options: AlarmTimerOptions;
  /** The earliest time requested since the running tick began. Undefined: no tick is running. */
  #askedMeanwhile: number | undefined;
  #endedAt = -Infinity;
  #updating: Promise<unknown> = Promise.resolve();

  constructor(options: AlarmTimerOptions) {
    this.#options = options;
  }

  /** @param keep also fires if other ticks come first. The time is rounded down to a second, so that many claims share it */
  async wakeAt(time: number, keep = false): Promise<void> {
    const at = keep ? time - (time % 1000) : time;
    if (this.#askedMeanwhile !== undefined) {
      this.#askedMeanwhile = Math.min(this.#askedMeanwhile, at);
    }
    await this.#update((kept) => ({ at, kept: keep && !kept.includes(at) ? [...kept, at] : kept }));
  }

  /** Repairs the alarm, without a query of the database. A timer that has stored nothing runs a tick now. */
  async check(): Promise<void> {
    const { storage, clock, sweepMs } = this.#options;
    const isNew = (await storage.get(STATE)) === undefined;
    await this.wakeAt(clock.now() + (isNew ? 0 : (sweepMs() ?? Infinity)));
  }

  /** Handles the alarm. Rejects only when the storage fails; then the platform fires again. */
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
        // A failed tick asks for its own retry, unless it hangs, or has failed before it reached the dispatcher.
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

  /** Changes the state, one caller at a time, and sets the alarm to match. During a tick, the alarm is only set at its end. */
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
