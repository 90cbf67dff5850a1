/** The state that all views of a page share: the session, live data and the current place. Created when the page opens. */
import { signal, type Signal } from '@preact/signals';

import { connect } from '../../../shared/client/connection.ts';
import type { LogChanges, LogEvent } from '../../../shared/history/api.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';
import type { Overview } from '../../../shared/queues/schemas.ts';
import { toHref, type PublicMount } from './address.ts';
import type { AskedAction } from './asked-action.ts';
import { everySecond, newClaimId, nowMs, random, wait } from './browser-ports.ts';
import { changeMemory, type ChangeMemory } from './change-memory.ts';
import { withSwitches } from './health.ts';
import { followStream, type Connection } from './live-stream.ts';
import { watchPageUse } from './page-use.ts';
import { stored } from './parts/stored.ts';
import type { Call } from './problem.ts';
import { placeOf, type Place } from './router.ts';
import { goToSignIn, type Session } from './session.ts';

export interface FreshChange {
  /** Contains each event once, even if the stream sends it twice. */
  readonly events: readonly LogEvent[];
  readonly jobs: readonly JobSummary[];
}

export interface Notice {
  readonly id: number;
  readonly text: string;
  readonly bad: boolean;
}

export interface Board {
  readonly call: Call;
  readonly session: Session;
  readonly mount: PublicMount;
  readonly may: (scope: string) => boolean;
  readonly memory: ChangeMemory;
  readonly overview: Signal<Overview | undefined>;
  /** Why the overview could not be loaded. */
  readonly overviewFailure: Signal<unknown>;
  /** Loads the overview and the data of all views again. */
  readonly reload: () => void;
  readonly connection: Signal<Connection>;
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
  /** Opens a place of the board; see `router.ts`. */
  readonly go: (path: string, how?: 'push' | 'replace') => void;
  readonly notify: (text: string, bad?: boolean) => void;
  readonly onChange: (listener: (change: FreshChange) => void) => () => void;
  readonly newClaimId: () => string;
}

/** If the stream takes longer to open, views load without it, and load again when it is open. */
const STREAM_HEAD_START_MS = 400;
const NOTICE_MS = 6000;
const LATEST_EVENTS = 1000;

export function createBoard(session: Session, mount: PublicMount, theme: Signal<string>): Board {
  const listeners = new Set<(change: FreshChange) => void>();
  const memory = changeMemory();
  const overview = signal<Overview | undefined>(undefined);
  const overviewFailure = signal<unknown>(undefined);
  const connection = signal<Connection>('connecting');
  const generation = signal(0);
  const clock = signal(nowMs());
  const latest = signal<readonly LogEvent[]>([]);
  const here = (): Place => placeOf(location.pathname.slice(mount.board.length), location.search);
  const place = signal(here());
  const notices = signal<readonly Notice[]>([]);
  const asked = signal<AskedAction | undefined>(undefined);
  const overlay = signal<'search' | 'shortcuts' | undefined>(undefined);
  let aheadMs = 0;
  let lastNotice = 0;
  let hasSent = false;
  const signedOut = (): void => goToSignIn(mount);

  const takeOverview = (seen: Overview): void => {
    aheadMs = Date.parse(seen.at) - nowMs();
    clock.value = nowMs() + aheadMs;
    overview.value = seen;
    overviewFailure.value = undefined;
  };
  const { send } = connect({
    url: location.origin + mount.api,
    async fetch(request) {
      const response = await fetch(request).finally(() => (hasSent ||= request.method !== 'GET'));
      if (response.status === 401) signedOut();
      return response;
    },
  });
  // A person sees a failure at once, and decides whether to try again. A caller that asks for more attempts gets a key.
  const call: Call = async (name, input, options) =>
    (
      await send(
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
    const seen = overview.peek();
    if (seen !== undefined) overview.value = withSwitches(seen, events);
    for (const listener of listeners) listener({ events, jobs: change.jobs });
  };

  const open = new AbortController();
  void followStream(
    {
      open: (lastEventId, signal) =>
        fetch(`${mount.api}/v1/events/stream`, {
          headers: {
            accept: 'text/event-stream',
            ...(lastEventId === undefined ? {} : { 'last-event-id': lastEventId }),
          },
          cache: 'no-store',
          signal,
        }),
      wait,
      random,
      ...watchPageUse(),
    },
    {
      message({ event, data }) {
        if (event === 'reset') renew();
        else if (event === 'change') applyChange(JSON.parse(data) as LogChanges);
        else if (event === 'overview') takeOverview(JSON.parse(data) as Overview);
      },
      connection: (state) => void (connection.value = state),
      fresh: renew,
      signedOut,
    },
    open.signal,
  );
  void wait(STREAM_HEAD_START_MS).then(() => {
    if (generation.peek() === 0) renew();
  });
  // Behind a front, the stream covers only one database. So load again after each action, and on each new page.
  place.subscribe(() => overview.peek()?.live_database && loadOverview());
  everySecond(() => {
    clock.value = nowMs() + aheadMs;
    if (hasSent && overview.peek()?.live_database) renew();
    hasSent = false;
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
