import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { ApiInput } from '../../../shared/client/connection.ts';
import type { LogEvent } from '../../../shared/history/api.ts';
import { useBoard, useChanges, usePages, type Pages } from './hooks.ts';
import {
  fitsLog,
  MAX_LISTED_EVENTS,
  withNews,
  withOlder,
  type LogFilter,
  type LogList,
} from './log-list.ts';
import type { Call } from './problem.ts';

const PAGE_SIZE = 100;
/** Maximum number of pages that one search reads before it reports that it has found nothing yet. */
const MAX_PAGES = 5;
const NONE: LogList = { events: [], older: null };

export interface LiveLog extends Pages {
  readonly list: LogList;
}

/** The event log, newest first. Older pages load on demand, and the stream adds new events. */
export function useLiveLog({ queue, actor, type }: LogFilter): LiveLog {
  const { call } = useBoard();
  const inputs = [queue, actor, type];
  const [list, setList] = useState<LogList>(NONE);
  /** Events that arrived since the newest page was requested. */
  const news = useRef<readonly LogEvent[]>([]);
  useLayoutEffect(() => setList(NONE), inputs);
  const pages = usePages(inputs, list.older, async (from, signal) => {
    if (from === null) news.current = [];
    const page = await readDown(call, { queue, actor, type }, from, signal);
    return () =>
      setList((was) => (from === null ? withNews(page, news.current) : withOlder(was, page)));
  });
  useChanges(({ events }) => {
    const fresh = events.filter((event) => fitsLog({ queue, actor, type }, event));
    if (fresh.length === 0) return;
    if (pages.isBusy()) news.current = [...news.current, ...fresh];
    // Keep everything that the person has loaded, even if it is more than the usual maximum.
    setList((was) => withNews(was, fresh, Math.max(MAX_LISTED_EVENTS, was.events.length)));
  });
  return { list, ...pages };
}

/** Reads pages until one has a matching event, but only a few. */
async function readDown(
  call: Call,
  filter: LogFilter,
  from: string | null,
  signal: AbortSignal,
): Promise<LogList> {
  let older = from;
  for (let pages = 1; ; pages += 1) {
    const input = { ...filter, order: 'newest', limit: PAGE_SIZE, cursor: older ?? undefined };
    const page = await call('readEventLog', input as ApiInput<'readEventLog'>, { signal });
    const events = page.events.filter((event) => fitsLog(filter, event));
    older = page.next_cursor;
    if (events.length > 0 || older === null || pages === MAX_PAGES) return { events, older };
  }
}
