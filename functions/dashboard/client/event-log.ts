/** The loaded part of the event log, going back from the newest event. New events are added as they arrive. */
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { compare } from './job-list.ts';
import { dayText, minuteText, plural, stepTitle, words } from './parts/format.ts';

export interface LogList {
  /** Newest first, without duplicates. */
  readonly events: readonly LogEvent[];
  /** The cursor for the next page of older events, or null if all events have been loaded. */
  readonly older: string | null;
}

export interface LogFilter {
  readonly queue?: string | undefined;
  readonly actor?: string | undefined;
  readonly type?: string | undefined;
}

/** Maximum length of the list. Older events are dropped and can be loaded again. */
export const MAX_LISTED_EVENTS = 1000;

/** Whether an event matches the filter. Heartbeats are noisy, so they only match if the filter explicitly asks for them. */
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
  // Find a cursor from which we can page backwards to reload the dropped events, so it must come after all of them in the log.
  // The cursor of the oldest event that we keep may be too early, because this list is sorted by time, while the log is sorted by
  // transaction.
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

/** Returns the events' cursors, sorted in log order. */
function places(events: readonly LogEvent[]): readonly string[] {
  return events.flatMap(({ cursor }) => cursor ?? []).toSorted(byPlace);
}

/** Compares cursors such as `7_j12` by transaction, then by kind (`j` for job before `q` for queue), then by event number. */
function byPlace(left: string, right: string): number {
  const [ours = '', theirs = ''] = [left, right].map((cursor) =>
    cursor
      .split('_')
      .map((part) => part.replace(/\d+/, (digits) => digits.padStart(20, '0')))
      .join('_'),
  );
  return compare(ours, theirs);
}

function newestFirst(left: LogEvent, right: LogEvent): number {
  if (left.at !== right.at) return compare(right.at, left.at);
  if (left.id.charAt(0) !== right.id.charAt(0)) return 0;
  return Number(right.id.slice(1)) - Number(left.id.slice(1));
}

// The rest of this file turns an event into readable text that says what happened and gives the most useful details.

type Tone = 'plain' | 'good' | 'bad' | 'warn' | 'active';

type Details = Readonly<Record<string, unknown>>;

const PHRASES: Readonly<Record<string, readonly [what: string, tone: Tone]>> = {
  created: ['Created', 'plain'],
  claimed: ['Claimed', 'active'],
  heartbeat: ['Heartbeat', 'plain'],
  progressed: ['Progress', 'active'],
  completed: ['Completed', 'good'],
  failed: ['Failed', 'bad'],
  lease_expired: ['Lease expired', 'warn'],
  dead: ['Dead', 'bad'],
  escalated: ['Needs a person', 'warn'],
  retried: ['Retried', 'plain'],
  rerun: ['Run again as a new job', 'plain'],
  cancelled: ['Cancelled', 'plain'],
  cancel_requested: ['Asked to stop', 'warn'],
  released: ['Released', 'plain'],
  snoozed: ['Snoozed', 'plain'],
  edited: ['Changed', 'plain'],
  noted: ['Note added', 'plain'],
  unparked: ['No longer blocked by its key', 'plain'],
  paused: ['Queue paused', 'warn'],
  resumed: ['Queue resumed', 'good'],
  configured: ['Queue settings changed', 'plain'],
  deleted: ['Queue deleted', 'warn'],
  jobs_deleted: ['Jobs deleted', 'warn'],
  schedule_created: ['Schedule created', 'plain'],
  schedule_edited: ['Schedule edited', 'plain'],
  schedule_paused: ['Schedule paused', 'plain'],
  schedule_resumed: ['Schedule resumed', 'plain'],
  schedule_deleted: ['Schedule deleted', 'plain'],
  step: ['Step', 'active'],
  step_resolved: ['Step resolved', 'plain'],
  undo: ['Undo', 'warn'],
  undos_skipped: ['Undos skipped', 'warn'],
  suspended: ['Suspended', 'plain'],
  throttled: ['Waited for a limit', 'plain'],
  stalled: ['Stalled outside of steps', 'warn'],
  signalled: ['Signal', 'active'],
  signals_unread: ['Ended with unread signals', 'warn'],
};

/** The phrases for `undo` events, keyed by the undo's state. */
const UNDO_PHRASES = new Map<string, readonly [what: string, tone: Tone]>([
  ['started', ['Undo started', 'warn']],
  ['undone', ['Undone', 'good']],
  ['not_needed', ['Nothing to undo', 'plain']],
  ['skipped', ['Undo skipped', 'warn']],
  ['asked', ['Asked about the pivot', 'warn']],
  ['happened', ['Pivot happened', 'plain']],
  ['not happened', ['Pivot did not happen', 'plain']],
]);

export function describeEvent({ type, details }: Pick<LogEvent, 'type' | 'details'>) {
  const [what, tone] = (Object.hasOwn(PHRASES, type) ? PHRASES[type] : undefined) ?? [
    words(type),
    'plain',
  ];
  const given: Details = isObject(details) ? details : {};
  const undo = type === 'undo' && UNDO_PHRASES.get(text(given, 'state'));
  if (undo) return { what: undo[0], detail: text(given, 'name'), tone: undo[1] };
  const byPerson = type === 'claimed' && given['lane'] === 'human';
  return {
    what: byPerson ? 'Taken by a person' : what,
    detail: getDetail(type, given),
    tone,
  };
}

function isObject(value: unknown): value is Details {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function getDetail(type: string, given: Details): string {
  if (type === 'configured' || type === 'created') return '';
  const parts = [
    typeof given['attempt'] === 'number' ? `attempt ${given['attempt']}` : '',
    text(given, 'progress'),
    // Omit these two codes, because they are just placeholders for errors that have no code.
    /^(?:handler_error|unknown)$/.test(text(given, 'code')) ? '' : nameAsWords(given, 'code'),
    nameAsWords(given, 'reason'),
    text(given, 'question'),
    text(given, 'note'),
    text(given, 'owner', 'owner '),
    given['name'] === '/limit' ? '' : stepTitle(text(given, 'name')),
    text(given, 'limit', 'limit '),
    given['undos'] ? plural(Number(given['undos']), 'undo') : '',
    type === 'signals_unread' ? plural(Number(given['count']), 'signal') : '',
    text(given, 'pivot', 'after the pivot '),
    text(given, 'schedule'),
    text(given, 'from_step', 'from step '),
    nameAsWords(given, 'state'),
    type === 'edited' ? dueText(text(given, 'run_at')) : '',
    type === 'edited' ? text(given, 'queue', 'queue ') : '',
    text(given, 'priority', 'priority '),
  ];
  return parts.filter((part) => part !== '').join(' · ');
}

function dueText(at: string): string {
  return at && `due ${dayText(at)} ${minuteText(at)}`;
}

function text(given: Details, name: string, before = ''): string {
  const value = given[name];
  return typeof value === 'string' && value !== '' ? before + value : '';
}

/** Turns a snake_case identifier into words. Anything else, such as text that a user wrote, is returned unchanged. */
function nameAsWords(given: Details, name: string): string {
  const value = text(given, name);
  return /^[a-z0-9_]+$/.test(value) ? words(value) : value;
}
