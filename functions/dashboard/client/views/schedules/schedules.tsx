import { useRef } from 'preact/hooks';

import type { ApiResult } from '../../../../../shared/client/connection.ts';
import type { ScheduleSummary } from '../../../../../shared/schedules/schemas.ts';
import { call, clock, may } from '../../dashboard-state.ts';
import { useReloads, useResource, useTicks } from '../../hooks.ts';
import { dayText, midnight, runText, plural, shortId, viewerZone } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Answer, Columns, Head } from '../../parts/page.tsx';
import { Ago, Button, Empty, Failure, Link, Loading } from '../../parts/parts.tsx';
import { State } from '../../parts/state.tsx';
import { jobPath, pathTo, type Filters } from '../../router.ts';
import { cronWords, EditSchedule, ScheduleForm, useRuns } from './schedule-form.tsx';

type Page = ApiResult<'listSchedules'>;

const DUE_POLL_MS = 5000;

/** The Schedules page. It is sorted by name, so that a row doesn't move when its schedule runs. */
export function SchedulesView({ query }: { readonly query: Filters }) {
  const { edit } = query;
  const isNew = 'new' in query && edit === undefined && may('operate') && may('enqueue');
  const { value, error, loading, reload, loadMore, isBusy } = useResource<Page>([], {
    async load(signal, cursor, before) {
      const page = await call('listSchedules', { limit: 200, cursor }, { signal });
      return { ...page, schedules: [...(before?.schedules ?? []), ...page.schedules] };
    },
    next: (page) => page.next_cursor,
  });
  const { schedules = [], next_cursor: next = null } = value ?? {};
  useReloads(
    { reload, isBusy },
    ({ type, actor }) => type.startsWith('schedule_') || actor.startsWith('schedule:'),
  );
  // A skipped run writes no event, so look again once a run is due.
  const checkedAt = useRef(0);
  useTicks(() => {
    const now = clock.peek();
    const isDue = schedules.some(
      ({ paused, failure, next_slot_at: at }) => !paused && !failure && Date.parse(at ?? '') < now,
    );
    if (!isDue || isBusy() || now - checkedAt.current < DUE_POLL_MS) return;
    checkedAt.current = now;
    reload();
  });
  const nothing = loading ? (
    <Loading />
  ) : (
    <Empty title="No schedules">A schedule runs a job at recurring times.</Empty>
  );
  return (
    <>
      <Head title="Schedules">
        {may('operate') && may('enqueue') && (
          <Link to={pathTo('schedules', { new: '1' })} class="button">
            <Icon name="plus" />
            New schedule
          </Link>
        )}
      </Head>
      <div class={isNew || edit ? 'plans' : ''}>
        <div>
          {error === undefined ? (
            schedules.length === 0 && nothing
          ) : (
            <Failure error={error} retry={reload} />
          )}
          {schedules.length > 0 && <List schedules={schedules} open={edit} />}
          {next !== null && (
            <Button class="load-more" onClick={loadMore}>
              Load more schedules
            </Button>
          )}
        </div>
        {edit && <EditSchedule key={edit} name={edit} changed={reload} />}
        {isNew && <ScheduleForm changed={reload} />}
      </div>
    </>
  );
}

