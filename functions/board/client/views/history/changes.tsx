import { useRef, useState } from 'preact/hooks';

import type { Change, ChangePage, LogEvent } from '../../../../../shared/history/api.ts';
import { CHANGE_TYPES } from '../../../../../shared/history/log.ts';
import type { WorkerList } from '../../../../../shared/stats/api.ts';
import { useBoard, useChanges, useResource } from '../../hooks.ts';
import { fitsLog } from '../../log-list.ts';
import { dayText, midnight, minuteText } from '../../parts/calendar.ts';
import { QueueSelect } from '../../parts/filters.tsx';
import { plural } from '../../parts/format.ts';
import { Fresh } from '../../parts/fresh.tsx';
import { Answer } from '../../parts/page.tsx';
import { Button, Empty, Failure, Loading } from '../../parts/parts.tsx';
import { stored } from '../../parts/stored.ts';
import { useWorkers } from '../charts/use-stats.ts';
import { ChangeLine, VersionLine } from './change-line.tsx';
import { ActorFilter, type TabProps } from './tab.tsx';

/** A change, or the first job of a new version. */
type Line = Change | (WorkerList['versions'][number] & { readonly at: string });

const DAY_MS = 86_400_000;
const lastVisit = stored('history_visit');

/** What people changed, by day. New changes wait behind a button, so that no row moves under the pointer. */
export function Changes({ query, change }: TabProps) {
  const { call, clock } = useBoard();
  const { queue, actor } = query;
  const [visit] = useState(Number(lastVisit.peek()));
  const [hasNews, setHasNews] = useState(false);
  const { value, error, reload, loadMore } = useResource<ChangePage>([queue, actor], {
    async load(signal, cursor, before) {
      if (!cursor) setHasNews(false);
      const page = await call('listChanges', { queue, actor, limit: 100, cursor }, { signal });
      // The clock only moves once per second, so the newest change can be ahead of it.
      if (!(cursor ?? queue ?? actor))
        lastVisit.value = String(
          Math.max(clock.peek(), ...page.changes.map(({ at }) => Date.parse(at))),
        );
      return { ...page, changes: [...(before?.changes ?? []), ...page.changes] };
    },
    next: (page) => page.next_cursor,
  });
  // The old list stays while another filter loads, so that the filter keeps the focus.
  const shown = useRef(value);
  const list = (shown.current = value ?? shown.current);
  useChanges(({ events }) => {
    if (events.some((event) => isChange(event) && fitsLog({ queue, actor }, event)))
      setHasNews(true);
  });
  const versions = useWorkers().value?.versions ?? [];
  const failure = error !== undefined && <Failure error={error} retry={reload} />;
  if (list === undefined) return failure || <Loading />;
  const { next_cursor: next } = list;
  const loadedFrom = next === null ? '' : (list.changes.at(-1)?.at ?? '');
  const changes: readonly Line[] = [
    ...list.changes,
    ...versions
      .filter(
        ({ first_at, queues }) =>
          !actor && first_at >= loadedFrom && (!queue || queues.includes(queue)),
      )
      .map((version) => ({ ...version, at: version.first_at })),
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
          Pauses, settings, retries, schedules and new versions appear here.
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
  const now = useBoard().clock.peek();
  const names = { [midnight(now)]: 'Today', [midnight(now, -1)]: 'Yesterday' };
  return (
    <>
      {[...new Set(changes.map(({ at }) => midnight(at)))].map((day) => (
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
      ))}
    </>
  );
}
