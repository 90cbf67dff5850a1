/** What a deploy must not do to the steps of a job. */
import type { Evidence } from './evidence.ts';
import { getEvents, getState } from './evidence.ts';
import { DIGEST, DIGEST_ROWS, OLD_SUFFIX } from './plan.ts';

export function* checkDeploys({ jobs, effects }: Evidence): Iterable<string> {
  for (const job of jobs) {
    if (job.type === DIGEST) {
      if (
        getState(job) === 'succeeded' &&
        !DIGEST_ROWS.every((row) => effects.includes(`${DIGEST} ${row}`))
      )
        yield 'the digest has succeeded without all its rows';
    }
    const [retried] = getEvents(job, 'retried');
    const steps = getEvents(job, 'step').filter(({ id }) => id < (retried?.id ?? Infinity));
    for (const { id, details } of steps) {
      const name = details?.name ?? '';
      if (!name.startsWith('unmarked')) continue;
      const other = name.endsWith(OLD_SUFFIX) ? name.replace(OLD_SUFFIX, '') : name + OLD_SUFFIX;
      const first = steps.find((step) => step.details?.name === other);
      if (first && first.id > id) yield `${job.name} has repeated "${name}" as "${other}"`;
    }
  }
}
