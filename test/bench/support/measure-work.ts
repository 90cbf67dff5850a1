import type { QueueSystem } from './systems/queue-system.ts';

export interface ClaimSamples {
  /** Maximum number of claims. */
  readonly claims: number;
  /** Maximum time, because one claim can take seconds. */
  readonly seconds: number;
}

/** Measures the time of a claim, with one client that completes each job. */
export async function claimTimes(
  system: QueueSystem,
  { claims, seconds }: ClaimSamples,
): Promise<readonly number[]> {
  const stop = new AbortController();
  const samplesMs: number[] = [];
  let jobs = 0;
  const timeLimit = setTimeout(() => stop.abort(), seconds * 1000);
  try {
    await system.work({
      clients: 1,
      signal: stop.signal,
      onJob: (claimMs) => {
        jobs += 1;
        if (jobs > IGNORED_CLAIMS) samplesMs.push(claimMs);
        if (samplesMs.length >= claims) stop.abort();
      },
    });
  } finally {
    clearTimeout(timeLimit);
  }
  return samplesMs;
}

/** Number of first claims per connection that are ignored, because Postgres plans their statements. */
const IGNORED_CLAIMS = 5;

/** Adds jobs until `count` jobs are due. */
export async function fillTo(system: QueueSystem, count: number): Promise<void> {
  const missing = count - (await system.pending());
  if (missing > 0) await system.fill(missing);
}

/** Adds jobs until `count` jobs are due, then vacuums and analyses. */
export async function topUp(system: QueueSystem, count: number): Promise<void> {
  await fillTo(system, count);
  await system.settle();
}
