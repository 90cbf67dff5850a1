/** The jobs of a `runBatch` call share its writes, so one job's end must not stop the others' work. */
import fc from 'fast-check';
import { expect, test } from 'vitest';

import type { HandlerJob, JobContext } from '../../../shared/handlers/context.ts';
import type { Execution } from '../../../shared/jobs/execution.ts';
import { createBatchCall } from '../../../shared/worker/batch.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

test('a batch is given up exactly when each of its unfinished jobs is', async () => {
  const ids = ['a', 'b', 'c', 'd'];
  const finishedJobs = fc.subarray(ids, { maxLength: ids.length - 1 });
  await fc.assert(
    fc.asyncProperty(finishedJobs, fc.array(fc.constantFrom(...ids)), async (finished, order) => {
      const batch = createBatchCall(ids);
      const mayEnd = Promise.withResolvers<void>();
      const context = {} as JobContext;
      let shared: Execution | undefined;
      const joined = ids.map((id) =>
        batch.join(
          (jobs) => {
            for (const job of jobs) if (finished.includes(job.id)) job.succeed();
            return mayEnd.promise;
          },
          {
            job: { id } as HandlerJob<unknown>,
            context,
            ports: NODE_PORTS,
            signal: new AbortController().signal,
            toBatchContext: (execution) => {
              shared = execution;
              return context;
            },
          },
        ),
      );
      const working = new Set(ids.filter((id) => !finished.includes(id)));
      for (const id of order) {
        batch.giveUp(id, { why: 'interrupted' });
        working.delete(id);
        expect(shared?.isGivenUp).toBe(working.size === 0);
      }
      mayEnd.resolve();
      await Promise.all(joined);
    }),
  );
});
