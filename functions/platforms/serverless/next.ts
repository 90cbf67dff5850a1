/** The Next.js adapter. It wraps `leasehold/serverless`, uses `after` as the `waitUntil`, and adds route handler exports. */
// Next.js has no `exports` map, so Node needs the `.js` extension when this runs outside Next's bundler, such as in a script or
// test.
import * as server from 'next/server.js';

import type { Job } from '../../../shared/handlers/define-job.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { createServerlessJobs } from './leasehold.ts';
import type { ServerlessJobs, ServerlessOptions } from './leasehold.ts';

export interface NextJobs<
  List extends readonly Job[] = readonly Job[],
> extends ServerlessJobs<List> {
  /**
   * Route handlers to export from `app/leasehold/[[...path]]/route.ts`. They serve the dashboard, the HTTP API and
   * `/leasehold/cron`. You only need `OPTIONS` if you use `watchOrigins`.
   */
  readonly route: Readonly<Record<Method, (request: Request) => Promise<Response>>>;
}

type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE' | 'OPTIONS';

/**
 * Runs jobs in a Next.js app. On your own server, call `jobs.start()` in `instrumentation.ts`. On Vercel, where `start` does
 * nothing, set `CRON_SECRET` and add either `vercelQueues` or a cron. `next dev` doesn't need any of this setup.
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
    throw new LeaseholdError(
      'config_invalid',
      'leasehold/next needs Next.js 15.1 or later. Upgrade, or use leasehold/serverless.',
    );
  const jobs = createServerlessJobs(options, (task) => server.after(task));
  const { fetch } = jobs;
  return {
    ...jobs,
    route: { GET: fetch, POST: fetch, PUT: fetch, PATCH: fetch, DELETE: fetch, OPTIONS: fetch },
  };
}
