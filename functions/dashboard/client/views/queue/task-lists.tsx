/**
 * A pull queue's tasks, in four lists. The lists are part of the overview, which the live feed reads once for all viewers, so
 * nothing here calls the API.
 */
import { span } from '../../../../../shared/lib/durations.ts';
import type { CappedCount } from '../../../../../shared/lib/fields.ts';
import type { Board, BoardTask, QueueOverview } from '../../../../../shared/queues/schemas.ts';
import { stored } from '../../browser-ports.ts';
import { clock, session } from '../../dashboard-state.ts';
import { countForPerson, total } from '../../health.ts';
import { counted, plural, secondsSince, sentence, shortId } from '../../parts/format.ts';
import { Link } from '../../parts/parts.tsx';
import { State, type Look } from '../../parts/state.tsx';
import { jobPath, pathTo } from '../../router.ts';

/** Some of a list's tasks, and the page that shows them all. `name` tells them apart from the list's other tasks. */
type Part = readonly [name: string, tasks: CappedCount, to: string];

export function TaskLists(props: { readonly queue: QueueOverview; readonly board: Board }) {
  const { queue, board } = props;
  const inState = (state: string): string => pathTo('jobs', { queue: queue.name, state });
  return (
    <div class="section task-lists">
      <StuckLink queue={queue} />
      <TaskList
        title="Waiting"
        look="waiting"
        hint="Usually taken from the top"
        empty="Nothing is waiting."
        tasks={board.waiting}
        parts={[
          ['ready', queue.queued, inState('queued')],
          ['to try again', queue.retrying, inState('retrying')],
          ['for later', queue.scheduled, inState('scheduled')],
          ['on hold', queue.waiting, inState('waiting')],
        ]}
      />
      <TaskList
        title="In progress"
        look="running"
        hint="Who is working on what"
        empty="Nobody is working on a task."
        tasks={board.in_progress}
        parts={[['in progress', queue.running, inState('running')]]}
      />
      <TaskList
        title="Needs a person"
        look="person"
        hint="Stuck until someone decides"
        empty="Nothing needs you."
        tasks={board.needs_person}
        queue={queue.name}
        parts={[
          ['to decide', queue.escalated, pathTo('needs-a-person', { queue: queue.name })],
          ['failed', queue.dead, inState('dead')],
        ]}
      />
      <TaskList
        title="Done"
        look="done"
        hint="In the last 7 days, latest first"
        empty="Nothing is done yet."
        tasks={board.done}
        parts={[['done', board.done_count, inState('succeeded')]]}
      />
    </div>
  );
}

/** Leads to “Needs a person” in a narrow window, where the other lists push it off the first screen. */
function StuckLink({ queue }: { readonly queue: QueueOverview }) {
  const { count, capped } = countForPerson(queue);
  if (count === 0) return null;
  return (
    <a class="note watch" href="#person-tasks">
      <State look="person">{plural(count, 'task needs', 'tasks need', capped)} a person</State>
    </a>
  );
}

function TaskList(props: {
  readonly title: string;
  readonly look: Look;
  readonly hint: string;
  readonly empty: string;
  readonly tasks: readonly BoardTask[];
  readonly parts: readonly Part[];
  /** Limits the page on which a person decides about a task to this queue. */
  readonly queue?: string;
}) {
  const { title, look, tasks } = props;
  const parts = props.parts.filter(([, { count, capped }]) => count > 0 || capped);
  return (
    <section
      id={`${look}-tasks`}
      aria-label={title}
      class={look === 'person' && parts.length > 0 ? 'urgent' : ''}
    >
      <h2>
        <State look={look}>{title}</State> <b>{counted(total(parts.map(([, count]) => count)))}</b>
      </h2>
      <small>{parts.length > 0 ? props.hint : props.empty}</small>
      {tasks.length > 0 && (
        <ul>
          {tasks.map((task) => (
            <Task key={task.id} task={task} queue={props.queue} />
          ))}
        </ul>
      )}
      {parts.map(([name, count, to]) => (
        <Link key={name} to={to} class="small">
          Show {counted(count)} {name}
        </Link>
      ))}
    </section>
  );
}

/** A preview starts with the payload's title and subject, even if they are blank. */
const BLANK_TITLES = /^\{("(title|subject)": (null|" *")(, )?)+/;

function Task({ task, queue }: { readonly task: BoardTask; readonly queue?: string | undefined }) {
  const { id, priority, text } = task;
  const by = task.by === session.actor ? `${task.by} (you)` : task.by;
  const preview = stored('hide_payload').value === '' ? task.payload_preview : undefined;
  const title = task.title ?? preview?.replace(BLANK_TITLES, '').replace(/^\{|\}$|^null$|"/g, '');
  const to =
    task.state === 'escalated' ? pathTo('needs-a-person', { queue, job: id }) : jobPath(id);
  return (
    <li>
      <Link to={to}>{title || `${task.type} ${shortId(id)}`}</Link>
      <small>
        {by && (
          <>
            <bdi>{by}</bdi> ·{' '}
          </>
        )}
        {priority && priority !== 'normal' && `${sentence(priority)} priority · `}
        {describeTime(task, clock.value)}
      </small>
      {text && <small>{text}</small>}
    </li>
  );
}

/** Says how long a task has been in its state. It counts whole minutes, because ticking seconds would make the board restless. */
function describeTime({ state, at, is_parked }: BoardTask, nowMs: number): string {
  if (is_parked) return 'Behind an earlier task';
  if (at === null) return 'On hold';
  const seconds = secondsSince(at, nowMs);
  const time = span(60 * Math.max(1, Math.floor(Math.abs(seconds) / 60)));
  const ago = seconds < 60 ? 'just now' : `${time} ago`;
  if (state === 'succeeded') return ago;
  if (state === 'running') return `started ${ago}`;
  if (state === 'dead') return `Failed ${ago}`;
  if (state === 'queued' || state === 'escalated' || seconds >= 0)
    return `Waiting for ${seconds < 60 ? 'under a minute' : time}`;
  return `${state === 'retrying' ? 'Next try' : 'Ready'} in ${time}`;
}
