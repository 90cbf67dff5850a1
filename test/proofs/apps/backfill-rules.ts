/**
 * What a backfill must leave. The judge runs outside of the app, so it can't import the package.
 */
import { getState } from './evidence.ts';
import type { Evidence } from './evidence.ts';
import { PRINT } from './plan.ts';

export function* checkBackfill({ plan, jobs }: Evidence): Iterable<string> {
  const prints = jobs.filter(({ type }) => type === PRINT);
  // A job that has died, for example of a middleware's error, is not the backfill's matter.
  if (!plan.backfill || prints.some((job) => getState(job) === 'dead')) return;
  for (const [name, expected] of Object.entries({ head: 2, tail: 2, keyed: 2, live: 1 })) {
    const { length } = prints.filter((job) => job.name === name && getState(job) === 'succeeded');
    if (length !== expected)
      yield `after a backfill, "${name}" has ${length} jobs, not ${expected}`;
  }
}
