import { reportMismatch } from '../database/schema.ts';
import { errorFields } from '../lib/errors.ts';
import type { DispatchDeps, Task } from './platform.ts';
import { setWakeTimer } from './wake-timer.ts';

/** Logs why a task has failed, and lets the dispatcher find its work again. */
export async function onFailure(deps: DispatchDeps, task: Task, error: unknown): Promise<void> {
  try {
    reportMismatch(deps, error);
  } catch {
    deps.log.warn('background_task_failed', { ...task, ...errorFields(error) });
    await setWakeTimer(deps, deps.clock.now() + 1000);
  }
}
