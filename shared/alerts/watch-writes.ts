/** The part of `outage.ts` that runs for every statement. The rest loads with the first error, so a cold start doesn't pay for it. */
import type { DispatchDeps, WriteWatch } from '../dispatch/platform.ts';
import type { Env } from '../handlers/context.ts';
import type { Sql } from '../lib/ports.ts';
import type { OnAlert } from './types.ts';

/** Returns the watch of one process, and the database whose statements report to it. */
export function watchWrites(
  plain: Sql,
  app: { getDeps(): Promise<DispatchDeps>; env: Env; onAlert: OnAlert | undefined },
): { sql: Sql; writes: WriteWatch } {
  const writes: WriteWatch = {
    record: (text, failure) =>
      import('./outage.ts')
        .then((outages) => outages.record(writes, app, text, failure))
        // The caller must get the outcome of its own statement, whatever happens here.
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
