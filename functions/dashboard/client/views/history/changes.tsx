import { useRef, useState } from 'preact/hooks';

import type { Change, ChangePage } from '../../../../../shared/api/history.ts';
import { describeLimit } from '../../../../../shared/health/wait-reason.ts';
import type { LogEvent } from '../../../../../shared/history/schemas.ts';
import { CHANGE_TYPES } from '../../../../../shared/history/event-types.ts';
import { pathToChanged } from '../../actions.ts';
import { stored } from '../../browser-ports.ts';
import { ask, call, clock, may, session } from '../../dashboard-state.ts';
import { fitsLog } from '../../event-log.ts';
import { useChanges, useLoaded, useResource } from '../../hooks.ts';
import { useVersions } from '../../parts/charts.tsx';
import { QueueSelect } from '../../parts/filters.tsx';
import { describeValue, OldAndNew, type Fields } from '../../parts/form.tsx';
import {
  answerText,
  dayText,
  midnight,
  minuteText,
  plural,
  sentence,
  shortId,
  words,
} from '../../parts/format.ts';
import { Answer, Fresh, type TabProps } from '../../parts/page.tsx';
import { Button, Empty, Failure, Link, Loading } from '../../parts/parts.tsx';
import { Face } from '../../parts/state.tsx';
import { Problem } from '../../problem.ts';
import { jobPath, pathTo, queuePath } from '../../router.ts';
import { LIMIT_FIELDS } from '../limits.tsx';
import { SETTINGS } from '../queue/settings.tsx';
import { SCHEDULE_FIELDS } from '../schedules/schedule-form.tsx';
import { ActorFilter } from './actor-filter.tsx';

/** A row in the list: either a change, or the point when a new code version ran its first job. */
type Line = Change | { readonly version: string; readonly at: string };

const DAY_MS = 86_400_000;
const lastVisit = stored('history_visit');

/**
 * Lists the changes that people made, grouped by day. New changes only appear when the user clicks a button, so that rows don't
 * shift under the pointer.
 */
export function Changes({ query, change }: TabProps) {
  const { queue, actor } = query;
  const [visit] = useState(Number(lastVisit.peek()));
  const [hasNews, setHasNews] = useState(false);
  const { value, error, reload, loadMore } = useResource<ChangePage>([queue, actor], {
    async load(signal, cursor, before) {
      if (!cursor) setHasNews(false);
      const page = await call('listChanges', { queue, actor, limit: 100, cursor }, { signal });
      // Record the time of this visit. `clock` only updates once per second, so use the newest change's time if that is later.
      if (!(cursor ?? queue ?? actor))
        lastVisit.value = String(
          Math.max(clock.peek(), ...page.changes.map(({ at }) => Date.parse(at))),
        );
      return { ...page, changes: [...(before?.changes ?? []), ...page.changes] };
    },
    next: (page) => page.next_cursor,
  });
  // Keep showing the old list while results for a new filter load, so that the filter input doesn't lose focus.
  const shown = useRef(value);
  const list = (shown.current = value ?? shown.current);
  useChanges(({ events }) => {
    if (events.some((event) => isChange(event) && fitsLog({ queue, actor }, event)))
      setHasNews(true);
  });
  const versions = useVersions(queue);
  const failure = error !== undefined && <Failure error={error} retry={reload} />;
  if (list === undefined) return failure || <Loading />;
  const { next_cursor: next } = list;
  const loadedFrom = next === null ? '' : (list.changes.at(-1)?.at ?? '');
  const changes: readonly Line[] = [
    ...list.changes,
    ...versions.filter(({ at }) => !actor && at >= loadedFrom),
  ].toSorted((left, right) => Date.parse(right.at) - Date.parse(left.at));
  const recent = changes.filter(
    ({ at }) => Date.parse(at) > (visit || clock.peek() - DAY_MS),
  ).length;
  return (
    <>
      <Answer>
        <strong>
          {recent === 0
            ? 'No changes'
            : plural(recent, 'change', 'changes', next !== null && recent === changes.length)}{' '}
          {(queue ?? actor) && 'with these filters '}
          {visit ? 'since your last visit' : 'in the last 24 hours'}.
        </strong>
      </Answer>
      <div class="filters">
        <QueueSelect value={queue} change={change} />
        <ActorFilter query={query} change={change} />
      </div>
      {failure}
      <Fresh news={hasNews && 'Show new changes'} calm="Newest first" show={reload} />
      {changes.length === 0 && (
        <Empty title="No changes found">
          {actor
            ? `Nothing was changed by “${actor}”.`
            : 'Pauses, settings, limits, retries, schedules and new versions appear here.'}
        </Empty>
      )}
      <Days
        changes={changes}
        visit={visit}
        firstSeen={visit && recent ? changes[recent] : undefined}
        changed={reload}
      />
      {next !== null && (
        <Button class="load-more" onClick={loadMore}>
          Load older changes
        </Button>
      )}
    </>
  );
}

