/** The state that all views of a page share: the session, live data and the current place. Created when the page opens. */
import { computed, signal, type ReadonlySignal, type Signal } from '@preact/signals';

import { connect } from '../../../shared/client/connection.ts';
import type { LogChanges, LogEvent } from '../../../shared/history/api.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';
import type { Overview } from '../../../shared/queues/schemas.ts';
import { everySecond, newClaimId, nowMs, stored, wait } from './browser-ports.ts';
import { mayStall, withSwitches } from './health.ts';
import { changeMemory, type ChangeMemory } from './job-list.ts';
import { SharedStream, type Broadcast, type StreamState } from './live-stream.ts';
import type { ApiCaller } from './problem.ts';
import { placeOf, type Place } from './router.ts';
import { goToSignIn, toHref, type PublicMount, type Session } from './session.ts';

export interface FreshChange {
  /** Contains each event once, even if the stream sends it twice. */
  readonly events: readonly LogEvent[];
  readonly jobs: readonly JobSummary[];
}

interface Notice {
  readonly id: number;
  readonly text: string;
  readonly bad: boolean;
}

export interface Dashboard {
  readonly call: ApiCaller;
  readonly session: Session;
  readonly mount: PublicMount;
  readonly may: (scope: string) => boolean;
  readonly memory: ChangeMemory;
  readonly overview: ReadonlySignal<Overview | undefined>;
  /** Why the overview could not be loaded. */
  readonly overviewFailure: Signal<unknown>;
  /** Loads the overview and the data of all views again. */
  readonly reload: () => void;
  readonly connection: Signal<StreamState>;
  /** Grows when loaded data may have missed a change; views then load again. 0: wait a moment before the first load. */
  readonly generation: Signal<number>;
  /** Milliseconds of the server's clock, updated every second. */
  readonly clock: Signal<number>;
  /** Events since the page opened, newest first, at most a thousand. */
  readonly latest: Signal<readonly LogEvent[]>;
  readonly place: Signal<Place>;
  readonly notices: Signal<readonly Notice[]>;
  readonly asked: Signal<AskedAction | undefined>;
  /** Opens the dialog of an action. */
  readonly ask: (action: AskedAction) => void;
  readonly overlay: Signal<'search' | 'shortcuts' | undefined>;
  /** The pinned filters; see `usePins`. */
  readonly pins: Signal<string>;
  /** `light`, `dark`, or empty to follow the system. */
  readonly theme: Signal<string>;
  /** Not empty if the person has turned the single-key shortcuts off. */
  readonly keysOff: Signal<string>;
  /** Opens a place of the dashboard; see `router.ts`. */
  readonly go: (path: string, how?: 'push' | 'replace') => void;
  readonly notify: (text: string, bad?: boolean) => void;
  readonly onChange: (listener: (change: FreshChange) => void) => () => void;
  readonly newClaimId: () => string;
}

/** If the stream takes longer to open, views load without it, and load again when it is open. */
const STREAM_HEAD_START_MS = 400;
const SIGNS_OF_USE = ['pointermove', 'pointerdown', 'keydown', 'wheel', 'focus'];
const NOTICE_MS = 6000;
const LATEST_EVENTS = 1000;
/** How often the overview is loaded while jobs should start, and no event comes. */
const POLL_MS = 10_000;

