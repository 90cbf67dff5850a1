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
  const { call } = useBoard();
  const loaded = useResource<Job>([id], {
    load: (signal) => call('getJob', { id }, { signal }),
    update(job, { jobs }) {
      const changed = jobs.find((one) => one.id === id);
      return changed ? { ...job, ...changed } : job;
    },
  });
  const { reload } = loaded;
  // Steps and children can end many times per second, so load them at most once per second.
  const stale = useRef(false);
  useTicks(() => {
    if (stale.current) reload();
    stale.current = false;
  });
  useChanges(({ jobs, events }) => {
    const types = events.filter((event) => event.job_id === id).map(({ type }) => type);
    if (types.includes('step') || jobs.some((one) => one.parent_id === id)) stale.current = true;
    if (types.some((type) => !QUIET.has(type))) reload();
  });
  return loaded;
}
