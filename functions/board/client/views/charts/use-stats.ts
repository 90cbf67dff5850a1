import type {
  ErrorGroup,
  ErrorGroups,
  Stats,
  WorkerList,
} from '../../../../../shared/stats/api.ts';
import type { Loaded } from '../../hooks.ts';
import type { Range } from '../../parts/choice.tsx';
import { eventsOf, useLive } from '../../parts/use-live.ts';

/** The API counts rare types and codes under this name. No job has it. */
export const OTHER = '(other)';

const FAILURES = ['failed', 'lease_expired', 'dead'] as const;

export function useStats(range: Range, queue?: string, type?: string): Loaded<Stats> {
  return useLive('readStats', { range, queue, type }, eventsOf(['completed', ...FAILURES], queue));
}

export function useWorkers(queue?: string): Loaded<WorkerList> {
  return useLive('listWorkers', { queue }, eventsOf(['claimed', 'completed', ...FAILURES], queue));
}

export function useErrors(
  range: Range,
  queue?: string,
  type?: string,
  fingerprint?: string,
): Loaded<ErrorGroups> {
  return useLive(
    'listErrors',
    { range, queue, type, fingerprint },
    eventsOf(['retried', 'discarded', ...FAILURES], queue),
  );
}

/** The message of a group. It is missing if the job was deleted. */
export function titleOf({ sample, fingerprint }: ErrorGroup): string {
  return fingerprint === OTHER ? 'Other errors' : sample.message || fingerprint;
}