export function createDashboard(
  session: Session,
  mount: PublicMount,
  theme: Signal<string>,
): Dashboard {
  const listeners = new Set<(change: FreshChange) => void>();
  const memory = changeMemory();
  const snapshot = signal<Overview | undefined>(undefined);
  const overviewFailure = signal<unknown>(undefined);
  const connection = signal<StreamState>('connecting');
  const generation = signal(0);
  const clock = signal(nowMs());
  const latest = signal<readonly LogEvent[]>([]);
  const overview = computed(() => {
    const seen = snapshot.value;
    if (seen === undefined) return undefined;
    const later = latest.value.filter(({ at }) => Date.parse(at) >= Date.parse(seen.at));
    return withSwitches(seen, later.toReversed());
  });
  const here = (): Place =>
    placeOf(location.pathname.slice(mount.dashboard.length), location.search);
  const place = signal(here());
  const notices = signal<readonly Notice[]>([]);
  const asked = signal<AskedAction | undefined>(undefined);
  const overlay = signal<'search' | 'shortcuts' | undefined>(undefined);
  let aheadMs = 0;
  let lastNotice = 0;
  let hasSent = false;
  let polledAt = 0;
  const signedOut = (): void => goToSignIn(mount);

  const takeOverview = (seen: Overview): void => {
    // Overviews come from requests and from the stream, in any order.
    if (Date.parse(seen.at) < Date.parse(snapshot.peek()?.at ?? '')) return;
    aheadMs = Date.parse(seen.at) - nowMs();
    clock.value = nowMs() + aheadMs;
    snapshot.value = seen;
    overviewFailure.value = undefined;
  };
  const client = connect({
    url: location.origin + mount.api,
    async fetch(request) {
      const response = await fetch(request).finally(() => (hasSent ||= request.method !== 'GET'));
      if (response.status === 401) signedOut();
      return response;
    },
  });
  // A person sees a failure at once, and decides whether to try again. A caller that asks for more attempts gets a key.
  const call: ApiCaller = async (name, input, options) =>
    (
      await client.send(
        name,
        input,
        options?.maxAttempts ? options : { ...options, maxAttempts: 1, keyed: false },
      )
    ).value;
  const loadOverview = (): void =>
    void call('readOverview', {}).then(
      takeOverview,
      (error: unknown) => void (overviewFailure.value = error),
    );
  const renew = (): void => {
    generation.value = generation.peek() + 1;
    loadOverview();
  };
  const applyChange = (change: LogChanges): void => {
    const events = memory.take(change);
    if (events.length > 0)
      latest.value = [...events.toReversed(), ...latest.peek()].slice(0, LATEST_EVENTS);
    for (const listener of listeners) listener({ events, jobs: change.jobs });
  };

  // A tab that was opened with another session may see other queues.
  const channel = new BroadcastChannel(JSON.stringify([mount.api, session.actor, session.queues]));
  const stream = new SharedStream(client, {
    message(message) {
      if (message.kind === 'reset') renew();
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
  void wait(STREAM_HEAD_START_MS).then(() => {
    if (generation.peek() === 0) renew();
  });
  // Behind a shard router, the stream covers only one database. So load again after each action, and on each new page.
  place.subscribe(() => overview.peek()?.live_database && loadOverview());
  everySecond(() => {
    clock.value = nowMs() + aheadMs;
    stream.checkLeader();
    if (hasSent && overview.peek()?.live_database) renew();
    // The outbox writes no event into the stream.
    else if (hasSent && overview.peek()?.problems.some(({ queue }) => queue === null))
      loadOverview();
    hasSent = false;
    // The stream sends the overview after events. When workers stop, no event says so.
    const seen = overview.peek();
    const now = clock.peek();
    if (document.hidden || !seen || now - Math.max(Date.parse(seen.at), polledAt) < POLL_MS) return;
    polledAt = now;
    if (Date.parse(seen.check_at ?? '') <= now || seen.queues.some((queue) => mayStall(queue, now)))
      loadOverview();
  });
  addEventListener('popstate', () => {
    asked.value = undefined;
    overlay.value = undefined;
    place.value = here();
  });

  return {
    call,
    session,
    mount,
    may: (scope) => session.scopes.includes(scope),
    memory,
    overview,
    overviewFailure,
    reload: renew,
    connection,
    generation,
    clock,
    latest,
    place,
    notices,
    asked,
    ask: (action) => void (asked.value = action),
    overlay,
    pins: stored('pins'),
    theme,
    keysOff: stored('keys_off'),
    go(path, how = 'push') {
      const address = toHref(mount, path);
      if (how === 'push') history.pushState(null, '', address);
      else history.replaceState(null, '', address);
      place.value = here();
    },
    notify(text, bad = false) {
      lastNotice += 1;
      const notice = { id: lastNotice, text, bad };
      notices.value = [...notices.peek(), notice];
      void wait(NOTICE_MS).then(
        () => (notices.value = notices.peek().filter(({ id }) => id !== notice.id)),
      );
    },
    onChange(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
    newClaimId,
  };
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
