import { signal } from '@preact/signals';
import { useEffect, useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import type { JobSearchPage, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { MAX_PAGE_SIZE } from '../../../../../shared/lib/limits.ts';
import { newUuid } from '../../browser-ports.ts';
import { call, clock, generation, memory, onChange } from '../../dashboard-state.ts';
import { useTicks } from '../../hooks.ts';
import { MAX_SELECTED } from '../../parts/selection.tsx';
import { readJobs } from '../../read-jobs.ts';
import type { Filters } from '../../router.ts';
import { matches } from './search.ts';

const MAX_KEPT_LISTS = 5;
const CHECK_SECONDS = 5;
/** A cache of recently viewed lists, keyed by the id stored in each browser history entry. */
const kept = new Map<unknown, StillList>();

/**
 * Returns the job list for the current browser history entry, so that the Back button restores the same rows, selection and
 * scroll position.
 */
export function useStillList(filter: Filters): StillList {
  const list = useMemo(() => kept.get(history.state) ?? keepNewList(filter), []);
  const top = useMemo(() => list.place.scrollY, [list]);
  useEffect(() => {
    // Wait one frame, because the app first scrolls each new page to the top.
    if (top > 0) requestAnimationFrame(() => scrollTo(0, top));
  }, [list]);
  useLayoutEffect(() => {
    const remember = (): void => {
      if (kept.get(history.state) === list) list.place.scrollY = scrollY;
    };
    addEventListener('scroll', remember, { passive: true });
    return () => removeEventListener('scroll', remember);
  }, [list]);
  const seconds = useRef(0);
  useTicks(() => {
    seconds.current += 1;
    if (seconds.current % CHECK_SECONDS === 0) list.check();
  });
  return list;
}

function keepNewList(filter: Filters): StillList {
  const list = createStillList(filter);
  history.replaceState(newUuid(), '');
  kept.set(history.state, list);
  for (const [key, old] of [...kept].slice(0, -MAX_KEPT_LISTS)) {
    old.close();
    kept.delete(key);
  }
  return list;
}

// A job list whose rows never move. Existing rows update in place, and new jobs appear only as a count until the user refreshes.

export const MAX_FRESH_JOBS = MAX_PAGE_SIZE;
/** A search can return empty pages, so we keep reading until we have this many jobs, which is enough to fill the window. */
const ENOUGH_JOBS = 20;

export interface ListState {
  readonly rows: readonly JobSummary[];
  /** The last page that was loaded. */
  readonly page?: JobSearchPage;
  /** The ids of matching jobs that are not shown yet. */
  readonly fresh: ReadonlySet<string>;
  readonly selected: ReadonlySet<string>;
  readonly loading: boolean;
  /** True if rows may be out of date because the stream missed events. Only the first page is refreshed automatically. */
  readonly stale?: boolean;
  readonly error?: unknown;
}

export type StillList = ReturnType<typeof createStillList>;

function createStillList(filter: Filters) {
  const state = signal<ListState>({
    rows: [],
    fresh: new Set(),
    selected: new Set(),
    loading: true,
  });
  const set = (change: Partial<ListState>): void =>
    void (state.value = { ...state.peek(), ...change });
  let request = new AbortController();
  let mustCheck = false;
  let comparisons = 0;

  const query = { ...filter, include: 'payload_preview', limit: MAX_PAGE_SIZE } as const;

  /** @param searched whether the jobs are known to pass the filters that only the server can check */
  function apply(
    jobs: readonly JobSummary[],
    searched = !filter['search'] && !filter['past_error'] && !filter['change'],
  ): void {
    const was = state.peek();
    if (was.page === undefined || jobs.length === 0) return;
    const changed = new Map(jobs.map((job) => [job.id, job]));
    const rows = was.rows.map((row) => {
      const job = changed.get(row.id);
      // Keep the existing payload preview and title, because the stream doesn't include payloads.
      return job ? { payload_preview: row.payload_preview, title: row.title, ...job } : row;
    });
    for (const { id } of rows) changed.delete(id);
    const fresh = new Set(was.fresh);
    for (const job of changed.values()) {
      const isOnLaterPage = job.id < (was.page.next_cursor ?? '');
      if (isOnLaterPage || !matches(filter, job, clock.peek())) fresh.delete(job.id);
      else if (!searched) mustCheck = true;
      // If the list is empty, show new jobs immediately, because there are no rows to shift.
      else if (was.rows.length === 0) rows.push(job);
      else if (fresh.size < MAX_FRESH_JOBS) fresh.add(job.id);
    }
    if (was.rows.length === 0) rows.sort((left, right) => (left.id < right.id ? 1 : -1));
    set({ rows, fresh });
  }

  async function load(cursor?: string, wanted = ENOUGH_JOBS): Promise<boolean> {
    request.abort();
    request = new AbortController();
    const { signal } = request;
    const mark = memory.mark();
    set({ loading: true, error: undefined });
    try {
      const page = await readJobs(call, { ...query, cursor }, { signal, wanted });
      const { jobs } = page;
      if (signal.aborted) return false;
      if (cursor) set({ page, loading: false, rows: [...state.peek().rows, ...jobs] });
      else set({ page, loading: false, rows: jobs, fresh: new Set(), stale: false });
      apply(memory.changedSince(mark));
      return true;
    } catch (error) {
      if (!signal.aborted) set({ loading: false, error });
      return false;
    }
  }

  async function compareWithServer(): Promise<void> {
    mustCheck = false;
    const mark = memory.mark();
    const number = (comparisons += 1);
    const ours = request;
    const page = await call('listJobs', query, { signal: ours.signal }).catch(() => undefined);
    // Discard this response if a newer request has started in the meantime.
    if (ours !== request || number !== comparisons) return;
    if (page === undefined) return set({ stale: true });
    apply(page.jobs, true);
    apply(memory.changedSince(mark));
  }

  function onStreamStart(): void {
    if (!state.peek().page) return void load();
    // The stream may have missed events, so refetch the first page. That isn't enough if there are more pages. Nor is it enough
    // with a state filter, because a job that has left the state is just missing from the response. So in those cases, also mark
    // the list as stale.
    set({ stale: state.peek().rows.length > (filter['state'] ? 0 : MAX_PAGE_SIZE) });
    void compareWithServer();
  }

  const stops = [
    onChange(({ jobs }) => apply(jobs)),
    generation.subscribe((era) => era > 0 && onStreamStart()),
  ];
  const select = (ids: Iterable<string>): void => set({ selected: new Set(ids) });
  return {
    state,
    /** The scroll position and the focused job, which are restored when the user navigates back. */
    place: { scrollY: 0, jobId: undefined as string | undefined },
    select,
    reload() {
      // Load enough rows to include every selected job.
      const { rows, selected, fresh } = state.peek();
      const last = rows.findLastIndex(({ id }) => selected.has(id));
      void load(undefined, Math.max(ENOUGH_JOBS, last + 1 + fresh.size));
    },
    loadMore() {
      const { loading, page } = state.peek();
      if (!loading && page?.next_cursor) void load(page.next_cursor);
    },
    async selectAll() {
      if (await load(undefined, MAX_SELECTED)) select(state.peek().rows.map(({ id }) => id));
    },
    /** Checks the server for new jobs, but only if the stream has reported a job that might match the search. */
    check() {
      if (mustCheck) void compareWithServer();
    },
    close() {
      request.abort();
      for (const stop of stops) stop();
    },
  };
}
