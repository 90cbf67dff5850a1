import { useEffect, useMemo, useRef, useState } from 'preact/hooks';

import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { splitWords } from '../../../../../shared/jobs/search-text.ts';
import { isCounted, isPending, JOB_STATES } from '../../../../../shared/jobs/states.ts';
import { canRetry } from '../../actions.ts';
import { newUuid } from '../../browser-ports.ts';
import { ask, clock, go, may, overview, type AskedAction } from '../../dashboard-state.ts';
import { total } from '../../health.ts';
import { clockTime, counted, plural, wholeNumber, sentence } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Fresh, Head, PinButton } from '../../parts/page.tsx';
import { Button, Empty, Failure, Link, Loading, Moment } from '../../parts/parts.tsx';
import { SelectionBar } from '../../parts/selection.tsx';
import { canReschedule, waitsForTime } from '../../parts/state.tsx';
import { Problem } from '../../problem.ts';
import { pathTo, type Filters, type Query } from '../../router.ts';
import {
  cancelAction,
  priorityAction,
  rescheduleAction,
  resolveAction,
  runNowAction,
} from '../job/actions.ts';
import { useEventPath } from '../events.tsx';
import { askBackfill, mayBackfill } from './backfill.ts';
import { JobTable } from './job-table.tsx';
import { MatchCount } from './match-count.tsx';
import { SEARCH_HELP, toFilter, TOKENS, withTyped } from './search.ts';
import { MAX_FRESH_JOBS, useStillList, type ListState, type StillList } from './still-list.ts';

export function JobsView({ query }: { readonly query: Filters }) {
  const filter = toFilter(query);
  const path = pathTo('jobs', filter);
  // Generate a new key on every navigation, so that the list is recreated even if the filter is the same.
  const visit = useMemo(newUuid, [query]);
  const { state = '', ...tokens } = filter;
  const name = [sentence(state), ...Object.values(tokens)].filter(Boolean).join(', ');
  return (
    <>
      <Head title="Jobs">
        {name && <PinButton name={name} to={path} />}
        {mayBackfill(filter) && <Button onClick={() => askBackfill(filter)}>Rerun all</Button>}
        {may('enqueue') && (
          <Link class="button" to={pathTo('new-job', { queue: filter['queue'] })}>
            <Icon name="plus" />
            New job
          </Link>
        )}
      </Head>
      <SearchBox filter={filter} />
      <Tabs tokens={tokens} current={state} />
      <Results key={visit} filter={filter} />
    </>
  );
}

function Tabs({ tokens, current }: { readonly tokens: Filters; readonly current: string }) {
  const { queue, ...others } = tokens;
  const all = overview.value?.queues ?? [];
  // Hide the counts when filtering by anything other than queue, because the overview only has per-queue totals.
  const queues =
    Object.keys(others).length > 0 ? [] : all.filter(({ name }) => !queue || name === queue);
  useEffect(() => {
    // Scroll the current tab into view, because it may be off screen on a phone.
    const tab = document.querySelector<HTMLElement>('.tabs [aria-current]');
    tab?.parentElement?.scrollTo({ left: tab.offsetLeft - innerWidth / 2 });
  }, [current]);
  return (
    <nav class="tabs" aria-label="State">
      {(['', ...JOB_STATES] as const).map((state) => {
        const jobs = total(state && isCounted(state) ? queues.map((one) => one[state]) : []);
        return (
          <Link to={pathTo('jobs', { ...tokens, state })} current={state === current}>
            {sentence(state || 'all')}{' '}
            {jobs.count > 0 && <span class={state === 'dead' ? 'act' : ''}>{counted(jobs)}</span>}
          </Link>
        );
      })}
    </nav>
  );
}

