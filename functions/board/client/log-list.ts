/** The event log from the newest event down to a certain place. New events are added. */
import type { LogEvent } from '../../../shared/history/api.ts';

export interface LogList {
  /** Newest first, without duplicates. */
  readonly events: readonly LogEvent[];
  /** Cursor of the next older page. Null: everything is loaded. */
  readonly older: string | null;
}

export interface LogFilter {
  readonly queue?: string | undefined;
  readonly actor?: string | undefined;
  readonly type?: string | undefined;
}

/** Maximum length of the list. Older events are dropped and can be loaded again. */
export const MAX_LISTED_EVENTS = 1000;

/** Heartbeats only show when the filter asks for them, because there are so many. */
export function fitsLog({ queue, actor, type }: LogFilter, event: LogEvent): boolean {
  return (
    (queue === undefined || event.queue === queue) &&
    (actor === undefined || event.actor === actor) &&
    (type === undefined ? event.type !== 'heartbeat' : event.type === type)
  );
}

/** Adds new events. If the list gets too long, the oldest are dropped. */
export function withNews(
  list: LogList,
  events: readonly LogEvent[],
  most = MAX_LISTED_EVENTS,
): LogList {
  if (events.length === 0) return list;
  const all = inOrder(list.events, events);
  if (all.length <= most) return { events: all, older: list.older };
  const gone = places(all.slice(most)).at(-1) ?? '';
  // The log is sorted by transaction, the list by time. So find a cursor such that all dropped events are older than it.
  const older = places(all.slice(0, most)).find((place) => byPlace(gone, place) < 0);
  return older === undefined
    ? { events: all, older: list.older }
    : { events: all.slice(0, most), older };
}

/** Adds a page of older events. */
export function withOlder(list: LogList, page: LogList): LogList {
  return { events: inOrder(list.events, page.events), older: page.older };
}

function inOrder(known: readonly LogEvent[], more: readonly LogEvent[]): readonly LogEvent[] {
  const all = new Map([...known, ...more].map((event) => [event.id, event]));
  return [...all.values()].toSorted(newestFirst);
}

/** Returns the cursors of events, in the order of the log. */
function places(events: readonly LogEvent[]): readonly string[] {
  return events.flatMap(({ cursor }) => cursor ?? []).toSorted(byPlace);
}

/** Compares cursors such as `7_j12`: transaction, then `j` (job) before `q` (queue), then number. */
function byPlace(left: string, right: string): number {
  const [ours = '', theirs = ''] = [left, right].map((cursor) =>
    cursor
      .split('_')
      .map((part) => part.replace(/\d+/, (digits) => digits.padStart(20, '0')))
      .join('_'),
  );
  if (ours === theirs) return 0;
  return ours < theirs ? -1 : 1;
}

function newestFirst(left: LogEvent, right: LogEvent): number {
  if (left.at !== right.at) return left.at < right.at ? 1 : -1;
  if (left.id.charAt(0) !== right.id.charAt(0)) return 0;
  return Number(right.id.slice(1)) - Number(left.id.slice(1));
}
