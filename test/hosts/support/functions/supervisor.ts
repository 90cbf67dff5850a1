/**
 * The limits of a Supabase worker, which is one process here. They apply to the worker, so all of its requests share them:
 *
 * - After 1 s of CPU time (the soft limit), or half of its life, the worker retires. New requests go to a new worker, and the old
 *   one ends when its requests and their `waitUntil` promises have ended.
 * - After 2 s of CPU time (the hard limit), it is killed with everything that still runs in it.
 *
 * Sources:
 * - https://supabase.com/docs/guides/troubleshooting/edge-function-cpu-limits describes both limits. The page "Limits" says "per
 *   request", but the runtime never resets its count.
 * - https://github.com/supabase/edge-runtime/blob/b1edf453b6ab52eba0cf8c495ed1881001d51c88/crates/base/src/worker/supervisor/strategy_per_worker.rs
 *   compares the accumulated CPU time of the worker's thread with them.
 * - The values are `cpuTimeSoftLimitMs` and `cpuTimeHardLimitMs` of `supabase functions serve`, in https://github.com/supabase/cli.
 *   The hosted platform documents only the hard limit.
 *
 * Supabase counts the evaluation of modules, but not their loading. We can't tell the two apart, so we count from when the
 * process listens. Waiting for a busy machine uses no CPU time.
 */
import { readFileSync } from 'node:fs';
import type { Instance } from '../instance.ts';

const SOFT_LIMIT_MS = 1000;
const HARD_LIMIT_MS = 2000;
const CHECK_EVERY_MS = 10;

export interface Supervisor {
  isRetired(): boolean;
  /** Keeps a retired worker alive until this invocation has ended. */
  track(invocation: Promise<unknown>): void;
}

export function supervise(worker: Instance, lifeMs: number, onOutOfCpu: () => void): Supervisor {
  const retiresAt = Date.now() + lifeMs / 2;
  let getUsedMs = (): number => 0;
  let open = 0;
  const isRetired = (): boolean => Date.now() > retiresAt || getUsedMs() >= SOFT_LIMIT_MS;
  void worker.listening.then((pid) => {
    const atStart = readCpuMs(pid);
    getUsedMs = () => readCpuMs(pid) - atStart;
  });
  const timer = setInterval(() => {
    if (!worker.isAlive()) return clearInterval(timer);
    const isOutOfCpu = getUsedMs() >= HARD_LIMIT_MS;
    if (isOutOfCpu) onOutOfCpu();
    if (isOutOfCpu || (open === 0 && isRetired())) void worker.kill();
  }, CHECK_EVERY_MS).unref();
  return {
    isRetired,
    track: (invocation) => {
      open += 1;
      void invocation.finally(() => (open -= 1));
    },
  };
}

/** Returns the CPU time of a process's main thread, which runs its JavaScript. A process that has just ended has none. */
function readCpuMs(pid: number | undefined): number {
  try {
    return Number.parseInt(readFileSync(`/proc/${pid}/schedstat`, 'utf8'), 10) / 1e6;
  } catch {
    return 0;
  }
}
