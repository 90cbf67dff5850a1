/** `publish`: one or many events in one statement, with the jobs of their listeners. Only an app that calls it loads this file. */
import { toEventError } from '../database/errors.ts';
import { toBatchJson, toJobsJson } from '../jobs/batch.ts';
import type { Published } from '../jobs/define-event.ts';
import {
  APP,
  explainMissingTables,
  GROUPED,
  readGroups,
  toEnqueued,
  withExpiries,
} from '../jobs/enqueue.ts';
import type { EnqueuedGroup } from '../jobs/enqueue.ts';
import { addThrough } from '../jobs/middleware.ts';
import type { Sql } from '../lib/ports.ts';
import { newEventValues } from '../outbox/events.ts';
import type { Publication } from './publish.ts';
import type { TransactionHooks } from './transaction.ts';

/** Each entry of `$3` has the arguments of one call. Events of one aggregate get their versions in the order of the list. */
const PUBLISH_ALL = `select
  case when $1::jsonb <> '[]' then (select json_agg(g) from (${GROUPED}) g) end as jobs,
  (select json_agg(json_build_object('outcome', a.outcome, 'version', a.version) order by i.ord)
   from jsonb_array_elements($3::jsonb) with ordinality i (v, ord),
     leasehold.append_event((v ->> 0)::uuid, v ->> 1, v ->> 2, v ->> 3, (v ->> 4)::jsonb, (v ->> 5)::bigint, (v ->> 6)::int,
       (v ->> 7)::jsonb, (v ->> 8)::timestamptz, v ->> 9, (v ->> 10)::int) a) as appended`;
/** Keyed events are stored last, so that one can cancel the jobs of an earlier event in the list. */
const KEYED = ', leasehold.publish_keyed_events($4::jsonb, $2::text)';

type Row = { jobs: EnqueuedGroup[] | null; appended: NonNullable<Published['outbox']>[] | null };

/** Publishes all events or none, and starts their jobs. Safe to repeat with the same ids. */
export async function publishEvents(
  sql: Sql,
  events: readonly Publication[],
  hooks: TransactionHooks,
): Promise<Published[]> {
  const toAppend = events.flatMap(({ outbox }) =>
    outbox ? [newEventValues(outbox, APP.actor)] : [],
  );
  const newJobs = events.flatMap(({ jobs }) => jobs);
  const dispatch = events.some(({ keyed }) => keyed);
  const [row] = await addThrough(hooks.enqueueHooks, newJobs, async (jobs) => {
    const values = [toJobsJson(jobs), APP.actor, toBatchJson(toAppend, 'events')];
    if (dispatch) {
      const entries = events.map(({ id, keyed }) => keyed ?? { id });
      values.push(toBatchJson(entries, 'events'));
    }
    const text = `${PUBLISH_ALL}${dispatch ? KEYED : ''}`;
    return await explainMissingTables(sql.query<Row>(text, values), sql);
  }).catch((error: unknown) => {
    throw toEventError(error);
  });
  const added = withExpiries(newJobs, readGroups(row?.jobs ?? []));
  await hooks.start({ added, relay: toAppend.length > 0, dispatch });

  const appended = (row?.appended ?? []).values();
  let end = 0;
  return events.map(({ id, jobs, outbox }) => {
    const own = added.slice(end, (end += jobs.length));
    const published = { id, jobs: own.map((job) => ({ ...toEnqueued(job), type: job.type })) };
    const stored = outbox && appended.next().value;
    return stored ? { ...published, outbox: stored } : published;
  });
}
