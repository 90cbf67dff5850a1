import { useEffect, useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks';

import { currentPlace, notices, overlay, session } from './dashboard-state.ts';
import { ShortcutHelp, SideBar, useShortcuts } from './frame.tsx';
import { StaleBanner } from './parts/freshness.tsx';
import { Head } from './parts/page.tsx';
import { Button, Empty, Link } from './parts/parts.tsx';
import { PAGE_NAMES, pathTo, type Page, type Place } from './router.ts';
import { ActionDialog } from './views/action-dialog.tsx';
import { BoardsView } from './views/boards.tsx';
import { ErrorsView } from './views/errors.tsx';
import { EscalationsView } from './views/escalation/escalations.tsx';
import { EventsView } from './views/events.tsx';
import { HistoryView } from './views/history/history.tsx';
import { JobView } from './views/job/job.tsx';
import { JobsView } from './views/jobs/jobs.tsx';
import { NewJobView } from './views/new-job.tsx';
import { OutboxView } from './views/outbox.tsx';
import { LimitsView } from './views/limits.tsx';
import { OverviewView } from './views/overview.tsx';
import { Palette } from './views/palette.tsx';
import { TakenReminders } from './views/queue/board.tsx';
import { QueueView } from './views/queue/queue.tsx';
import { SchedulesView } from './views/schedules/schedules.tsx';
import { WorkersView } from './views/workers.tsx';

export function App() {
  return (
    <>
      <a class="skip" href="#main">
        Skip to content
      </a>
      <div class="app">
        <SideBar />
        <Sheet />
      </div>
      <Overlay />
      <ActionDialog />
      <Notices />
    </>
  );
}

function Sheet() {
  const here = currentPlace.value;
  const where = 'id' in here ? `${here.page} ${here.id}` : here.page;
  const seen = useRef(where);
  useEffect(() => document.querySelector<HTMLElement>(':popover-open')?.hidePopover(), [here]);
  // Scroll each new page to the top. A regular effect could run too late, after the job list has restored its scroll position.
  useLayoutEffect(() => {
    if (seen.current !== where) scrollTo(0, 0);
  }, [where]);
  useEffect(() => {
    document.title = [getTitle(here), session.app, 'Leasehold'].filter(Boolean).join(' · ');
    if (seen.current === where) return;
    seen.current = where;
    if (document.activeElement?.closest('main')) return;
    document.querySelector('h1')?.focus({ preventScroll: true });
  }, [where]);
  return (
    <main class="sheet" id="main">
      <StaleBanner />
      <TakenReminders />
      <View key={where} place={here} />
    </main>
  );
}

function getTitle(place: Place): string {
  if (place.page === 'job') return 'Job';
  if (place.page === 'queue') return place.id;
  return place.page === 'unknown' ? 'Not found' : PAGE_NAMES[place.page];
}

const VIEWS: Readonly<Record<Page, typeof JobsView>> = {
  overview: OverviewView,
  errors: ErrorsView,
  jobs: JobsView,
  'needs-a-person': EscalationsView,
  boards: BoardsView,
  schedules: SchedulesView,
  limits: LimitsView,
  workers: WorkersView,
  events: EventsView,
  outbox: OutboxView,
  history: HistoryView,
  'new-job': NewJobView,
};

function View({ place }: { readonly place: Place }) {
  const [error] = useErrorBoundary((thrown) => reportError(thrown)) as [unknown, unknown];
  if (error !== undefined) {
    return (
      <Empty title="Something went wrong on this page">
        <Button onClick={() => location.reload()}>Reload the page</Button>
      </Empty>
    );
  }
  if (place.page === 'job') return <JobView key={place.id} id={place.id} />;
  if (place.page === 'queue') return <QueueView name={place.id} query={place.query} />;
  if (place.page === 'unknown') {
    return (
      <>
        <Head title="Not found" />
        <Empty title="This page does not exist">
          <Link to={pathTo('overview')}>Overview</Link>
        </Empty>
      </>
    );
  }
  const PageView = VIEWS[place.page];
  return <PageView query={place.query} />;
}

function Overlay() {
  const open = overlay.value;
  useShortcuts();
  if (open === undefined) return null;
  return open === 'search' ? <Palette /> : <ShortcutHelp />;
}

function Notices() {
  return (
    <div class="notices" role="status" aria-live="polite">
      {notices.value.map(({ id, text, bad, link }) => (
        <p key={id} class={bad ? 'notice bad' : 'notice'}>
          {text} {link && <Link to={link.to}>{link.label}</Link>}
        </p>
      ))}
    </div>
  );
}
