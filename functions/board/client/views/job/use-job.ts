import { useRef } from 'preact/hooks';

import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useChanges, useResource, useTicks, type Loaded } from '../../hooks.ts';

/** These events do not end an attempt, so the job need not be loaded at once. */
const QUIET = new Set([
  'heartbeat',
  'progressed',
  'unparked',
  'created',
  'claimed',
  'noted',
  'step',
]);

/** Loads a job, and keeps it up to date from the stream. */
export function useJob(id: string): Loaded<Job> {
  const { call, clock } = useBoard();
  const loaded = useResource<Job>([id], {
    load: (signal) => call('getJob', { id }, { signal }),
    update(job, { jobs }) {
      const changed = jobs.find((one) => one.id === id);
      return changed ? { ...job, ...changed } : job;
    },
  });
  const { value, reload } = loaded;
  // Steps and children can end many times per second, so load them at most once per second.
  const stale = useRef(false);
  const ticks = useRef(0);
  useTicks(() => {
    // No event of the job says that the reason for its wait has changed.
    const isAsked = value?.state === 'pending' && !document.hidden && ++ticks.current % 5 === 0;
    const isSettled = ['pause', 'ordering_key', 'no_worker'].includes(
      value?.wait_reason?.cause ?? '',
    );
    const mayWait =
      !isSettled && Date.parse(value?.wait_reason?.until ?? value?.run_at ?? '') <= clock.peek();
    if (stale.current || (isAsked && mayWait)) reload();
    stale.current = false;
  });
  useChanges(({ jobs, events }) => {
    const types = events.filter((event) => event.job_id === id).map(({ type }) => type);
    if (types.includes('step') || jobs.some((one) => one.parent_id === id)) stale.current = true;
    if (types.some((type) => !QUIET.has(type))) reload();
    else if (value?.wait_reason && events.some(({ queue }) => queue === value.queue))
      stale.current = true;
  });
  return loaded;
}
