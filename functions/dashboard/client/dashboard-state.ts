/**
 * State shared by all views: the session, live data and the current route. There is only one dashboard per page, so views import
 * these signals directly. A component that reads a signal's `value` re-renders when the value changes.
 */
import { computed, signal } from '@preact/signals';

import { connect } from '../../../shared/client/connection.ts';
import type { LogChanges, LogEvent } from '../../../shared/history/schemas.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';
import type { JsonObject } from '../../../shared/lib/json.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import type { Overview } from '../../../shared/queues/schemas.ts';
import { everySecond, newUuid, nowMs, stored } from './browser-ports.ts';
import { mayStall, withSwitches } from './health.ts';
import { changeMemory } from './job-list.ts';
import { SharedStream, type Broadcast, type StreamState } from './live-stream.ts';
import { describe, isOutage, type ApiCaller } from './problem.ts';
import { placeOf, type Place } from './router.ts';
import {
  findMount,
  followSession,
  goToSignIn,
  readSession,
  requireSameUser,
  toHref,
  type Session,
} from './session.ts';

export interface FreshChange {
  /** The new events, deduplicated because the stream may send an event twice. */
  readonly events: readonly LogEvent[];
  readonly jobs: readonly JobSummary[];
}

interface Notice {
  readonly id: string;
  readonly text: string;
  readonly bad: boolean;
  readonly link?: NextPage | undefined;
}

/** A link to where the result of an action can be seen. */
export interface NextPage {
  readonly label: string;
  readonly to: string;
}

/** How long views wait for the event stream to open. After that, they load without it and reload once it opens. */
const STREAM_HEAD_START_MS = 400;
const SIGNS_OF_USE = ['pointermove', 'pointerdown', 'keydown', 'wheel', 'focus'];
const NOTICE_MS = 6000;
/** A person needs longer to reach a link than to read a line. */
const LINK_NOTICE_MS = 15_000;
/** By then, workers have usually acted on what a person did. */
const SECOND_LOOK_MS = 2000;
const LATEST_EVENTS = 1000;
/** How often to poll the overview while jobs are due or running but no events are arriving. */
const POLL_MS = 10_000;
/** How often to ask whether an outage is over. */
const RECOVERY_MS = 3000;
/** How old the page Overview may get while the stream is paused. With `POLL_MS`, that is under a minute. */
const MAX_OVERVIEW_AGE_MS = 40_000;

export const mount = findMount(document.getElementById('dashboard')?.dataset ?? {});
export const apiUrl = location.origin + mount.api;
/** The current session. Set by `startDashboard` before the first view renders. */
export let session: Session;
export const memory = changeMemory();
export const connection = signal<StreamState>('connecting');
/**
 * Views reload whenever this counter goes up, which happens when they may have missed a change. It is 0 while the event stream is
 * first opening, and views don't load until it has gone up.
 */
export const generation = signal(0);
/** The server's current time in milliseconds, updated every second. */
export const clock = signal(nowMs());
/** The last 1,000 events received since the page opened, newest first. */
export const latestEvents = signal<readonly LogEvent[]>([]);

/** The latest overview. The stream sends one after every kind of change, also of the outbox. */
export const snapshot = signal<Overview>();
export const overview = computed(() => {
  const seen = snapshot.value;
  if (seen === undefined) return undefined;
  const later = latestEvents.value.filter(({ at }) => Date.parse(at) >= Date.parse(seen.at));
  return withSwitches(seen, later.toReversed());
});
/** The error, if the overview's last read failed. Any other read that fails makes us read it. */
export const overviewFailure = signal<unknown>();
/** Whether what is on screen may be out of date. No page may then claim that all is well. */
export const isStale = computed(
  () => connection.value === 'lost' || overviewFailure.value !== undefined,
);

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
/** True if this tab has not been listening, so it may have missed an overview. */
let wasAway = false;
/** The numbers of the overview's reads that were last started and answered. */
const reads = { started: 0, answered: 0 };

const client = connect({
  url: apiUrl,
  async fetch(request) {
    // Someone else may have signed in since this page loaded, and must not be recorded as the author of what it sends.
    if (request.method !== 'GET') await requireSameUser(mount, session);
    const response = await fetch(request);
    if (response.status === 401) goToSignIn(mount);
    return response;
  },
});

/**
 * Calls the API without retrying, so that the user sees a failure immediately. Because there are no retries, no idempotency key
 * is generated.
 */
export const call: ApiCaller = async (name, input, options) => {
  try {
    return (await client.send(name, input, { ...options, maxAttempts: 1, keyed: false })).value;
  } catch (error) {
    if (name !== 'readOverview' && isOutage(error) && !isStale.peek()) loadOverview();
    throw error;
  }
};