function Results({ filter }: { readonly filter: Filters }) {
  const list = useStillList(filter);
  const state = list.state.value;
  const { rows, page, fresh, loading, error } = state;
  const isFiltered = Object.keys(filter).length > 0;
  const eventPath = useEventPath(page && rows.length === 0 ? filter['search'] : undefined);
  const news =
    fresh.size > 0
      ? plural(fresh.size, 'new job', 'new jobs', fresh.size === MAX_FRESH_JOBS)
      : state.stale && 'Refresh the list';
  return (
    <div>
      {rows.length > 0 && isFiltered && <MatchCount filter={filter} />}
      {rows.length > 0 && <Fresh news={news} calm="No new jobs" show={list.reload} />}
      {rows.length > 0 && <JobTable list={list} state={state} />}
      <Failure error={error} retry={list.reload} />
      {loading && !page && <Loading />}
      {page && rows.length === 0 && (
        <Empty
          title={isFiltered ? `No ${page.next_cursor ? 'recent ' : ''}jobs match` : 'No jobs yet'}
        >
          {eventPath ? (
            <>
              This is the id of an event. <Link to={eventPath}>Open the event</Link> ·{' '}
            </>
          ) : (
            filter['search'] && `${SEARCH_HELP} `
          )}
          {isFiltered ? (
            <Link to={pathTo('jobs')}>Show all jobs</Link>
          ) : (
            'New jobs appear here automatically.'
          )}
        </Empty>
      )}
      {page?.searched_back_to && (
        <p class="older quiet">
          Searched back to <Moment at={page.searched_back_to} />.{' '}
          <Button class="link" onClick={list.loadMore}>
            {loading ? 'Loading …' : 'Search older jobs'}
          </Button>
        </p>
      )}
      <BulkBar list={list} state={state} />
    </div>
  );
}

/** The search box, which shows each active filter as a chip. Enter adds a filter, and Backspace removes the last one. */
function SearchBox({ filter }: { readonly filter: Filters }) {
  const input = useRef<HTMLInputElement>(null);
  const [hints, setHints] = useState(false);
  const tokens = toTokens(filter, clock.peek());
  const write = (text: string): void => {
    if (input.current) input.current.value = text;
    input.current?.focus();
    setHints(false);
  };
  const show = (next: Query): void => {
    go(pathTo('jobs', next), 'replace');
    write('');
  };
  return (
    <form
      class="search"
      role="search"
      onSubmit={(event: Event) => {
        event.preventDefault();
        show(withTyped(filter, input.current?.value ?? '', clock.peek()));
      }}
    >
      <div class="search-box">
        <Icon name="search" />
        <span class="tokens">
          {tokens.map(({ label, value, without }) => (
            <span class="token" key={`${label}:${value}`}>
              {label && <span>{label}</span>}
              {value}
              <button
                type="button"
                aria-label={`Remove ${label} ${value}`}
                onClick={() => show(without)}
              >
                <Icon name="close" />
              </button>
            </span>
          ))}
        </span>
        <input
          ref={input}
          aria-label="Add a filter"
          placeholder="Type, id, tag or customer_id:cus_4711"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          onFocus={() => setHints(!input.current?.value)}
          onInput={() => setHints(!input.current?.value)}
          onKeyDown={({ key, repeat }: KeyboardEvent) => {
            const last = tokens.at(-1);
            if (key === 'Escape') setHints(false);
            if (key === 'Backspace' && !repeat && !input.current?.value && last) show(last.without);
          }}
        />
      </div>
      <div class="suggest" hidden={!hints}>
        <p>Search for a payload value or an error message, or add a filter</p>
        {TOKENS.map(([prefix, , hint]) => (
          <button
            type="button"
            tabindex={-1}
            onMouseDown={(event: Event) => event.preventDefault()}
            onClick={() => write(`${prefix}:`)}
          >
            <code>{prefix}:</code>
            <span>{hint}</span>
          </button>
        ))}
      </div>
    </form>
  );
}

