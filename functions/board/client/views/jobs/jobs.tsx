import { useEffect, useMemo } from 'preact/hooks';

import { total } from '../../health.ts';
import { useBoard } from '../../hooks.ts';
import { counted, plural } from '../../parts/format.ts';
import { Fresh } from '../../parts/fresh.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Head } from '../../parts/page.tsx';
import { Button, Empty, Failure, Link, Loading, Moment } from '../../parts/parts.tsx';
import { PinButton } from '../../parts/pins.tsx';
import { pathTo, type Filters } from '../../router.ts';
import { BulkBar } from './bulk-bar.tsx';
import { filterOf, SEARCH_HELP } from './job-filter.ts';
import { JobTable } from './job-table.tsx';
import { SearchBox } from './search-box.tsx';
import { MAX_FRESH_JOBS } from './still-list.ts';
import { useStillList } from './use-still-list.ts';

/** The name of a tab, its filters `state` and `due`, and the counts of the overview that it adds up. */
const TABS = [
  ['All', '', '', []],
  ['Waiting', 'pending', 'now', ['due', 'parked', 'expired']],
  ['Scheduled', 'pending', 'later', ['delayed']],
  ['Running', 'running', '', ['running']],
  ['Needs a person', 'escalated', '', ['escalated']],
  ['Dead', 'dead', '', ['dead']],
  ['Done', 'succeeded', '', []],
  ['Cancelled', 'cancelled', '', []],
] as const;

export function JobsView({ query }: { readonly query: Filters }) {
  const { may, newClaimId } = useBoard();
  const filter = filterOf(query);
  const path = pathTo('jobs', filter);
  // Each visit has a list of its own, even with the same filter.
  const visit = useMemo(newClaimId, [query]);
  const { state: _state, due: _due, ...tokens } = filter;
  const name = [tabOf(filter), ...Object.values(tokens)]
    .filter((part) => part && part !== 'All')
    .join(', ');
  return (
    <>
      <Head title="Jobs">
        {name && <PinButton name={name} to={path} />}
        {may('enqueue') && (
          <Link class="button" to={pathTo('new-job', { queue: filter['queue'] })}>
            <Icon name="plus" />
            New job
          </Link>
        )}
      </Head>
      <SearchBox filter={filter} />
      <Tabs tokens={tokens} current={tabOf(filter)} />
      <Results key={visit} filter={filter} />
    </>
  );
}

function tabOf({ due = '', state = due && 'pending' }: Filters): string {
  return TABS.find((tab) => tab[1] === state && tab[2] === due)?.[0] ?? state;
}

function Tabs({ tokens, current }: { readonly tokens: Filters; readonly current: string }) {
  const { queue, ...others } = tokens;
  const all = useBoard().overview.value?.queues ?? [];
  // The overview counts whole queues, so its numbers are wrong for any other filter.
  const queues =
    Object.keys(others).length > 0 ? [] : all.filter(({ name }) => !queue || name === queue);
  useEffect(() => {
    // On a phone, the current tab may be out of view.
    const tab = document.querySelector<HTMLElement>('.tabs [aria-current]');
    tab?.parentElement?.scrollTo({ left: tab.offsetLeft - innerWidth / 2 });
  }, [current]);
  return (
    <nav class="tabs" aria-label="State">
      {TABS.map(([name, state, due, fields]) => {
        const counts = fields.map((field) => total(queues, (one) => one[field]));
        const count = counts.reduce((sum, one) => sum + one.count, 0);
        return (
          <Link to={pathTo('jobs', { ...tokens, state, due })} current={name === current}>
            {name}{' '}
            {count > 0 && (
              <span class={state === 'dead' ? 'act' : ''}>
                {counted({ count, capped: counts.some((one) => one.capped) })}
              </span>
            )}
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
  const news =
    fresh.size > 0
      ? plural(fresh.size, 'new job', 'new jobs', fresh.size === MAX_FRESH_JOBS)
      : state.stale && 'Refresh the list';
  return (
    <div>
      {rows.length > 0 && <Fresh news={news} calm="No new jobs" show={list.reload} />}
      {rows.length > 0 && <JobTable list={list} state={state} />}
      {error !== undefined && <Failure error={error} retry={list.reload} />}
      {loading && !page && <Loading />}
      {page && rows.length === 0 && (
        <Empty
          title={isFiltered ? `No ${page.next_cursor ? 'recent ' : ''}jobs match` : 'No jobs yet'}
        >
          {filter['search'] && `${SEARCH_HELP} `}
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
