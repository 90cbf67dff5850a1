import type { Change } from '../../../../../shared/history/api.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { minuteText } from '../../parts/calendar.ts';
import { OldAndNew } from '../../parts/form.tsx';
import { answerText, plural, shortId, words } from '../../parts/format.ts';
import { Button, Link } from '../../parts/parts.tsx';
import { Face } from '../../parts/state.tsx';
import { jobPath, pathTo, queuePath } from '../../router.ts';
import { askSetBack, canSetBack, describeField, isLogged } from './changed-fields.ts';

const VERBS: Readonly<Record<string, string>> = { configured: 'changed', edited: 'changed' };

/** Who changed what, and why. */
export function ChangeLine(props: { readonly change: Change; readonly changed: () => void }) {
  const { change } = props;
  const { actor, at, reason } = change;
  const board = useBoard();
  const verb = change.type.replace('schedule_', '');
  const fields = verb === 'created' || verb === 'deleted' ? [] : change.fields;
  return (
    <li>
      <Face name={actor} agent={/^code(:|$)/.test(actor)} />
      <p>
        <b>{actor === board.session.actor ? 'You' : actor}</b> {VERBS[verb] ?? words(verb)}{' '}
        <Subject change={change} />
        {change.type === 'answered' && change.job_id !== null && <GivenAnswer id={change.job_id} />}
        {fields.map((field) => {
          const texts = describeField(change, field);
          return (
            <OldAndNew key={field.name} {...texts} old={isLogged(field) ? texts.old : undefined} />
          );
        })}
        {reason && <small>“{reason}”</small>}
      </p>
      {board.may('operate') && canSetBack(change) && (
        <Button
          class="little plain on-hover"
          onClick={() => askSetBack(board, change, props.changed)}
        >
          Set back
        </Button>
      )}
      <time datetime={at}>{minuteText(at)}</time>
    </li>
  );
}

/** The history of changes keeps no results, so this reads the question itself, for as long as it exists. */
function GivenAnswer({ id }: { readonly id: string }) {
  const { value } = useLoaded('getJob', { id });
  return value ? <small>Answer: {answerText(value.result)}</small> : null;
}

/** The database learns of a deployment only when the new version starts a job. */
export function VersionLine({ version, at }: { readonly version: string; readonly at: string }) {
  return (
    <li>
      <Face name="Version" agent />
      <p>
        <b>Version {version}</b> ran its first job{' '}
        <small>
          <Link to={pathTo('workers')}>Show workers</Link>
        </small>
      </p>
      <time datetime={at}>{minuteText(at)}</time>
    </li>
  );
}

function Subject({ change }: { readonly change: Change }) {
  const { type, queue, schedule, count, job_id: id, job_type: jobType } = change;
  if (type.endsWith('deleted'))
    return (
      <>
        the {schedule ? 'schedule' : 'queue'} {schedule ?? queue}
      </>
    );
  if (schedule)
    return (
      <>
        the schedule <Link to={pathTo('schedules', { edit: schedule })}>{schedule}</Link>
      </>
    );
  const queueLink = <Link to={queuePath(queue)}>{queue}</Link>;
  if (count === null) return queueLink;
  if (id === null)
    return (
      <>
        {plural(count, jobType ? `${jobType} job` : 'job')} in {queueLink}
      </>
    );
  return (
    <>
      <Link to={jobPath(id)}>
        {type === 'answered' ? 'a question' : `${jobType ?? 'job'} ${shortId(id)}`}
      </Link>{' '}
      in {queueLink}
    </>
  );
}