function toTokens(filter: Filters, now: number) {
  const words = splitWords(filter['search']);
  return [
    ...TOKENS.flatMap(([label, name]) => {
      const value = filter[name];
      // The tabs show the state.
      if (value === undefined || name === 'state') return [];
      const isTime = (name === 'from' || name === 'until') && Date.parse(value) > 0;
      return {
        label,
        value: isTime ? clockTime(value, now) : value,
        without: { ...filter, [name]: '' },
      };
    }),
    ...words.map((value) => ({
      label: '',
      value,
      without: { ...filter, search: words.filter((word) => word !== value).join(' ') },
    })),
  ];
}

interface BulkAction {
  readonly name: string;
  readonly isPrimary?: boolean;
  readonly applies: (job: JobSummary) => boolean;
  readonly dialog: (jobs: readonly JobSummary[]) => AskedAction;
}

const isDead = (job: JobSummary): boolean => job.state === 'dead';
const isPendingJob = (job: JobSummary): boolean => isPending(job.state);

const ACTIONS: readonly BulkAction[] = [
  {
    name: 'Retry',
    isPrimary: true,
    applies: canRetry,
    dialog: (jobs) => resolveAction('retry', jobs),
  },
  { name: 'Cancel dead jobs', applies: isDead, dialog: (jobs) => resolveAction('cancel', jobs) },
  { name: 'Run now', applies: waitsForTime, dialog: runNowAction },
  { name: 'Run later', applies: canReschedule, dialog: rescheduleAction },
  { name: 'Priority', applies: isPendingJob, dialog: priorityAction },
  {
    name: 'Cancel jobs',
    applies: (job) => isPendingJob(job) || job.state === 'running',
    dialog: cancelAction,
  },
];

/** The bulk action bar, which offers every action that applies to at least one selected job. */
function BulkBar({ list, state }: { readonly list: StillList; readonly state: ListState }) {
  const jobs = selectedJobs(state);
  if (jobs.length === 0) return null;
  const hasAllRows = jobs.length === state.rows.length;
  const hasOlder = Boolean(state.page?.next_cursor);
  const hasMore = !hasAllRows || hasOlder || state.fresh.size > 0;
  return (
    <SelectionBar
      label="Selected jobs"
      status={`${hasAllRows && hasOlder ? 'The newest ' : ''}${wholeNumber(jobs.length)} selected`}
      selectAll={hasMore ? () => void list.selectAll() : undefined}
      loading={state.loading}
      clear={() => list.select([])}
    >
      {ACTIONS.filter(({ applies }) => jobs.some(applies)).map((action) => (
        <Button
          key={action.name}
          class={action.isPrimary ? 'little primary' : 'little'}
          onClick={() => askForSelected(list, action)}
        >
          {action.name}
        </Button>
      ))}
    </SelectionBar>
  );
}

function selectedJobs({ rows, selected }: ListState): JobSummary[] {
  return rows.filter(({ id }) => selected.has(id));
}

/**
 * Opens a bulk action's dialog for the selected jobs that the action applies to. They may change state before the user confirms:
 * - If we are cancelling dead jobs and their number has changed, we abort, because someone else must be working on them.
 * - Pending jobs can start at any time, so we just skip any that have started or ended.
 */
function askForSelected(list: StillList, { applies, dialog }: BulkAction): void {
  const all = selectedJobs(list.state.peek());
  const jobs = all.filter(applies);
  const others = all.length - jobs.length;
  const action = dialog(jobs);
  let mustCheck = applies === isDead;
  ask({
    ...action,
    effect:
      action.effect +
      (others > 0 ? ` This does not apply to ${plural(others, 'other selected job')}.` : ''),
    async run(...input) {
      const count = selectedJobs(list.state.peek()).filter(applies).length;
      if (mustCheck && count !== jobs.length) {
        const detail = `Your selection now has ${plural(count, 'dead job')}, not ${jobs.length}.`;
        throw new Problem(`${detail} Nothing was changed. Check the list again.`);
      }
      mustCheck = false;
      const message = await action.run(...input);
      list.select((action.getLeft?.() ?? []).map(({ id }) => id));
      return message;
    },
  });
}
