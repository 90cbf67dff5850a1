/** Statements on the app's connections bypass our driver, so they report to `shared/alerts/outage.ts` from here. */
import type { Timer } from '../lib/ports.ts';

/** The app's connection may have no time-out, so a statement counts as failed each time that it has hung for this long. */
const HANG_MS = 31_000;
/** A dead connection can hang long after the database is back, which must not keep the alert open. */
const MAX_HANGS = 4;

export interface WatchDeps {
  readonly timer: Timer;
  readonly writes?: {
    readonly outage?: object;
    record(text: string, failure?: { error: unknown }): Promise<void>;
  };
}

/** Returns the outcome of `running` unchanged, and never interrupts it. */
export async function watchAppStatement<Value>(
  deps: WatchDeps | undefined,
  text: string,
  running: PromiseLike<Value>,
): Promise<Value> {
  if (!deps?.writes) return await running;
  const { timer, writes } = deps;
  const wait = (hangs: number): (() => void) =>
    timer.after(HANG_MS, () => {
      void writes.record(text, { error: new Error('timed out') });
      if (hangs < MAX_HANGS) cancel = wait(hangs + 1);
    });
  let cancel = wait(1);
  try {
    const value = await running;
    if (writes.outage) await writes.record(text);
    return value;
  } catch (error) {
    await writes.record(text, { error });
    throw error;
  } finally {
    cancel();
  }
}
