import type { QueueDocument } from '../../../../../shared/queues/schemas.ts';
import { useBoard } from '../../hooks.ts';
import { secondsSince, shortId, span } from '../../parts/format.ts';
import { Failure, Link } from '../../parts/parts.tsx';
import { Ring } from '../../parts/state.tsx';
import { useLive } from '../../parts/use-live.ts';
import { jobPath, pathTo } from '../../router.ts';

/** The newest running jobs of a queue, with their progress and leases. */
export function Running({ queue }: { readonly queue: QueueDocument }) {
  const now = useBoard().clock.value;
  const filter = { queue: queue.name, state: 'running' } as const;
  const { value, error, reload } = useLive(
    'listJobs',
    { ...filter, limit: 8 },
    (event) => event.queue === queue.name && event.type !== 'created',
  );
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  if (!value?.jobs.length) return null;
  return (
    <section class="section running-now" aria-labelledby="running-title">
      <div class="section-head">
        <h2 id="running-title">Running now</h2>
        <Link to={pathTo('jobs', filter)} class="end small">
          Show all running jobs
        </Link>
      </div>
      <ul class="list">
        {value.jobs.map(({ id, type, lease }) => {
          const left = lease ? -secondsSince(lease.expires_at, now) : 0;
          return (
            <li key={id}>
              <span class="clip">
                <Link to={jobPath(id)} class="name">
                  {type}
                </Link>{' '}
                <code class="quiet">{shortId(id)}</code>
              </span>
              <span class="state small quiet">
                {left > 0 ? `Lease: ${span(left)}` : 'No recent report'}
                <Ring left={left / queue.lease_seconds} />
              </span>
              <small class="clip">
                {lease?.progress ?? 'Running'} · {lease?.owner}
              </small>
            </li>
          );
        })}
      </ul>
    </section>
  );
}
