/** Steps that end together share a call of `save_steps`, whichever jobs of a worker they belong to. */
import { LEASE_LOST, toLeaseArgs } from '../leases/store.ts';
import type { StepStore } from '../leases/store.ts';
import { createBatcher, MAX_SHARED_BYTES } from '../lib/batcher.ts';
import { utf8Bytes } from '../lib/json.ts';
import type { Timer } from '../lib/ports.ts';

type Writer = StepStore['write'];

const writers = new WeakMap<StepStore, Writer>();

/** Returns the one writer of a worker's store. The first step creates it, so that a plain job does not load this code. */
export function getWriter(store: StepStore, timer: Timer): Writer {
  const writer = writers.get(store) ?? createWriter(store, timer);
  writers.set(store, writer);
  return writer;
}

function createWriter(store: StepStore, timer: Timer): Writer {
  const defer = (run: () => void): void => void (timer.turn?.() ?? timer.sleep(0)).then(run);
  const saveTogether = store.saveAll && createBatcher(timer, defer, store.saveAll, LEASE_LOST);
  /** By job: the write that waits for its lock. */
  const blocked = new Map<string, Promise<unknown>>();

  return async (lease, write) => {
    if (saveTogether === undefined || write.routine !== 'save_step')
      return await store.write(lease, write);
    const bytes = utf8Bytes((write.result ?? '') + (write.result_types ?? ''));
    if (bytes > MAX_SHARED_BYTES) return await store.write(lease, write);

    const { job_id } = lease;
    for (;;) {
      const response = await saveTogether(Object.assign(toLeaseArgs(lease), write), bytes);
      if (response.outcome !== 'locked') return response;
      // One step waits for the lock, and the others for that step. So a locked job takes only one connection.
      if (!blocked.has(job_id)) break;
      await blocked.get(job_id);
    }
    const alone = store.write(lease, write).finally(() => blocked.delete(job_id));
    blocked.set(job_id, Promise.allSettled([alone]));
    return await alone;
  };
}
