import type { Job } from '../../../shared/handlers/define-job.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import type { TestApp, Overrides } from '../../support/app.ts';
import { readJob } from './pull.ts';

/** A worker for the queue of the first job. Its clock stands still, so jobs count as short on a busy machine too. */
export function createBatchWork(app: TestApp, ...jobs: readonly [Job, ...Job[]]) {
  const [{ queue, type }] = jobs;
  const handlers = createRegistry(jobs);
  const ids: string[] = [];
  const routines: string[] = [];
  const sql: Sql = {
    query: (text, values, options) => {
      routines.push(/from leasehold\.(\w+)\(/.exec(text)?.[1] ?? '');
      return app.deps().sql.query(text, values, options);
    },
  };
  return {
    ids,
    /** How often the worker has called this SQL function. */
    calls: (routine: string) => routines.filter((name) => name === routine).length,
    /** Adds jobs whose payload is their place in `ids`. */
    add: async (count: number, fields: Partial<NewJob> = {}) => {
      for (let at = 0; at < count; at += 1) {
        ids.push(await addJob(app.database.sql, { queue, type, payload: ids.length, ...fields }));
      }
    },
    poke: async (overrides: Overrides = {}) => {
      const now = Date.now();
      const deps = app.deps({ handlers, sql, clock: { now: () => now }, ...overrides });
      const request = await app.request('POST', '/v1/work', { body: { queue } });
      return (await app.callApp({ deps }, request)).body;
    },
    read: (from = 0) => Promise.all(ids.slice(from).map((id) => readJob(app, id))),
  };
}
