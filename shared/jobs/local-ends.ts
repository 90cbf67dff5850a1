/**
 * Listeners that tell `jobs.result` when a worker in this process finishes an attempt, keyed by job id. This is best effort, so
 * `jobs.result` also keeps polling.
 */
const LISTENERS = new Map<string, Set<() => void>>();

/** Calls `listener` whenever this process finishes an attempt of the job. Returns a function that unsubscribes. */
export function onLocalEnd(jobId: string, listener: () => void): () => void {
  const ofJob = (LISTENERS.get(jobId) ?? new Set()).add(listener);
  LISTENERS.set(jobId, ofJob);
  return () => {
    if (ofJob.delete(listener) && ofJob.size === 0) LISTENERS.delete(jobId);
  };
}

export function noteLocalEnd(jobId: string): void {
  for (const listener of LISTENERS.get(jobId) ?? []) listener();
}
