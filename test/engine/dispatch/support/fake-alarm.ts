import type { AlarmStorage } from '../../../../shared/dispatch/alarm-timer.ts';

/** The platform calls a failing handler this many times, and then drops the alarm. */
const MAX_TRIES = 7;

export interface FakeAlarmOptions {
  readonly now: () => number;
  /** What the object does when its alarm fires. */
  readonly fire: (isRetry: boolean) => Promise<void>;
}

/**
 * Storage with one alarm, as in a durable object. The alarm is removed when it fires, unless the handler sets it again.
 * It never fires twice at the same time. A handler that fails is retried six times. The test decides when the alarm
 * fires.
 */
export class FakeAlarm implements AlarmStorage {
  readonly #options: FakeAlarmOptions;
  readonly #values = new Map<string, unknown>();
  #alarm: number | null = null;
  #failures = 0;
  /** How often the alarm was set, and how often it fired. */
  sets = 0;
  firings = 0;

  constructor(options: FakeAlarmOptions) {
    this.#options = options;
  }

  get alarm(): number | null {
    return this.#alarm;
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    return this.#values.get(key) as Value | undefined;
  }

  async put<Value>(key: string, value: Value): Promise<void> {
    this.#values.set(key, value);
  }

  async getAlarm(): Promise<number | null> {
    return this.#alarm;
  }

  async setAlarm(at: number): Promise<void> {
    this.sets += 1;
    this.#failures = 0;
    this.#alarm = at;
  }

  async deleteAlarm(): Promise<void> {
    this.#alarm = null;
  }

  /** Fires the alarm if it is due. Returns true if it fired. */
  async fireIfDue(): Promise<boolean> {
    if (this.#alarm === null || this.#alarm > this.#options.now()) return false;
    this.#alarm = null;
    this.firings += 1;
    const { fire } = this.#options;
    await fire(this.#failures > 0).catch(() => this.failHandler());
    return true;
  }

  /** What the platform does when the handler rejects, or its process dies. */
  failHandler(): void {
    if (this.#alarm !== null) return;
    this.#failures += 1;
    if (this.#failures < MAX_TRIES) this.#alarm = this.#options.now();
  }

  /** Deletes everything in the storage. */
  wipe(): void {
    this.#values.clear();
    this.#alarm = null;
  }

  /** Deletes only the alarm, as after its sixth failure. */
  lose(): void {
    this.#alarm = null;
  }
}
