/** The React hook on `watch`. */
import { useEffect, useRef, useState } from 'react';

import { NO_OUTPUT, watch } from '../shared/client/watch.ts';
import type { WatchedJob, WatchError, WatchOptions } from '../shared/client/watch.ts';
import type { JobResult } from '../shared/jobs/job-status.ts';
import type { WatchToken } from '../shared/output/tokens.ts';

export interface UsedJob<Result = unknown> extends Omit<WatchedJob<Result>, 'state'> {
  /** The job's state. Undefined until there is a token and the first response has arrived. */
  readonly state: WatchedJob['state'] | undefined;
  /** Why the job cannot be watched any more. A lost connection doesn't set this. Neither does a failed job, which has the state `dead`. */
  readonly error: WatchError | undefined;
}

const NOTHING: UsedJob<never> = {
  state: undefined,
  waitingFor: null,
  progress: null,
  ...NO_OUTPUT,
  result: undefined,
  error: undefined,
};

/**
 * Follows a job, and re-renders on each change. It reconnects automatically, and after a page reload it gets all of the job's earlier
 * output.
 *
 * @param token the result of `jobs.watchToken`. The hook waits until you pass one
 * @example
 * const { state, progress, text, result } = useJob<typeof assistant>(token, {
 *   refresh: () => fetch(`/api/token?job=${token.jobId}`).then((response) => response.json()),
 * });
 */
export function useJob<J = unknown>(
  token: WatchToken<J> | null | undefined,
  { url, refresh }: Omit<WatchOptions, 'signal'> = {},
): UsedJob<JobResult<J>> {
  const [[seenId, seen], show] = useState<readonly [string, UsedJob<JobResult<J>>]>(['', NOTHING]);
  // Callers write `refresh` inline, and a new function must not open a new connection.
  const newest = useRef(refresh);
  useEffect(() => void (newest.current = refresh));
  useEffect(() => {
    if (!token) return undefined;
    const { jobId } = token;
    const stop = new AbortController();
    const { signal } = stop;
    const options = { url, signal, refresh: async () => (await newest.current?.()) ?? token };
    const follow = async (): Promise<void> => {
      for await (const job of watch(token, options))
        if (!signal.aborted) show([jobId, { ...job, error: undefined }]);
    };
    follow().catch((error: WatchError) => {
      if (!signal.aborted)
        show(([id, job]) => [jobId, { ...(id === jobId ? job : NOTHING), error }]);
    });
    return () => stop.abort();
  }, [token?.token, url]);
  return seenId === token?.jobId ? seen : NOTHING;
}
