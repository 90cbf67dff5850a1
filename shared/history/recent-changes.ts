/** The cache from which viewers of the live feed catch up. */
import { MAX_RECENT_EVENTS } from '../lib/limits.ts';
import { compareCursors, isAfter } from './changes.ts';
import type { LogChangesPage } from './changes.ts';
import type { LogChanges } from './schemas.ts';

interface CachedChanges extends LogChanges {
  /** Every event with a cursor up to this one is in this page or an earlier page. */
  readonly cursor: string;
}

/**
 * Caches the feed's most recent pages, so that reconnecting viewers can catch up without a database query.
 */
export class RecentChanges {
  /** The cache has every event whose cursor is after this one. */
  #from: string;
  readonly #pages: CachedChanges[] = [];
  #events = 0;
  /**
   * The newest events that don't have a cursor yet, up to `MAX_RECENT_EVENTS`. Evicting these events is safe, because the feed
   * reads them again once they have cursors.
   */
  #early: LogChanges[] = [];

  constructor(from: string) {
    this.#from = from;
  }

  add(page: LogChangesPage): void {
    const stable = page.events.filter(({ cursor }) => cursor !== null);
    const ids = new Set(stable.map(({ id }) => id));
    this.#early = newestEarly(
      [...this.#early, page]
        .map((cached) => onlyEarly(cached, ids))
        .filter(({ events }) => events.length > 0),
    );
    if (stable.length === 0) return;
    this.#pages.push({ events: stable, jobs: page.jobs, cursor: page.cursor });
    this.#events += stable.length;
    while (this.#events > MAX_RECENT_EVENTS) {
      const gone = this.#pages.shift();
      if (gone === undefined) break;
      this.#events -= gone.events.length;
      this.#from = gone.cursor;
    }
  }

  /** Returns the cached changes after `cursor`, or undefined if some of them have been evicted. */
  after(cursor: string): readonly CachedChanges[] | undefined {
    if (compareCursors(cursor, this.#from) < 0) return undefined;
    return this.#pages
      .filter((page) => compareCursors(page.cursor, cursor) > 0)
      .map((page) => ({ ...page, events: page.events.filter(isAfter(cursor)) }));
  }

  early(): readonly LogChanges[] {
    return this.#early;
  }
}

/**
 * Filters a cached page down to the events that are still waiting for a cursor, and their jobs. `stable` has the ids of events
 * that have just received a cursor. We drop those events too, because the latest page has them again, with newer job states.
 */
function onlyEarly({ events, jobs }: LogChanges, stable: ReadonlySet<string>): LogChanges {
  const left = events.filter(({ cursor, id }) => cursor === null && !stable.has(id));
  const about = new Set(left.map(({ job_id: job }) => job));
  return { events: left, jobs: jobs.filter(({ id }) => about.has(id)) };
}

/**
 * Evicts the oldest events that are still waiting for a cursor, to limit memory use. No event gets a cursor until all older
 * transactions have ended, so an hour-long transaction would otherwise leave an hour's worth of events in the cache.
 */
function newestEarly(pages: readonly LogChanges[]): LogChanges[] {
  let events = 0;
  const from = pages.findLastIndex((page) => (events += page.events.length) > MAX_RECENT_EVENTS);
  return pages.slice(from + 1);
}
