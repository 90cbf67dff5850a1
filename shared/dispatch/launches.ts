/** On a serverless host, each slot is an invocation. This file decides how many to start, and for which queues. */
import { callSql } from '../database/call-sql.ts';
import { weightedOrder } from '../lib/collections.ts';
import { DEFAULT_MAX_CONCURRENCY, MAX_POKED_WORKERS, MAX_POKES_PER_COMMIT } from '../lib/limits.ts';
import type { DispatchDeps, DueQueue, Slots } from './platform.ts';

/** A producer does not learn when a poked worker elsewhere ends, so the poke counts against `MAX_POKED_WORKERS` for this long. */
const POKE_MS = 1000;
/** A launch that has not claimed within this time counts as lost. */
const LAUNCH_SECONDS = 10;

/** A process that runs its own worker has other slots: see `loop.ts`. */
export function getSlots({ platform }: Pick<DispatchDeps, 'platform'>): Slots {
  return platform.worker ?? INVOCATIONS;
}

const INVOCATIONS: Slots = {
  pauseFactor: 0,
  countPokes: (calls) => calls,
  admitPokes: ({ clock, sent }, wanted) => {
    const now = clock.now();
    sent.pokes = sent.pokes.filter(({ until }) => until > now);
    const allowed = Math.min(MAX_POKES_PER_COMMIT, MAX_POKED_WORKERS - sent.pokes.length);
    const pokes = wanted.slice(0, allowed);
    sent.pokes.push(...pokes.map(() => ({ until: now + POKE_MS })));
    return pokes;
  },
  // Enough to fill all slots, also with calls of `runBatch`.
  countWanted: ({ config, handlers }) =>
    (config.maxConcurrency ?? DEFAULT_MAX_CONCURRENCY) * handlers.maxJobsPerCall,
  fill: async (deps, queues) => {
    const launches = shareSlots(deps, queues).map(
      (queue) => ({ task: 'work', queue, launch_id: deps.ids.uuidv7() }) as const,
    );
    if (launches.length > 0)
      await callSql(deps.sql, 'add_launches', { launches, seconds: LAUNCH_SECONDS });
    return launches;
  },
};

/** Counts a poke for as long as its worker runs in this process. Returns the function to call at its end. */
export function trackPoke({ sent, platform }: DispatchDeps): () => void {
  const poke = sent.pokes.find(({ isRunning }) => !isRunning) ?? { until: 0 };
  poke.isRunning = true;
  // If the host cancels the invocation, the function below is never called, so the poke must also expire by itself.
  poke.until = platform.deadline();
  return () => void (poke.until = 0);
}

/**
 * Returns one queue name for each worker to launch. Each free slot goes to the queue that has the fewest slots for its weight.
 * Ties are broken at random, by weight.
 */
function shareSlots({ config, handlers, random }: DispatchDeps, queues: readonly DueQueue[]) {
  const { maxConcurrency = DEFAULT_MAX_CONCURRENCY } = config;
  const shares = queues.map(({ queue: name, weight, startable, workers, launching }) => ({
    name,
    weight,
    slots: workers + launching,
    isDue: startable > 0,
    missing: Math.ceil(startable / (handlers.getQueue(name)?.jobsPerCall ?? 1)) - launching,
  }));
  const order = weightedOrder(shares, () => random.next());
  const byLot = shares.toSorted(
    (one, other) => order.indexOf(one.name) - order.indexOf(other.name),
  );
  let free = shares.reduce((left, { slots }) => left - slots, maxConcurrency);
  if (free < 0 && config.maxConcurrency === undefined) {
    // Claims don't enforce the default limit, so the pokes of a busy queue can exceed it for good. To prevent starvation, a few
    // queues without any worker still get one each.
    const served = shares.filter(({ slots, isDue }) => slots > 0 && isDue).length;
    const starved = byLot
      .filter(({ slots, missing }) => slots === 0 && missing > 0)
      .map(({ name }) => name);
    return starved.slice(0, Math.max(0, MAX_POKES_PER_COMMIT - served));
  }
  const launches: string[] = [];
  for (; free > 0; free -= 1) {
    let next: (typeof shares)[number] | undefined;
    for (const share of byLot) {
      const isFirst = next === undefined || share.slots * next.weight < next.slots * share.weight;
      if (share.missing > 0 && isFirst) next = share;
    }
    if (next === undefined) break;
    next.slots += 1;
    next.missing -= 1;
    launches.push(next.name);
  }
  return launches;
}
