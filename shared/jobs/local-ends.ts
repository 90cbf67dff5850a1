/** Tells `jobs.result` that a worker of the same process has ended an attempt of its job. It is only a hint: the polls go on. */
const LISTENERS = new Map<string, Set<() => void>>();

/** Returns the function that removes the listener. */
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