function List(props: Pick<Page, 'schedules'> & { readonly open: string | undefined }) {
  const { schedules, open } = props;
  const [first] = schedules
    .flatMap(({ name, paused, failure, next_slot_at: at }) =>
      paused || failure || !at ? [] : [{ name, at }],
    )
    .toSorted((left, right) => left.at.localeCompare(right.at));
  const paused = schedules.filter((schedule) => schedule.paused).length;
  const failed = schedules.filter((schedule) => schedule.failure).length;
  return (
    <>
      <Answer>
        <strong>
          {failed > 0 && `${plural(failed, 'schedule')} failed. `}
          {first ? (
            <>
              Next: <code>{first.name}</code> <Ago at={first.at} />.
            </>
          ) : (
            'No upcoming runs.'
          )}
        </strong>{' '}
        {paused > 0 && `${plural(paused, 'schedule is', 'schedules are')} paused.`}
      </Answer>
      <table class="table schedules">
        <caption class="unseen">Schedules by name</caption>
        <thead>
          <tr>
            <Columns texts={['Schedule', 'Job', 'Last job']} numbers={['Next run']} />
          </tr>
        </thead>
        <tbody>
          {schedules.map((one) => (
            <tr key={one.name} class={one.name === open ? 'is-on' : ''}>
              <th scope="row">
                <Link
                  to={pathTo('schedules', { edit: one.name })}
                  class="name"
                  current={one.name === open}
                >
                  {one.name}
                </Link>
                <small>
                  {cronWords(one.cron)}
                  {one.time_zone !== viewerZone() && ` (${one.time_zone})`}
                </small>
                {one.failure && <small>{one.failure.message}</small>}
              </th>
              <td class="s-queue">
                {one.type}
                <small>
                  {[one.queue !== one.type && one.queue, one.from_code && 'defined in code']
                    .filter(Boolean)
                    .join(' · ')}
                </small>
              </td>
              <td class="s-queue">
                {one.last_job_id ? (
                  <Link to={jobPath(one.last_job_id)} class="mono">
                    {shortId(one.last_job_id)}
                  </Link>
                ) : (
                  <span class="quiet">–</span>
                )}
              </td>
              <td class="num s-next">
                <NextRun schedule={one} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <Week schedules={schedules} />
    </>
  );
}

function NextRun({ schedule }: { readonly schedule: ScheduleSummary }) {
  const { next_slot_at: next, failure } = schedule;
  if (schedule.paused) return <State look="paused" />;
  if (failure)
    return (
      <>
        <State look="dead">Failed</State>
        <small>
          next attempt <Ago at={failure.retry_at} />
        </small>
      </>
    );
  if (next === null) return <span class="quiet">–</span>;
  return (
    <>
      {runText(next)}
      <small>
        <Ago at={next} />
      </small>
    </>
  );
}

const HOUR_MS = 3_600_000;
const WEEK_MS = 168 * HOUR_MS;
/** The week chart is limited to this many rows, because computing up to 168 run times per row is expensive. */
const MAX_ROWS = 12;

/** A chart of the next seven days, with a row for each schedule and a mark for each hour in which it runs. */
function Week({ schedules }: { readonly schedules: readonly ScheduleSummary[] }) {
  const now = Math.floor(clock.peek() / 60_000) * 60_000;
  const days = [1, 2, 3, 4, 5, 6, 7].map((day) => midnight(now, day));
  const shown = schedules.slice(0, MAX_ROWS);
  const { value, error, reload } = useRuns(shown, String(Math.floor(now / HOUR_MS)));
  return (
    <section class="section week" aria-labelledby="week-title">
      <div class="section-head">
        <h2 id="week-title">Next 7 days</h2>
        <span class="small quiet">
          {viewerZone()}
          {schedules.length > MAX_ROWS && `, first ${MAX_ROWS} schedules`}
        </span>
      </div>
      <Failure error={error} retry={reload} />
      <ol>
        {shown.map((schedule, at) => (
          <Row key={schedule.name} schedule={schedule} runs={value?.[at] ?? []} now={now} />
        ))}
        <li key="" class="days" aria-hidden="true">
          {days.map((day) => (
            <i key={day} style={{ left: `${(100 * (day - now)) / WEEK_MS}%` }}>
              {/* Omit the day's name near the right edge, where it would overflow. */}
              {day - now < 0.93 * WEEK_MS && dayText(day).slice(0, 3)}
            </i>
          ))}
        </li>
      </ol>
    </section>
  );
}

function Row(props: {
  readonly schedule: ScheduleSummary;
  readonly runs: readonly number[];
  readonly now: number;
}) {
  const { schedule, runs, now } = props;
  const [look, path] = schedule.paused
    ? ['off', 'M0 7H168']
    : runs.length >= WEEK_MS / HOUR_MS
      ? ['often', 'M0 4H168v6H0z']
      : ['tick', runs.map((run) => `M${(run - now) / HOUR_MS} 1v12`).join('')];
  return (
    <li>
      <span class="clip">{schedule.name}</span>
      <svg viewBox="0 0 168 14" preserveAspectRatio="none" aria-hidden="true">
        <path class={look} d={path} />
      </svg>
    </li>
  );
}
