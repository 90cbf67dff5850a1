import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { JobSummary, WaitReason } from '../../../../../shared/jobs/schemas.ts';
import {
  describeAttempts,
  isPending,
  withoutStep,
  waitsInStep,
} from '../../../../../shared/jobs/states.ts';
import { millis, span } from '../../../../../shared/lib/durations.ts';
import { previewOfJob } from '../../actions.ts';
import { clock, go, may, overview } from '../../dashboard-state.ts';
import { rowAfterKey, rowWindow } from '../../job-list.ts';
import { clockTime, secondsSince, shortId } from '../../parts/format.ts';
import { Columns } from '../../parts/page.tsx';
import { endedWhy, isQuestion, Link } from '../../parts/parts.tsx';
import { Check } from '../../parts/selection.tsx';
import {
  describeCodeWait,
  getLook,
  lacksHandler,
  setbackText,
  State,
  waitingFor,
} from '../../parts/state.tsx';
import { jobPath } from '../../router.ts';
import type { ListState, StillList } from './still-list.ts';

const EXTRA_ROWS = 8;
/** The next page is loaded when this many rows are left below the visible ones. */
const ROWS_AHEAD = 80;
/** The space reserved for the floating toolbars above and below the rows. */
const BAR_PX = 130;

/**
 * The job table, which only renders the visible rows. Users navigate with the arrow keys (or j and k), Page Up, Page Down, Home
 * and End. Enter opens a job, and Space selects it.
 */
export function JobTable({ list, state }: { readonly list: StillList; readonly state: ListState }) {
  const { rows, selected } = state;
  const { place } = list;
  const maySelect = may('operate');
  const { body, view, measure } = useViewport();
  const { first, end } = rowWindow({ rows: rows.length, ...view, extra: EXTRA_ROWS });
  const drawn = rows.slice(first, end);
  const tabStop = drawn.find(({ id }) => id === place.jobId) ?? drawn[0];
  const indexOf = (id?: string | null): number => rows.findIndex((row) => row.id === id);
  const anchor = useRef<string | null>(null);
  const wantsFocus = useRef(place.jobId !== undefined);
  const hasAll = rows.every(({ id }) => selected.has(id));

  useEffect(() => {
    if (end >= rows.length - ROWS_AHEAD) list.loadMore();
  }, [end, rows.length]);
  useEffect(() => {
    if (!wantsFocus.current) return;
    requestAnimationFrame(() => {
      const row = document.getElementById(`row-${place.jobId}`);
      row?.focus({ preventScroll: true });
      if (row) wantsFocus.current = false;
    });
  }, [view]);

  const toggle = (id: string, asRange: boolean): void => {
    const next = new Set(list.state.peek().selected);
    const change = next.has(id) ? 'delete' : 'add';
    const ends = [id, asRange ? anchor.current : id].map(indexOf).filter((at) => at >= 0);
    for (const row of rows.slice(Math.min(...ends), Math.max(...ends) + 1)) next[change](row.id);
    anchor.current = id;
    list.select(next);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const { key } = event;
    const id = place.jobId;
    if (id === undefined || event.metaKey || event.ctrlKey || event.altKey) return;
    if (key === 'Enter') return go(jobPath(id));
    if (key === ' ' && maySelect) {
      event.preventDefault();
      return toggle(id, event.shiftKey);
    }
    const page = Math.max(1, Math.floor((view.height - 2 * BAR_PX) / view.rowHeight));
    const at = rowAfterKey(key, indexOf(id), rows.length, page) ?? -1;
    if (rows[at] === undefined) return;
    event.preventDefault();
    place.jobId = rows[at].id;
    wantsFocus.current = true;
    const top = (body.current?.getBoundingClientRect().top ?? 0) + at * view.rowHeight;
    scrollBy(0, Math.min(0, top - BAR_PX) + Math.max(0, top + BAR_PX - innerHeight));
    measure();
  };
  const gap = (key: string, count: number) => (
    <tr
      key={key}
      class="gap"
      aria-hidden="true"
      style={{ height: `calc(${count} * var(--row))` }}
    />
  );

  return (
    <table
      class="table jobs"
      // oxlint-disable-next-line jsx-a11y/no-noninteractive-element-to-interactive-role -- ARIA allows it, and rows take keys
      role="grid"
      aria-label="Jobs, newest first"
      aria-rowcount={state.page?.next_cursor ? -1 : rows.length + 1}
    >
      <thead>
        <tr aria-rowindex={1}>
          <td class="j-check">
            {maySelect && (
              <Check
                label="Select all rows"
                checked={hasAll}
                tabindex={0}
                onClick={() => list.select(hasAll ? [] : rows.map(({ id }) => id))}
              />
            )}
          </td>
          <Columns
            texts={['State', 'Job', 'Latest', 'Queue']}
            numbers={['Attempt', 'Took', 'Age']}
          />
        </tr>
      </thead>
      <tbody ref={body}>
        {gap('above', first)}
        {drawn.map((job, offset) => (
          <tr
            key={job.id}
            id={`row-${job.id}`}
            class={selected.has(job.id) ? 'is-on' : ''}
            aria-rowindex={first + offset + 2}
            tabindex={job === tabStop ? 0 : -1}
            onFocusIn={() => (place.jobId = job.id)}
            onKeyDown={onKeyDown}
            onClick={(event: MouseEvent) => {
              if ((event.target as HTMLElement).closest('a,.j-check')) return;
              if (event.shiftKey && maySelect) toggle(job.id, true);
              else if (getSelection()?.type !== 'Range') go(jobPath(job.id));
            }}
          >
            <td class="j-check">
              {maySelect && (
                <Check
                  label={`Select ${shortId(job.id)}`}
                  checked={selected.has(job.id)}
                  tabindex={-1}
                  onClick={(event) => toggle(job.id, event.shiftKey)}
                />
              )}
            </td>
            <JobCells job={job} />
          </tr>
        ))}
        {gap('below', rows.length - end)}
      </tbody>
    </table>
  );
}

