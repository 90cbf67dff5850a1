/** Next.js is `leasehold/serverless` with `after` as its `waitUntil`, and with the exports of a route. */
// Next.js has no `exports`, so outside of its bundler, as in a script or a test, Node needs the extension.
import * as server from 'next/server.js';

import type { Job } from '../../../shared/handlers/define-job.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { createServerlessJobs } from './leasehold.ts';
import type { ServerlessJobs, ServerlessOptions } from './leasehold.ts';

export interface NextJobs<
  List extends readonly Job[] = readonly Job[],
> extends ServerlessJobs<List> {
  /** The exports of `app/leasehold/[[...path]]/route.ts`: the dashboard, the HTTP API and `/leasehold/cron`. Only `watchOrigins` needs `OPTIONS`. */
  readonly route: Readonly<Record<Method, (request: Request) => Promise<Response>>>;
}

type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE' | 'OPTIONS';

/**
 * Runs jobs in a Next.js app. On your own server, call `jobs.start()` in `instrumentation.ts`. On Vercel, set `CRON_SECRET`, and
 * add `vercelQueues` or a cron; there, `start` does nothing. `next dev` needs none of this.
 *
 * @throws {LeaseholdError} `config_invalid` if `maxDuration` is not a whole number of seconds, or Next.js is older than 15.1
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome] }); // lib/jobs.ts
 * export const { GET, POST, PUT, PATCH, DELETE } = jobs.route; // app/leasehold/[[...path]]/route.ts
 */
export function leasehold<const List extends readonly Job[]>(
  options: ServerlessOptions<List>,
): NextJobs<List> {
  if (typeof server.after !== 'function')
    throw new LeaseholdError('config_invalid', 'Before Next.js 15.1, use leasehold/serverless.');
  const jobs = createServerlessJobs(options, (task) => server.after(task));
  const { fetch } = jobs;
  return {
    ...jobs,
    route: { GET: fetch, POST: fetch, PUT: fetch, PATCH: fetch, DELETE: fetch, OPTIONS: fetch },
  };
}