function isChange({ type, details }: LogEvent): boolean {
  return type === 'completed'
    ? (details as { readonly lane?: string } | null)?.lane === 'human'
    : CHANGE_TYPES.some((one) => one === type);
}

function Days(props: {
  readonly changes: readonly Line[];
  readonly visit: number;
  readonly firstSeen: Line | undefined;
  readonly changed: () => void;
}) {
  const { changes, visit } = props;
  const now = clock.peek();
  const names = { [midnight(now)]: 'Today', [midnight(now, -1)]: 'Yesterday' };
  return [...new Set(changes.map(({ at }) => midnight(at)))].map((day) => (
    <section key={day}>
      <h2 class="band-head">
        {names[day]} <span class={names[day] && 'quiet'}>{dayText(day)}</span>
      </h2>
      <ol class="log">
        {changes
          .filter(({ at }) => midnight(at) === day)
          .flatMap((change) => [
            change === props.firstSeen && (
              <li key="seen" class="seen">
                You were last here on {dayText(visit)} at {minuteText(visit)}
              </li>
            ),
            'version' in change ? (
              <VersionLine key={change.version} {...change} />
            ) : (
              <ChangeLine key={change.id} change={change} changed={props.changed} />
            ),
          ])}
      </ol>
    </section>
  ));
}

const VERBS: Readonly<Record<string, string>> = { configured: 'changed', edited: 'changed' };

/** A row that shows who made a change, what they changed and why. */
function ChangeLine(props: { readonly change: Change; readonly changed: () => void }) {
  const { change } = props;
  const { actor, at, reason } = change;
  const verb = change.type.replace(/^(?:schedule|jobs|limit)_/, '');
  const fields = verb === 'created' || verb === 'deleted' ? [] : change.fields;
  return (
    <li>
      <Face name={actor} agent={/^code(:|$)/.test(actor)} />
      <p>
        <b>{actor === session.actor ? 'You' : actor}</b> {VERBS[verb] ?? words(verb)}{' '}
        <Subject change={change} />
        {change.type === 'answered' && change.job_id !== null && <GivenAnswer id={change.job_id} />}
        {fields.map((field) => {
          const texts = describeField(change, field);
          // The jobs of a bulk edit may have had different values, or have been given different ones.
          if (change.count !== null && (field.old === null || field.new === null))
            return (
              <span key={field.name} class="was">
                {texts.label} <b>{field.new === null ? 'changed' : texts.new}</b>
              </span>
            );
          return (
            <OldAndNew key={field.name} {...texts} old={isLogged(field) ? texts.old : undefined} />
          );
        })}
        {reason && <small>“{reason}”</small>}
      </p>
      {may('operate') && canSetBack(change) && (
        <Button class="little plain on-hover" onClick={() => askSetBack(change, props.changed)}>
          Revert
        </Button>
      )}
      <time datetime={at}>{minuteText(at)}</time>
    </li>
  );
}

/**
 * Shows the answer to a question. The change log doesn't store results, so the answer is loaded from the question's job and is
 * only available until that job is deleted.
 */
