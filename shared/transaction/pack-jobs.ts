/**
 * Builds the statement that adds the jobs of a list. Neon's driver sends their JSON as a string
 * within JSON, and the field names, types and queues of many small jobs would be most of the
 * request. So jobs with the same type and fields share a *shape*, which holds the field names, and
 * the values that all of them have. Each job is an array: its shape's index, and its own values.
 */
import { readJson, selectJson } from '../database/adapters.ts';
import type { Statement } from '../database/adapters.ts';
import { toJobsJson } from '../jobs/batch.ts';
import { APP, GROUPED, GROUPED_FROM, parseTimes, readGroups, UNGROUPED } from '../jobs/enqueue.ts';
import type { EnqueuedGroup, EnqueuedJob } from '../jobs/enqueue.ts';
import type { NewJob } from '../jobs/options.ts';

type Fields = Record<string, unknown>;

const UNPACK = `(
  select jsonb_agg(s.shape -> 'same' || (
    select coalesce(jsonb_object_agg(f.name, j.job -> f.at::int), '{}')
    from jsonb_array_elements_text(s.shape -> 'own') with ordinality f (name, at)
  ) order by j.at)
  from jsonb_array_elements($1::jsonb) with ordinality j (job, at),
    lateral (select (select $3::jsonb) -> (j.job ->> 0)::int) s (shape)
)`;

/** @throws {LeaseholdError} `invalid_request` if the jobs exceed the limits of `enqueue` */
export function toEnqueueStatement(jobs: readonly NewJob[]): Statement {
  const json = toJobsJson(jobs);
  if (jobs.length < GROUPED_FROM) return selectJson(UNGROUPED, [json, APP.actor]);
  const { rows, shapes } = pack(JSON.parse(json) as Fields[]);
  return selectJson(
    GROUPED.replace('$1::jsonb', () => UNPACK),
    [JSON.stringify(rows), APP.actor, JSON.stringify(shapes)],
  );
}

/** Parses the result of `toEnqueueStatement` for the same jobs. */
export function readEnqueued(jobs: readonly NewJob[], result: unknown): EnqueuedJob[] {
  return jobs.length < GROUPED_FROM
    ? readJson<EnqueuedJob<string>>(result).map(parseTimes)
    : readGroups(readJson<EnqueuedGroup>(result));
}

function pack(jobs: readonly Fields[]) {
  const rows: unknown[][] = [];
  const groups = Map.groupBy([...jobs.entries()], ([, job]) =>
    JSON.stringify([job['type'], Object.keys(job)]),
  );
  const shapes = [...groups.values()].map((group, shape) => {
    const first = group[0]?.[1] ?? {};
    const own = Object.keys(first).filter((name) => {
      const text = JSON.stringify(first[name]);
      return group.some(([, job]) => JSON.stringify(job[name]) !== text);
    });
    for (const [at, job] of group) rows[at] = [shape, ...own.map((name) => job[name])];
    const same = Object.entries(first).filter(([name]) => !own.includes(name));
    return { own, same: Object.fromEntries(same) };
  });
  return { rows, shapes };
}