/** Loads the session and starts keeping the signals above up to date. */
export async function startDashboard(): Promise<void> {
  addEventListener('popstate', () => {
    asked.value = undefined;
    overlay.value = undefined;
    currentPlace.value = readPlace();
    loadOverview();
  });
  session = await readSession(mount);
  followSession(mount, session);
  // Include the session in the channel name, because a tab with a different session may have access to different queues.
  const channel = new BroadcastChannel(JSON.stringify([mount.api, session.actor, session.queues]));
  const stream = new SharedStream(client, {
    message(message) {
      if (message.kind === 'reset') reloadAll();
      else if (message.kind === 'change') applyChange(message);
      else if (message.kind === 'overview') takeOverview(message.overview);
      else if (message.kind === 'stale' && !isStale.peek()) loadOverview();
    },
    state(state) {
      connection.value = state;
      if (state === 'live' && wasAway) loadOverview();
      if (state !== 'connecting') wasAway = state !== 'live';
    },
    broadcast: channel.postMessage.bind(channel),
  });
  channel.addEventListener('message', ({ data }) => stream.receive(data as Broadcast));
  const showOrHide = (): void => {
    stream.setVisible(document.visibilityState === 'visible');
    wasAway ||= document.hidden;
  };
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
    if (overviewFailure.peek() !== undefined) {
      const isDue = clock.peek() - polledAt >= RECOVERY_MS && reads.answered === reads.started;
      if (document.hidden || !isDue) return;
      polledAt = clock.peek();
      return loadOverview();
    }
    // Poll for problems that the event stream can't report. The stream only sends a new overview after an event, so it goes quiet
    // if the workers stop.
    const seen = overview.peek();
    const now = clock.peek();
    if (document.hidden || !seen || now - Math.max(Date.parse(seen.at), polledAt) < POLL_MS) return;
    polledAt = now;
    // People leave this page open to watch for problems, so it doesn't pause with the stream.
    const isWatched = connection.peek() === 'paused' && currentPlace.peek().page === 'overview';
    const isOld = isWatched && now - Date.parse(seen.at) >= MAX_OVERVIEW_AGE_MS;
    if (
      isOld ||
      Date.parse(seen.check_at ?? '') <= now ||
      seen.queues.some((queue) => mayStall(queue, now))
    )
      loadOverview();
  });
}

/** Reloads the overview and every view's data. */
export function reloadAll(): void {
  generation.value = generation.peek() + 1;
  loadOverview();
}

/** Reloads the queues' counts and problems. The event stream sends them too, but a few seconds after a change. */
export function loadOverview(): void {
  const number = (reads.started += 1);
  const end = (error?: unknown): void => {
    // A slow answer says nothing about the database if a later read has ended.
    if (number < reads.answered) return;
    reads.answered = number;
    const hasRecovered = error === undefined && overviewFailure.peek() !== undefined;
    overviewFailure.value = error;
    // The views have kept their errors and their old data.
    if (hasRecovered) generation.value = generation.peek() + 1;
  };
  call('readOverview', {}).then((seen) => {
    takeOverview(seen);
    end();
  }, end);
}

/** Shows the effect of the user's action now, and again when the workers have reacted. */
export function followAction(): void {
  loadOverview();
  webTimer.after(SECOND_LOOK_MS, loadOverview);
}

function takeOverview(seen: Overview): void {
  // Ignore a stale overview. Overviews come from both requests and the stream, so they can arrive out of order.
  if (Date.parse(seen.at) < Date.parse(snapshot.peek()?.at ?? '')) return;
  aheadMs = Date.parse(seen.at) - nowMs();
  clock.value = nowMs() + aheadMs;
  snapshot.value = seen;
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

/** Navigates to a path within the dashboard. See `router.ts`. */
export function go(path: string, how: 'push' | 'replace' = 'push'): void {
  history[`${how}State`](null, '', toHref(mount, path));
  currentPlace.value = readPlace();
  // No page opens with an old verdict, even if a change has gone unannounced.
  if (how === 'push') loadOverview();
}

function readPlace(): Place {
  return placeOf(location.pathname.slice(mount.dashboard.length), location.search);
}

export function notify(text: string, bad = false, link?: NextPage): void {
  const notice = { id: newUuid(), text, bad, link };
  // The last success is outdated now, and on a phone two of them cover the form.
  notices.value = [...notices.peek().filter((one) => one.bad), notice];
  const hide = (): void => void (notices.value = notices.peek().filter((one) => one !== notice));
  webTimer.after(link ? LINK_NOTICE_MS : NOTICE_MS, hide);
}

export function notifyError(error: unknown): void {
  notify(describe(error).what, true);
}

/** Opens an action's confirmation dialog. */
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
  /** The maximum number of characters. Default: 1,000. */
  readonly max?: number;
  readonly type?: 'datetime-local' | 'number';
  /** If set, the field shows radio buttons instead of a text input. Maps each value to its label. */
  readonly choices?: Readonly<Record<string, string>>;
}

/** An action that the user must confirm in a dialog, which explains what will happen. */
export interface AskedAction {
  readonly title: string;
  /** What the action is about, such as the ids of its jobs. With the title, it names the draft. */
  readonly subject: unknown;
  /** A sentence describing what the action will do. */
  readonly effect: string;
  /** Items for the user to review before confirming. */
  readonly list?: { readonly title: string; readonly items: readonly string[] } | undefined;
  readonly warning?: string | undefined;
  readonly confirm: string;
  /** The label of the button that closes the dialog. Set it if the default, "Cancel", could mean the action itself. */
  readonly dismiss?: string | undefined;
  readonly danger?: boolean;
  readonly fields?: readonly ActionField[];
  /** Adds the fields of a value with this JSON Schema. `run` passes its values to `readForm`. */
  readonly schema?: JsonObject | undefined;
  /** Loads the dialog's form, so that the dialog can open before the server has answered. */
  readonly load?: (signal: AbortSignal) => Promise<Pick<AskedAction, 'fields' | 'schema' | 'run'>>;
  /** Alternatives to the confirm button, such as "Try one first". */
  readonly instead?: readonly { readonly label: string; readonly run: AskedAction['run'] }[];
  /** Finds the page that shows what the action did, once it has run. */
  readonly next?: (() => Promise<NextPage | undefined>) | undefined;
  /** Returns the jobs that the action hasn't reached, because it was stopped. */
  readonly getLeft?: () => readonly { readonly id: string }[];
  /** Performs the action, and returns a message for the user or an empty string. If it throws, the dialog shows the error. */
  readonly run: (
    values: Readonly<Record<string, string>>,
    progress: (text: string) => void,
  ) => Promise<string>;
}