function GivenAnswer({ id }: { readonly id: string }) {
  const { value } = useLoaded('getJob', { id });
  return value ? <small>Answer: {answerText(value.result)}</small> : null;
}

/** A row for a deployment. It shows when the new version ran its first job, because the deploy time itself isn't recorded. */
function VersionLine({ version, at }: { readonly version: string; readonly at: string }) {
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
  if (queue === null) {
    const limit = { name: change.limit?.name ?? '', key: change.limit?.key ?? undefined };
    return <Link to={pathTo('limits', limit)}>{describeLimit(limit)}</Link>;
  }
  if (type.endsWith('deleted') && count === null)
    return `the ${schedule ? 'schedule' : 'queue'} ${schedule ?? queue}`;
  if (schedule)
    return (
      <>
        the schedule <Link to={pathTo('schedules', { edit: schedule })}>{schedule}</Link>
      </>
    );
  const queueLink = <Link to={queuePath(queue)}>{queue}</Link>;
  if (count === null) return queueLink;
  if (id === null || type === 'jobs_deleted') {
    const jobs = plural(count, jobType ? `${jobType} job` : 'job');
    const to = pathToChanged([change], queue);
    return (
      <>
        {to ? <Link to={to}>{jobs}</Link> : jobs} in {queueLink}
      </>
    );
  }
  return (
    <>
      <Link to={jobPath(id)}>
        {type === 'answered' ? 'a question' : `${jobType ?? 'job'} ${shortId(id)}`}
      </Link>{' '}
      in {queueLink}
    </>
  );
}

// Helpers that display a change's old and new values, and revert the change.

type Field = Change['fields'][number];
type Values = Readonly<Record<string, unknown>>;

/** Whether the log recorded the field's values. It omits them for payloads and headers. */
function isLogged(field: Field): boolean {
  return field.old !== null || field.new !== null;
}

function describeField({ type, schedule, limit }: Change, field: Field) {
  const { name } = field;
  const described = (label: string, words: (value: unknown) => string) => ({
    label,
    old: words(field.old),
    new: words(field.new),
  });
  const limitSpec = limit && (LIMIT_FIELDS as Fields)[name];
  if (limitSpec)
    return described(sentence(name.replace('_ms', '')), (value) =>
      value === null ? 'As declared' : describeValue(limitSpec, value),
    );
  const specs: Fields = type === 'configured' ? SETTINGS : schedule ? SCHEDULE_FIELDS : {};
  const spec = specs[name];
  if (spec) return described(spec.label, (value) => describeValue(spec, value));
  return name.endsWith('_at')
    ? described('Run at', (at) => `${dayText(plain(at))} ${minuteText(plain(at))}`)
    : described(sentence(name), (value) => plain(value ?? 'None'));
}

function plain(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}

function canSetBack({ type, fields }: Change): boolean {
  return (
    (type === 'configured' || type === 'schedule_edited') &&
    fields.length > 0 &&
    fields.every(isLogged)
  );
}

function askSetBack(change: Change, done: () => void): void {
  const { schedule, queue, fields } = change;
  if (queue === null) return;
  ask({
    title: `Revert the change to ${schedule ?? queue}?`,
    subject: change.id,
    effect: fields
      .map((field) => describeField(change, field))
      .map((texts) => `${texts.label} ${texts.new} → ${texts.old}.`)
      .join(' '),
    confirm: 'Revert',
    async run() {
      const values: Values = await (schedule
        ? call('getSchedule', { name: schedule })
        : call('getQueue', { queue }));
      if (fields.some((field) => plain(values[field.name]) !== plain(field.new))) {
        throw new Problem('These settings have changed again since then. Nothing was reverted.');
      }
      const old = Object.fromEntries(fields.map((field) => [field.name, field.old]));
      await (schedule
        ? call('editSchedule', { ...old, name: schedule })
        : call('putQueue', { ...old, queue }));
      done();
      return `The change to ${schedule ?? queue} was reverted.`;
    },
  });
}
