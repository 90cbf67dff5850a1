/** A React hook that wraps `watch`. */
import { useEffect, useRef, useState } from 'react';

import { watch } from '../shared/client/watch.ts';
import { NO_OUTPUT } from '../shared/client/watched-job.ts';
import type { WatchedJob, WatchError, WatchOptions } from '../shared/client/watch.ts';
import type { SentResult } from '../shared/jobs/job-status.ts';
import type { WatchToken } from '../shared/output/tokens.ts';

export interface UsedJob<Result = unknown> extends Omit<WatchedJob<Result>, 'state'> {
  /** The job's state. Undefined until there is a token and the first response has arrived. */
  readonly state: WatchedJob['state'] | undefined;
  /**
   * The error that stopped the hook from watching the job. It isn't set when the connection drops, or when the job itself fails.
   * A failed job has the state `dead`.
   */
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
 * Watches a job, and re-renders your component whenever the job changes. The hook reconnects automatically, and restores all of
 * the job's earlier output after a page reload.
 *
 * @param token the result of `jobs.watchToken`. The hook does nothing while this is null or undefined.
 * @example
 * const { state, progress, text, result } = useJob<typeof assistant>(token, {
 *   refresh: () => fetch(`/api/token?job=${token.jobId}`).then((response) => response.json()),
 * });
 */
export function useJob<J = unknown>(
  token: WatchToken<J> | null | undefined,
  { url, refresh }: Omit<WatchOptions, 'signal'> = {},
): UsedJob<SentResult<J>> {
  const [[seenId, seen], show] = useState<readonly [string, UsedJob<SentResult<J>>]>(['', NOTHING]);
  // Keep `refresh` in a ref. Callers usually define it inline, and a new function on each render must not reopen the connection.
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
