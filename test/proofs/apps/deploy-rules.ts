/** What a deploy must not do to the steps of a job. */
import type { Evidence } from './evidence.ts';
import { getEvents, getState } from './evidence.ts';
import { DIGEST, DIGEST_ROWS, OLD_SUFFIX } from './plan.ts';

export function* checkDeploys({ plan, jobs, effects }: Evidence): Iterable<string> {
  for (const job of jobs) {
    if (job.type === DIGEST) {
      const wasStopped = job.events.some(({ error }) => error?.code === 'step_not_reached');
      if (plan.digest === 'plain' && wasStopped) yield 'a deploy has stopped the unchanged digest';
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
      // An open sleep begins again under its new name (docs/run/versioning.md).
      if (!name.startsWith('unmarked') || details?.state === 'open') continue;
      const other = name.endsWith(OLD_SUFFIX) ? name.replace(OLD_SUFFIX, '') : name + OLD_SUFFIX;
      const first = steps.find((step) => step.details?.name === other);
      if (first && first.id > id) yield `${job.name} has repeated "${name}" as "${other}"`;
    }
  }
}
