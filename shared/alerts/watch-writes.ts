/**
 * The part of outage detection that runs for every statement. The rest is in `outage.ts`, which isn't loaded until the first
 * error so that it doesn't slow down cold starts.
 */
import type { DispatchDeps, WriteWatch } from '../dispatch/platform.ts';
import type { Env } from '../handlers/context.ts';
import type { Sql } from '../lib/ports.ts';
import type { OnAlert } from './types.ts';

/** Creates this process's `WriteWatch`, and wraps the database client so that it reports query outcomes to the watch. */
export function watchWrites(
  plain: Sql,
  app: { getDeps(): Promise<DispatchDeps>; env: Env; onAlert: OnAlert | undefined },
): { sql: Sql; writes: WriteWatch } {
  const writes: WriteWatch = {
    record: (text, failure) =>
      import('./outage.ts')
        .then((outages) => outages.record(writes, app, text, failure))
        // Ignore errors from outage tracking, so that the caller always gets its statement's result or error.
        .catch(() => undefined),
  };
  const query: Sql['query'] = async (text, values, options) => {
    try {
      const rows = await plain.query<never>(text, values, options);
      if (writes.outage) await writes.record(text);
      return rows;
    } catch (error) {
      if (!options?.signal?.aborted) await writes.record(text, { error });
      throw error;
    }
  };
  return { sql: { ...plain, query }, writes };
}
