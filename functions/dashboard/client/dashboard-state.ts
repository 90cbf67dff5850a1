/**
 * The state that all views share: the session, live data and the current place. A page has one dashboard, so views import these
 * signals directly. A component that reads a signal's `value` renders again when it changes.
 */
import { computed, signal } from '@preact/signals';

import { connect } from '../../../shared/client/connection.ts';
import type { LogChanges, LogEvent } from '../../../shared/history/schemas.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import type { Overview } from '../../../shared/queues/schemas.ts';
import { everySecond, newUuid, nowMs, stored } from './browser-ports.ts';
import { mayStall, withSwitches } from './health.ts';
import { changeMemory } from './job-list.ts';
import { SharedStream, type Broadcast, type StreamState } from './live-stream.ts';
import { describe, type ApiCaller } from './problem.ts';
import { placeOf, type Place } from './router.ts';
import { findMount, goToSignIn, readSession, toHref, type Session } from './session.ts';

export interface FreshChange {
  /** Contains each event once, even if the stream sends it twice. */
  readonly events: readonly LogEvent[];
  readonly jobs: readonly JobSummary[];
}

interface Notice {
  readonly id: string;
  readonly text: string;
  readonly bad: boolean;
}

/** If the stream takes longer to open, views load without it, and load again when it is open. */
const STREAM_HEAD_START_MS = 400;
const SIGNS_OF_USE = ['pointermove', 'pointerdown', 'keydown', 'wheel', 'focus'];
const NOTICE_MS = 6000;
const LATEST_EVENTS = 1000;
/** How often the overview is loaded while jobs should start, and no event comes. */
const POLL_MS = 10_000;

export const mount = findMount(document.getElementById('dashboard')?.dataset ?? {});
export const apiUrl = location.origin + mount.api;
/** `startDashboard` sets it before the first view renders. */
export let session: Session;
export const memory = changeMemory();
export const connection = signal<StreamState>('connecting');
/** Grows when loaded data may have missed a change; views then load again. 0: wait a moment before the first load. */
export const generation = signal(0);
/** Milliseconds of the server's clock, updated every second. */
export const clock = signal(nowMs());
/** Events since the page opened, newest first, at most a thousand. */
export const latestEvents = signal<readonly LogEvent[]>([]);

const snapshot = signal<Overview>();
export const overview = computed(() => {
  const seen = snapshot.value;
  if (seen === undefined) return undefined;
  const later = latestEvents.value.filter(({ at }) => Date.parse(at) >= Date.parse(seen.at));
  return withSwitches(seen, later.toReversed());
});
/** Why the overview could not be loaded. */
export const overviewFailure = signal<unknown>();

export const currentPlace = signal(readPlace());
export const notices = signal<readonly Notice[]>([]);
/** The action whose dialog is open. */
export const asked = signal<AskedAction>();
export const overlay = signal<'search' | 'shortcuts'>();
/** `light`, `dark`, or empty to follow the system. */
export const theme = stored('theme');

const listeners = new Set<(change: FreshChange) => void>();
/** How far the server's clock is ahead of the browser's. */
let aheadMs = 0;
/** Whether this page has sent a write in the current second. */
let hasSent = false;

const client = connect({
  url: apiUrl,
  async fetch(request) {
    const response = await fetch(request).finally(() => (hasSent ||= request.method !== 'GET'));
    if (response.status === 401) goToSignIn(mount);
    return response;
  },
});

/** One attempt, so that a person sees a failure at once. Without automatic retries, it needs no automatic idempotency key. */
export const call: ApiCaller = async (name, input, options) =>
  (await client.send(name, input, { ...options, maxAttempts: 1, keyed: false })).value;

