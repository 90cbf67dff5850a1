import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import { counted, plural } from '../../parts/format.ts';
import { Ago, Failure, Link } from '../../parts/parts.tsx';
import { lookOfState, State } from '../../parts/state.tsx';
import { useLive } from '../../parts/use-live.ts';
import { jobPath, pathTo } from '../../router.ts';

/** How many jobs of a queue wait, and for what. */
export function Waiting({ queue }: { readonly queue: QueueOverview }) {
  const pending = (due: string): string =>
    pathTo('jobs', { queue: queue.name, state: 'pending', due });
  const rows = [
    {
      name: 'Due now',
      jobs: queue.due,
      to: pending('now'),
      note: 'Oldest',
      at: queue.oldest_due_at,
    },
    { name: 'Behind an earlier job of the same key', jobs: queue.parked, to: pending('now') },
    {
      name: 'Scheduled',
      jobs: queue.delayed,
      to: pending('later'),
      note: 'Next',
      at: queue.next_due_at,
    },
    {
      name: 'Needs a person',
      jobs: queue.escalated,
      to: pathTo('needs-a-person', { queue: queue.name }),
      note: 'Oldest',
      at: queue.oldest_escalated_at,
    },
  ];
  return (
    <section aria-labelledby="waiting-title">
      <div class="section-head">
        <h2 id="waiting-title">Waiting</h2>
        <Link to={pathTo('jobs', { queue: queue.name })} class="end small">
          Show all jobs
        </Link>
      </div>
      <ul class="list">
        {rows.map(({ name, jobs, to, note, at }) =>
          jobs.count === 0 ? (
            <li key={name} class="quiet">
              <span>{name}</span>
              <span>–</span>
            </li>
          ) : (
            <li key={name}>
              <Link to={to}>{name}</Link>
              <b>{counted(jobs)}</b>
              {at && (
                <small>
                  {note}: <Ago at={at} />
                </small>
              )}
            </li>
          ),
        )}
      </ul>
    </section>
  );
}

const BLOCKERS: Readonly<Record<string, string>> = {
  dead: 'a dead job',
  escalated: 'a job that needs a person',
  running: 'a running job',
};

/** The first ordering keys whose jobs wait for an earlier one. */
export function Blocked({ queue }: { readonly queue: string }) {
  const { value, error, reload } = useLive(
    'listBlockedKeys',
    { queue, limit: 10 },
    (event) => event.queue === queue && event.type !== 'heartbeat',
  );
  return (
    <section aria-labelledby="blocked-title">
      <div class="section-head">
        <h2 id="blocked-title">Blocked keys</h2>
        {value?.next_cursor && <span class="small quiet">the first {value.keys.length}</span>}
      </div>
      {error !== undefined && <Failure error={error} retry={reload} />}
      <ul class="list">
        {value?.keys.map(({ ordering_key, waiting, blocked_by, blocked_by_state: state }) => (
          <li key={ordering_key}>
            <State look={lookOfState(state ?? '')}>
              <Link to={pathTo('jobs', { queue, ordering_key })} class="name clip">
                {ordering_key}
              </Link>
            </State>
            <span>
              {blocked_by && (
                <Link to={jobPath(blocked_by)} class="button little">
                  Open that job
                </Link>
              )}
            </span>
            <small>
              {plural(waiting, 'job')} behind {BLOCKERS[state ?? ''] ?? 'an earlier job'}
            </small>
          </li>
        ))}
      </ul>
    </section>
  );
}
