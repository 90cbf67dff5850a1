import { useRef, useState } from 'preact/hooks';

import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useChanges, useLoaded, useTicks, type Loaded } from '../../hooks.ts';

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
  const { generation } = useBoard();
  const era = generation.value;
  const { value, error, reload } = useLoaded('getJob', { id });
  const [live, setLive] = useState<{ readonly job: JobSummary; readonly era: number } | undefined>(
    undefined,
  );
  // Steps and children can end many times per second, so load them at most once per second.
  const stale = useRef(false);
  useTicks(() => {
    if (stale.current) reload();
    stale.current = false;
  });
  // Show changes from the stream at once, because a loaded answer may be older.
  useChanges(({ jobs, events }) => {
    const types = events.filter((event) => event.job_id === id).map(({ type }) => type);
    if (types.includes('step') || jobs.some((one) => one.parent_id === id)) stale.current = true;
    const changed = jobs.find((one) => one.id === id);
    if (changed !== undefined) setLive({ job: changed, era });
    if (types.some((type) => !QUIET.has(type))) reload();
  });
  const job =
    value === undefined ? undefined : live?.era === era ? { ...value, ...live.job } : value;
  return { value: job, error, reload };
}
