import { useRef } from 'preact/hooks';

import type { CappedCount } from '../../../../../shared/api/fields.ts';
import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { Stats } from '../../../../../shared/stats/api.ts';
import { BUSY_SECONDS, byNeed, hasFinishedLately, LATE_SECONDS } from '../../health.ts';
import { useBoard } from '../../hooks.ts';
import { RANGES, type Range } from '../../parts/choice.tsx';
import { counted, secondsSince, span, wholeNumber } from '../../parts/format.ts';
import { Link } from '../../parts/parts.tsx';
import { Spark } from '../../parts/spark.tsx';
import { State } from '../../parts/state.tsx';
import { pathTo, queuePath, type Filters } from '../../router.ts';
import { useErrors, useStats } from '../charts/use-stats.ts';
import { PauseButton } from '../queue/pause.tsx';
import { statusOf, type Status } from './status.ts';

const IDLE: Status = { look: 'waiting', title: 'Idle' };
const WELL: Status = { look: 'running', title: 'Keeps up' };

export function QueueTable(props: {
  readonly queues: readonly QueueOverview[];
  readonly range: Range;
  readonly stats: Stats | undefined;
}) {
  const now = useBoard().clock.value;
  const groups = useErrors('1h').value?.groups ?? [];
  const hour = useStats('1h').value;
  const parts = props.stats?.parts ?? [];
  const top = Math.max(0, ...parts.map(({ done }) => Math.max(...done)));
  const table = useRef<HTMLTableElement>(null);
  const places = useRef(new Map<string, number>());
  // A queue stays among the busy ones for some minutes, so that its row does not move with each job.
  const busyUntil = useRef(new Map<string, number>()).current;
  for (const queue of props.queues)
    if (calmStatus(queue, hour, now) !== IDLE) busyUntil.set(queue.name, now + BUSY_SECONDS * 1000);
  const queues = props.queues.toSorted(byNeed(now, ({ name }) => (busyUntil.get(name) ?? 0) > now));
  // Rows keep their places while the pointer or the focus is in the table.
  if (table.current?.matches(':hover, :focus-within')) {
    const placeOf = ({ name }: QueueOverview): number =>
      places.current.get(name) ?? places.current.size;
    queues.sort((left, right) => placeOf(left) - placeOf(right));
  }
  places.current = new Map(queues.map(({ name }, at) => [name, at]));
  return (
    <table class="table queues" ref={table}>
      <caption class="unseen">Queues, the one that needs you most first</caption>
      <thead>
        <tr>
          <th scope="col">Queue</th>
          <th scope="col">
            <span class="unseen">Status</span>
          </th>
          {['Longest wait', 'Waiting', 'Scheduled', 'Running'].map((name) => (
            <th key={name} scope="col" class="num">
              {name}
            </th>
          ))}
          <th scope="col" class="num total" colspan={2}>
            Done in {RANGES[props.range]}
          </th>
          <th scope="col">
            <span class="unseen">Action</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {queues.map((queue) => (
          <Row
            key={queue.name}
            queue={queue}
            now={now}
            top={top}
            part={parts.find(({ name }) => name === queue.name)}
            status={statusOf(queue, groups, now) ?? calmStatus(queue, hour, now)}
          />
        ))}
      </tbody>
    </table>
  );
}

/** "Keeps up" needs a job that has started lately. */
function calmStatus(queue: QueueOverview, hour: Stats | undefined, now: number): Status {
  if (queue.running.count > 0 || queue.wait_reason?.cause === 'backlog') return WELL;
  if (hour && hasFinishedLately(queue, hour, now)) return WELL;
  return queue.oldest_due_at === null ? IDLE : { look: 'waiting', title: 'Waiting for a worker' };
}

function Row(props: {
  readonly queue: QueueOverview;
  readonly status: Status;
  readonly part: Stats['parts'][number] | undefined;
  readonly top: number;
  readonly now: number;
}) {
  const { queue, status, part } = props;
  const { name, due, parked } = queue;
  const link = (
    <Link to={queuePath(name)} class="name clip">
      {name}
    </Link>
  );
  // The last step is still running, and would look like a drop.
  const trend = part?.done.slice(0, -1) ?? [];
  const healthy = status.look === 'running' || status.look === 'waiting';
  return (
    <tr>
      <th scope="row">
        <State look={status.look}>{link}</State>
      </th>
      <td class={status === IDLE || status === WELL ? 'why quiet' : 'why'}>
        {status.to ? (
          <Link to={status.to} class={status.look === 'dead' ? 'act' : 'watch'}>
            {status.title}
          </Link>
        ) : (
          status.title
        )}
        <small title={status.detail}>{status.detail}</small>
      </td>
      <td
        class={queue.paused || !queue.oldest_due_at ? 'num zero' : 'num'}
        data-label="Longest wait"
      >
        <LongestWait queue={queue} now={props.now} />
      </td>
      <CountCell
        label="Waiting"
        jobs={{ count: due.count + parked.count, capped: due.capped || parked.capped }}
        filter={{ queue: name, state: 'pending', due: 'now' }}
      />
      <CountCell
        label="Scheduled"
        jobs={queue.delayed}
        filter={{ queue: name, state: 'pending', due: 'later' }}
      />
      <CountCell label="Running" jobs={queue.running} filter={{ queue: name, state: 'running' }} />
      <td class="trend">{trend.some(Boolean) ? <Spark values={trend} top={props.top} /> : null}</td>
      <td class="num total">
        {part ? wholeNumber(part.total.done) : <span class="quiet">–</span>}
      </td>
      <td class="num do">
        <PauseButton
          queue={queue}
          class={queue.paused ? 'little' : `little plain ${healthy ? 'on-hover' : ''}`}
          compact={status.to !== undefined}
        />
        {status.to && (
          <Link to={status.to} class="button little">
            {status.action}
          </Link>
        )}
      </td>
    </tr>
  );
}

function LongestWait({ queue, now }: { readonly queue: QueueOverview; readonly now: number }) {
  if (queue.paused !== null) return <span class="quiet">paused</span>;
  if (queue.oldest_due_at === null) return <span class="quiet">–</span>;
  const seconds = secondsSince(queue.oldest_due_at, now);
  return seconds < LATE_SECONDS ? (
    <span>{span(seconds)}</span>
  ) : (
    <b class="watch">{span(seconds)}</b>
  );
}

function CountCell({
  label,
  jobs,
  filter,
}: {
  readonly label: string;
  readonly jobs: CappedCount;
  readonly filter: Filters;
}) {
  return (
    <td class={jobs.count === 0 ? 'num zero' : 'num'} data-label={label}>
      {jobs.count === 0 ? (
        '0'
      ) : (
        <Link
          to={pathTo('jobs', filter)}
          label={`${counted(jobs)} ${label.toLowerCase()} in ${filter['queue']}`}
        >
          {counted(jobs)}
        </Link>
      )}
    </td>
  );
}
