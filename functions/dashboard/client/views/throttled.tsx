/** Shows the tenants that are being throttled by a queue's `fairShare`, concurrency limit or rate limit. */
import { useRef } from 'preact/hooks';

import type { CappedCount } from '../../../../shared/lib/fields.ts';
import type { QueueOverview } from '../../../../shared/queues/schemas.ts';
import { call, clock, overview } from '../dashboard-state.ts';
import { useResource, useTicks, type Loaded } from '../hooks.ts';
import { counted, plural } from '../parts/format.ts';
import { Columns } from '../parts/page.tsx';
import { Link } from '../parts/parts.tsx';
import { pathTo, queuePath } from '../router.ts';
import { whyWaiting } from './queue/status.tsx';

/** The API's maximum page size for keys and jobs. */
const PAGE = 200;
/** `leasehold.blocked_keys` stops counting a key's jobs at this number. */
const MOST_COUNTED = 1000;
const RELOAD_GAP_MS = 5000;
const SHOWN_TENANTS = 10;

const QUEUE_LIMITS: Readonly<Record<string, string>> = {
  concurrency_limit: 'The queue’s concurrency limit',
  rate_limit: 'The queue’s rate limit',
};

interface Throttled {
  readonly queue: QueueOverview;
  readonly tenants: readonly (CappedCount & { readonly key: string; readonly by: string })[];
  /** True if the counts are incomplete, because the waiting keys or jobs didn't fit in one page. */
  readonly isSample: boolean;
}

/** Loads the queues whose settings are currently throttling jobs. */
export function useThrottled(): Loaded<Throttled[]> {
  const getQueues = () =>
    overview.value?.queues.filter(
      (queue) => !queue.paused && (getLimit(queue) || queue.parked.count > 0),
    ) ?? [];
  const last = useRef({ seen: overview.value, at: 0 });
  const loaded = useResource<Throttled[]>([overview.value === undefined], {
    async load(signal) {
      last.current = { seen: overview.value, at: clock.peek() };
      const all: Throttled[] = [];
      // Read the queues one at a time, to avoid a burst of requests when many queues are throttled.
      for (const queue of getQueues()) all.push(await readThrottled(queue, signal));
      return all.filter(({ queue, tenants }) => getLimit(queue) || tenants.length > 0);
    },
  });
  // Reload when the overview changes. The overview determines which queues we read, and it updates whenever their jobs change.
  useTicks(() => {
    const { seen, at } = last.current;
    if (seen !== overview.peek() && !loaded.isBusy() && clock.peek() - at >= RELOAD_GAP_MS)
      loaded.reload();
  });
  return loaded;
}

function getLimit({ wait_reason }: QueueOverview): string | undefined {
  return QUEUE_LIMITS[wait_reason?.cause ?? ''];
}

async function readThrottled(queue: QueueOverview, signal: AbortSignal): Promise<Throttled> {
  const filter = { queue: queue.name, limit: PAGE };
  const tenants = [];
  let isSample = false;
  const settings =
    queue.parked.count > 0 && (await call('getQueue', { queue: queue.name }, { signal }));
  if (settings && settings.key_mode === 'fair') {
    const { keys, next_cursor } = await call('listBlockedKeys', filter, { signal });
    const by = `fairShare: ${plural(settings.key_concurrency, 'job')} at once per tenant`;
    for (const { ordering_key: key, waiting: count } of keys)
      tenants.push({ key, by, count, capped: count >= MOST_COUNTED });
    isSample = next_cursor !== null;
  }
  const by = getLimit(queue);
  if (by) {
    const { jobs, next_cursor } = await call(
      'listJobs',
      { ...filter, state: 'queued' },
      { signal },
    );
    const due = jobs.filter(({ waiting_for }) => waiting_for !== 'ordering_key');
    for (const [key, { length: count }] of Map.groupBy(due, (job) => job.ordering_key ?? ''))
      tenants.push({ key, by, count, capped: next_cursor !== null });
    isSample ||= next_cursor !== null;
  }
  return { queue, isSample, tenants: tenants.toSorted((left, right) => right.count - left.count) };
}

export function ThrottledSection({ queue, tenants, isSample }: Throttled) {
  const { name } = queue;
  return (
    <section class="limit" aria-label={`Queue ${name}`}>
      <div class="band-head">
        <h2>
          Queue <Link to={queuePath(name)}>{name}</Link>
        </h2>
        <span class="quiet">{whyWaiting(queue, clock.value)}</span>
      </div>
      <table class="table" hidden={tenants.length === 0}>
        <caption class="unseen">Tenants waiting in {name}</caption>
        <thead>
          <tr>
            <Columns texts={['Key', 'Held back by']} numbers={['Waiting']} />
          </tr>
        </thead>
        <tbody>
          {tenants.slice(0, SHOWN_TENANTS).map(({ key, by, ...waiting }) => (
            <tr key={`${key} ${by}`}>
              <th scope="row">
                <Link
                  to={pathTo('jobs', { queue: name, state: 'queued', ordering_key: key })}
                  class="name"
                >
                  {key || '(no key)'}
                </Link>
              </th>
              <td>{by}</td>
              <td class="num watch" data-label="Waiting">
                {counted(waiting)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {isSample && (
        <p class="section small quiet">
          Based on a sample of {PAGE} keys or jobs. Other tenants may also be waiting.
        </p>
      )}
    </section>
  );
}