function useViewport() {
  const body = useRef<HTMLTableSectionElement>(null);
  const [view, setView] = useState({ scrolled: 0, height: innerHeight, rowHeight: 40 });
  const measure = (): void => {
    if (!body.current?.isConnected) return;
    setView({
      scrolled: -body.current.getBoundingClientRect().top,
      height: innerHeight,
      rowHeight: Number.parseFloat(getComputedStyle(body.current).getPropertyValue('--row')),
    });
  };
  useEffect(measure, []);
  useLayoutEffect(() => {
    const gone = new AbortController();
    for (const name of ['scroll', 'resize'])
      addEventListener(name, measure, { signal: gone.signal });
    return () => gone.abort();
  }, []);
  return { body, view, measure };
}

function JobCells({ job }: { readonly job: JobSummary }) {
  const hasCode =
    job.last_error &&
    job.last_error.code === withoutStep(job.last_error.fingerprint) &&
    !job.lease &&
    !lacksHandler(job) &&
    !waitsInStep(job) &&
    !isQuestion(job.escalated?.reason ?? '');
  const now = clock.value;
  // Show only the largest unit, so that the column doesn't change every second.
  const age = span(secondsSince(job.created_at, now)).split(' ', 2).join(' ');
  // A due job has no wait reason of its own, so use its queue's reason.
  const queue = overview.value?.queues.find(({ name }) => name === job.queue);
  const isShared =
    job.waiting_for === null &&
    !['no_handler', 'other_code'].includes(queue?.wait_reason?.cause ?? '');
  const setback = setbackText(job, now);
  const text = setback ?? latest(job, now, isShared ? queue?.wait_reason : null);
  const preview = previewOfJob(job);
  return (
    <>
      <td class="j-state">
        {job.dead_children > 0 ? (
          <State look="late">Blocked</State>
        ) : job.waiting_for === 'code' ? (
          <State look="late">Needs code</State>
        ) : (
          <State look={getLook(job, now)} />
        )}
      </td>
      <th scope="row" class="clip">
        <Link class="name" to={jobPath(job.id)} tabindex={-1}>
          {job.type}
        </Link>{' '}
        <code class="quiet">{shortId(job.id)}</code>{' '}
        {preview && <small class="quiet clip">{preview}</small>}
      </th>
      <td class="j-what clip" title={text}>
        {hasCode && !setback && <code>{job.last_error?.code}</code>}{' '}
        <span class={setback && 'watch'}>{text}</span>
      </td>
      <td class="j-who clip quiet">{job.queue}</td>
      <td class="num j-tries quiet">{job.attempt > 0 && describeAttempts(job)}</td>
      <td class="num j-took">{job.duration_ms !== null && millis(job.duration_ms)}</td>
      <td class="num j-age">
        <time datetime={job.created_at} title={clockTime(job.created_at, now)}>
          {age}
        </time>
      </td>
    </>
  );
}

function latest(job: JobSummary, now: number, reason: WaitReason | null | undefined): string {
  if (lacksHandler(job) && job.waiting_for !== 'pause')
    return `No worker had a handler for the type ${job.type}`;
  if (job.waiting_for === 'code') return describeCodeWait(job);
  if (job.state === 'retrying' && job.last_error?.message)
    return `${job.last_error.message} · ${waitingFor(job, now, reason)}`;
  if (isPending(job.state)) return waitingFor(job, now, reason);
  const owner = (job.dead ?? job.escalated)?.owner;
  const parts = job.lease
    ? [job.lease.progress, job.lease.owner]
    : [
        job.last_error?.message ?? (job.escalated && endedWhy(job.escalated)),
        owner && `Owner: ${owner}`,
        job.reason,
        job.finished_by && `by ${job.finished_by}`,
      ];
  return parts.filter(Boolean).join(' · ');
}