/** Reads the session, and from then on keeps the signals above up to date. */
export async function startDashboard(): Promise<void> {
  addEventListener('popstate', () => {
    asked.value = undefined;
    overlay.value = undefined;
    currentPlace.value = readPlace();
  });
  session = await readSession(mount);
  // A tab that was opened with another session may see other queues.
  const channel = new BroadcastChannel(JSON.stringify([mount.api, session.actor, session.queues]));
  const stream = new SharedStream(client, {
    message(message) {
      if (message.kind === 'reset') reloadAll();
      else if (message.kind === 'change') applyChange(message);
      else if (message.kind === 'overview') takeOverview(message.overview);
    },
    state: (state) => void (connection.value = state),
    broadcast: channel.postMessage.bind(channel),
  });
  channel.addEventListener('message', ({ data }) => stream.receive(data as Broadcast));
  const showOrHide = (): void => stream.setVisible(document.visibilityState === 'visible');
  for (const name of ['visibilitychange', 'pageshow']) addEventListener(name, showOrHide);
  addEventListener('pagehide', () => stream.setVisible(false));
  for (const name of SIGNS_OF_USE)
    addEventListener(name, () => stream.touch(), { capture: true, passive: true });
  showOrHide();
  webTimer.after(STREAM_HEAD_START_MS, () => {
    if (generation.peek() === 0) reloadAll();
  });
  let polledAt = 0;
  everySecond(() => {
    clock.value = nowMs() + aheadMs;
    stream.checkLeader();
    // The outbox writes no event into the stream.
    if (hasSent && overview.peek()?.problems.some(({ queue }) => queue === null)) loadOverview();
    hasSent = false;
    // The stream sends the overview after events. When workers stop, no event says so.
    const seen = overview.peek();
    const now = clock.peek();
    if (document.hidden || !seen || now - Math.max(Date.parse(seen.at), polledAt) < POLL_MS) return;
    polledAt = now;
    if (Date.parse(seen.check_at ?? '') <= now || seen.queues.some((queue) => mayStall(queue, now)))
      loadOverview();
  });
}

/** Loads the overview and the data of all views again. */
export function reloadAll(): void {
  generation.value = generation.peek() + 1;
  loadOverview();
}

function loadOverview(): void {
  call('readOverview', {}).then(takeOverview, (error: unknown) => (overviewFailure.value = error));
}

function takeOverview(seen: Overview): void {
  // Overviews come from requests and from the stream, in any order.
  if (Date.parse(seen.at) < Date.parse(snapshot.peek()?.at ?? '')) return;
  aheadMs = Date.parse(seen.at) - nowMs();
  clock.value = nowMs() + aheadMs;
  snapshot.value = seen;
  overviewFailure.value = undefined;
}

function applyChange(change: LogChanges): void {
  const events = memory.take(change);
  if (events.length > 0)
    latestEvents.value = [...events.toReversed(), ...latestEvents.peek()].slice(0, LATEST_EVENTS);
  for (const listener of listeners) listener({ events, jobs: change.jobs });
}

export function onChange(listener: (change: FreshChange) => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function may(scope: string): boolean {
  return session.scopes.includes(scope);
}

/** Opens a place of the dashboard; see `router.ts`. */
export function go(path: string, how: 'push' | 'replace' = 'push'): void {
  history[`${how}State`](null, '', toHref(mount, path));
  currentPlace.value = readPlace();
}

function readPlace(): Place {
  return placeOf(location.pathname.slice(mount.dashboard.length), location.search);
}

export function notify(text: string, bad = false): void {
  const notice = { id: newUuid(), text, bad };
  notices.value = [...notices.peek(), notice];
  webTimer.after(NOTICE_MS, () => (notices.value = notices.peek().filter((one) => one !== notice)));
}

export function notifyError(error: unknown): void {
  notify(describe(error).what, true);
}

/** Opens the dialog of an action. */
export function ask(action: AskedAction): void {
  asked.value = action;
}

export interface ActionField {
  readonly name: string;
  readonly label: string;
  readonly hint?: string;
  readonly initial?: string;
  readonly required?: boolean;
  readonly lines?: number;
  readonly max?: number;
  readonly type?: 'datetime-local' | 'number';
  /** Radio buttons instead of a text: labels by value. */
  readonly choices?: Readonly<Record<string, string>>;
}

/** A change that a person must confirm. The dialog says beforehand what will happen. */
export interface AskedAction {
  readonly title: string;
  /** What will happen, in a sentence. */
  readonly effect: string;
  /** What the person should look at before they confirm. */
  readonly list?: { readonly title: string; readonly items: readonly string[] } | undefined;
  readonly warning?: string | undefined;
  readonly confirm: string;
  readonly danger?: boolean;
  readonly fields?: readonly ActionField[];
  /** Other ways to confirm, such as "Try one first". */
  readonly instead?: readonly { readonly label: string; readonly run: AskedAction['run'] }[];
  /** Makes the change. Returns a message for the person, or an empty text. If it throws, the dialog shows the error. */
  readonly run: (
    values: Readonly<Record<string, string>>,
    progress: (text: string) => void,
  ) => Promise<string>;
}
