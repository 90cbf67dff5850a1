import { ErrorBoundary, useEffect, useRef, useState } from 'hono/jsx/dom';

import { ActionDialog } from './views/action-dialog.tsx';
import type { Board } from './board-state.ts';
import { counted } from './parts/format.ts';
import { total } from './health.ts';
import { BoardContext, useBoard, useCell } from './hooks.ts';
import { Button, Empty, Link, PageTitle } from './parts/parts.tsx';
import { PAGE_NAMES, PAGES, pathTo, type Page, type Place } from './router.ts';
import { SEARCH, useShortcuts } from './parts/shortcuts.tsx';
import { ActivityView } from './views/activity.tsx';
import { DeadView } from './views/dead.tsx';
import { EscalationsView } from './views/people/escalations.tsx';
import { HistoryView } from './views/history.tsx';
import { JobView } from './views/job.tsx';
import { JobsView } from './views/jobs.tsx';
import { OutboxView } from './views/outbox.tsx';
import { OverviewView } from './views/overview.tsx';
import { QueueView } from './views/queue.tsx';
import { SchedulesView } from './views/schedules.tsx';
import { signOut } from './session.ts';
import type { Count, QueueHealth } from './wire.ts';

export function App({ board }: { readonly board: Board }) {
  return (
    <BoardContext.Provider value={board}>
      <a class="skip" href="#main">
        Skip to the content
      </a>
      <Frame />
      <ActionDialog />
      <Notices />
    </BoardContext.Provider>
  );
}

function Frame() {
  const { place } = useBoard();
  const here = useCell(place);
  const main = useRef<HTMLElement>(null);
  const where =
    here.page === 'job' || here.page === 'queue' ? `${here.page} ${here.id}` : here.page;
  const seen = useRef(where);
  const showKeys = useShortcuts();
  useEffect(() => {
    document.title = `${titleOf(here)} · Leasehold`;
    document
      .querySelector('.side [aria-current]')
      ?.scrollIntoView({ block: 'nearest', inline: 'center' });
    if (seen.current === where) return;
    seen.current = where;
    scrollTo(0, 0);
    const target = location.hash === `#${SEARCH}` ? location.hash : 'h1';
    main.current?.querySelector<HTMLElement>(target)?.focus({ preventScroll: true });
  }, [where]);
  return (
    <div class="frame">
      <SideBar here={here} showKeys={showKeys} />
      <main id="main" ref={main}>
        <ErrorBoundary
          key={where}
          fallbackRender={() => (
            <Empty title="Something went wrong on this page">
              <Button onClick={() => location.reload()}>Load the page again</Button>
            </Empty>
          )}
        >
          <View key={where} place={here} />
        </ErrorBoundary>
      </main>
    </div>
  );
}

function titleOf(place: Place): string {
  if (place.page === 'job') return 'Job';
  if (place.page === 'queue') return place.id;
  return place.page === 'unknown' ? 'Not found' : PAGE_NAMES[place.page];
}

const VIEWS: Readonly<Record<Page, typeof JobsView>> = {
  overview: OverviewView,
  jobs: JobsView,
  escalations: EscalationsView,
  dead: DeadView,
  activity: ActivityView,
  history: HistoryView,
  schedules: SchedulesView,
  outbox: OutboxView,
};

function View({ place }: { readonly place: Place }) {
  if (place.page === 'job') return <JobView key={place.id} id={place.id} />;
  if (place.page === 'queue') return <QueueView name={place.id} />;
  if (place.page === 'unknown') {
    return (
      <>
        <PageTitle>Not found</PageTitle>
        <Empty title="The board has no such page">
          <Link to={pathTo('overview')}>Overview</Link>
        </Empty>
      </>
    );
  }
  const PageView = VIEWS[place.page];
  return <PageView query={place.query} />;
}

const COUNTED: Readonly<Partial<Record<Page, (queue: QueueHealth) => Count>>> = {
  escalations: (queue) => queue.escalated,
  dead: (queue) => queue.dead,
};

function SideBar({ here, showKeys }: { readonly here: Place; readonly showKeys: () => void }) {
  const { session, overview } = useBoard();
  const seen = useCell(overview);
  // The outbox belongs to no queue, so hide it from people who may only see certain queues.
  const pages = PAGES.filter((page) => page !== 'outbox' || session.queues === null);
  return (
    <header class="side">
      <Link to={pathTo('overview')} class="brand">
        Leasehold
      </Link>
      <nav aria-label="Board">
        <ul>
          {pages.map((page) => {
            const pick = COUNTED[page];
            const count =
              pick === undefined || seen === undefined ? undefined : total(seen.queues, pick);
            return (
              <li key={page}>
                <Link to={pathTo(page)} class="nav-link" current={isAt(here, page)}>
                  <span>{PAGE_NAMES[page]}</span>
                  {count === undefined || count.count === 0 ? null : (
                    <span class={`nav-count tone-${page === 'dead' ? 'bad' : 'warn'}`}>
                      {counted(count)}
                    </span>
                  )}
                </Link>
              </li>
            );
          })}
        </ul>
      </nav>
      <div class="side-foot">
        <ConnectionState />
        <button type="button" class="link keys" onClick={showKeys}>
          Keys
        </button>
        <SignedIn />
      </div>
    </header>
  );
}

function isAt(here: Place, page: Page): boolean {
  return (
    here.page === page ||
    (here.page === 'job' && page === 'jobs') ||
    (here.page === 'queue' && page === 'overview')
  );
}

const CONNECTION_WORDS = {
  live: 'Live',
  connecting: 'Connecting …',
  lost: 'Connection lost, trying again',
};

function ConnectionState() {
  const state = useCell(useBoard().connection);
  return (
    <p class={`connection connection-${state}`} role="status">
      <span class="dot" aria-hidden="true" />
      {CONNECTION_WORDS[state]}
    </p>
  );
}

function SignedIn() {
  const { session, mount, notify } = useBoard();
  const [busy, setBusy] = useState(false);
  return (
    <div class="signed-in">
      <span class="clip" title={`Scopes: ${session.scopes.join(', ')}`}>
        <span class="unseen">Signed in as </span>
        {session.actor}
      </span>
      {session.expires_at === null ? null : (
        <button
          type="button"
          class="link"
          aria-disabled={busy ? 'true' : 'false'}
          onClick={() => {
            setBusy(true);
            signOut(mount).catch(() => {
              setBusy(false);
              notify('Signing out did not work. Try again.', true);
            });
          }}
        >
          Sign out
        </button>
      )}
    </div>
  );
}

function Notices() {
  const all = useCell(useBoard().notices);
  return (
    <div class="notices" role="status" aria-live="polite">
      {all.map(({ id, text, bad }) => (
        <p key={id} class={bad ? 'notice bad' : 'notice'}>
          {text}
        </p>
      ))}
    </div>
  );
}
