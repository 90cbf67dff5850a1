/** The frame shared by all pages: the sidebar, its menu and the keyboard shortcuts. */
import { useLayoutEffect } from 'preact/hooks';

import { isPullQueue } from './actions.ts';
import { stored } from './browser-ports.ts';
import {
  ask,
  call,
  currentPlace,
  go,
  mount,
  notify,
  overlay,
  overview,
  session,
  theme,
} from './dashboard-state.ts';
import { listDrafts } from './drafts.ts';
import { countForPerson, getProblems, hasCritical, total } from './health.ts';
import { counted } from './parts/format.ts';
import { LiveStatus } from './parts/freshness.tsx';
import { Icon, type IconName } from './parts/icon.tsx';
import { Modal, Terms, usePins } from './parts/page.tsx';
import { Button, Link } from './parts/parts.tsx';
import { Face } from './parts/state.tsx';
import { isRejected } from './problem.ts';
import { PAGE_NAMES, pathTo, type Page } from './router.ts';
import { signOut, toAppHref } from './session.ts';
import { getTakenJobs, releaseAll } from './views/queue/taken-jobs.ts';

/** The number of page links that fit in the bottom bar on a phone. The rest go in the "More" menu. */
const PHONE_PAGES = 4;
const PARENTS: Readonly<Record<string, Page>> = {
  job: 'jobs',
  'new-job': 'jobs',
  queue: 'overview',
};
const THEMES = [
  { value: '', label: 'Same as system', icon: 'system' },
  { value: 'light', label: 'Light', icon: 'sun' },
  { value: 'dark', label: 'Dark', icon: 'moon' },
] as const;

/** The sidebar. On phones, it turns into a top bar and a bottom bar. */
export function SideBar() {
  const menu = getMenu();
  return (
    <header class="side">
      <Link to={pathTo('overview')} class="brand" label="Leasehold">
        <i class="mark" />
        <span>Leasehold</span>
      </Link>
      <Apps />
      <button
        type="button"
        class="find"
        aria-label="Search or jump to, Ctrl K"
        onClick={() => (overlay.value = 'search')}
      >
        <Icon name="search" />
        <span>Search or jump to</span> <kbd>Ctrl K</kbd>
      </button>
      <nav class="nav" aria-label="Pages">
        <ul>
          {menu.map((entry, at) => (
            <li key={entry.page} class={at < PHONE_PAGES ? undefined : 'not-phone'}>
              <PageLink {...entry} />
            </li>
          ))}
          <li class="only-phone">
            <button type="button" popovertarget="more">
              <Icon name="more" />
              More
            </button>
          </li>
        </ul>
      </nav>
      <Pins />
      <div class="side-foot">
        <div>
          <LiveStatus />
          <ThemeSwitch />
        </div>
        <div class="who" title={`${session.actor}: ${session.scopes.join(', ')}`}>
          <Face name={session.actor} />
          <span class="clip">{session.actor}</span>
        </div>
        <div>
          <Button class="link" onClick={() => (overlay.value = 'shortcuts')}>
            Shortcuts
          </Button>
          <SignOut />
        </div>
      </div>
      <div class="more" id="more" popover="auto">
        {menu.slice(PHONE_PAGES).map((entry) => (
          <PageLink key={entry.page} {...entry} />
        ))}
        <ThemeSwitch />
        <SignOut />
      </div>
    </header>
  );
}

/**
 * Shows the current app's name, with links to the other apps. The links trigger a full page load, because each app has its own
 * script and session.
 */
function Apps() {
  const { app, other_apps: others } = session;
  if (!others) return app ? <strong class="apps clip">{app}</strong> : null;
  return (
    <details class="apps">
      <summary class="clip" title="Switch to another app">
        <strong>{app ?? 'This app'}</strong>
      </summary>
      <nav aria-label="Other apps">
        {others.map(({ name, path }) => (
          <a key={name} class="clip" href={toAppHref(mount, path)}>
            {name || path}
          </a>
        ))}
      </nav>
    </details>
  );
}

function PageLink({ page, icon, count }: MenuEntry) {
  const place = currentPlace.value;
  const here = place.page === 'queue' && isPullQueue(place.id) ? 'boards' : place.page;
  const queues = overview.value?.queues ?? [];
  const jobs = count && total(queues.map(count === 'dead' ? ({ dead }) => dead : countForPerson));
  const isCritical =
    count === 'dead' &&
    queues.some(
      ({ name, dead }) => dead.count > 0 && hasCritical(getProblems(overview.value, name)),
    );
  return (
    <Link to={pathTo(page)} current={(PARENTS[here] ?? here) === page}>
      <Icon name={icon} />
      {PAGE_NAMES[page]}
      {jobs?.count ? (
        <span class={isCritical ? 'count act' : 'count watch'}> {counted(jobs)}</span>
      ) : null}
    </Link>
  );
}

function Pins() {
  const [pins, toggle] = usePins();
  return (
    <nav class="nav pins" aria-label="Pinned filters" hidden={pins.length === 0}>
      <h2>Pinned</h2>
      <ul>
        {pins.map((pin) => (
          <li key={pin.to}>
            <Link to={pin.to}>
              <Icon name="pin" />
              <span class="clip">{pin.name}</span>
            </Link>
            <Button class="on-hover" label={`Unpin ${pin.name}`} onClick={() => toggle(pin)}>
              <Icon name="close" />
            </Button>
          </li>
        ))}
      </ul>
    </nav>
  );
}

function ThemeSwitch() {
  return (
    <fieldset class="theme" aria-label="Theme">
      {THEMES.map(({ value, label, icon }) => (
        <button
          key={label}
          type="button"
          title={label}
          aria-label={label}
          aria-pressed={value === theme.value}
          onClick={() => (theme.value = value)}
        >
          <Icon name={icon} />
        </button>
      ))}
    </fieldset>
  );
}

function SignOut() {
  if (session.expires_at === null) return null;
  return (
    <Button class="link" onClick={() => void askSignOut()}>
      Sign out
    </Button>
  );
}

/** Whether a draft is about a job that has ended, so that it can't be sent any more. */
async function isObsolete(draft: string): Promise<boolean> {
  const [id] = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/.exec(draft) ?? [];
  if (id === undefined) return false;
  return await call('getJob', { id }).then(
    (job) => job.finished_at !== null,
    (error: unknown) => isRejected(error, 'not_found'),
  );
}

async function askSignOut(): Promise<void> {
  const failed = (): void => notify('Could not sign out. Try again.', true);
  const run = async (): Promise<string> => {
    await signOut(mount, releaseAll).catch(failed);
    return '';
  };
  const obsolete = await Promise.all(listDrafts('dialog', 'answer').map(isObsolete));
  const hasTyped =
    obsolete.includes(false) ||
    listDrafts('form', 'task as JSON').length > 0 ||
    getTakenJobs().some(({ text, form }) => text.trim() !== '' || form !== undefined);
  if (!hasTyped) return void run();
  ask({
    title: 'Sign out, and discard what you typed?',
    subject: null,
    effect: 'You have typed something that you have not sent. Signing out deletes it.',
    confirm: 'Discard and sign out',
    dismiss: 'Go back',
    danger: true,
    run,
  });
}

interface MenuEntry {
  readonly page: Page;
  readonly icon: IconName;
  /** The page's keyboard shortcut is `g` followed by this letter. */
  readonly letter: string;
  readonly count?: 'dead' | 'for_person';
}

const MENU: readonly MenuEntry[] = [
  { page: 'overview', icon: 'overview', letter: 'o' },
  { page: 'errors', icon: 'errors', letter: 'e', count: 'dead' },
  { page: 'jobs', icon: 'jobs', letter: 'j' },
  { page: 'needs-a-person', icon: 'person', letter: 'p', count: 'for_person' },
  { page: 'boards', icon: 'board', letter: 'b' },
  { page: 'schedules', icon: 'schedules', letter: 's' },
  { page: 'limits', icon: 'limits', letter: 'l' },
  { page: 'workers', icon: 'workers', letter: 'w' },
  { page: 'events', icon: 'send', letter: 'v' },
  { page: 'outbox', icon: 'outbox', letter: 'x' },
  { page: 'history', icon: 'history', letter: 'h' },
];

/**
 * Returns the user's menu entries. Users who are restricted to certain queues don't see Limits, Events or Outbox, because those pages
 * aren't scoped to a queue.
 */
export function getMenu(): readonly MenuEntry[] {
  return MENU.filter(
    ({ page }) => !['limits', 'events', 'outbox'].includes(page) || session.queues === null,
  );
}

/** Non-empty if the user has disabled single-key shortcuts. */
const keysOff = stored('keys_off');
const TEXT_INPUTS = 'input:not([type=checkbox],[type=radio]),textarea,select';

/** Registers the global keyboard shortcuts. Single-key shortcuts are ignored if the user is typing or has disabled them. */
export function useShortcuts(): void {
  useLayoutEffect(() => {
    let afterG = false;
    const handle = ({ key, metaKey, ctrlKey, altKey, target }: KeyboardEvent): boolean => {
      if ((metaKey || ctrlKey) && key === 'k') {
        overlay.value = 'search';
        return true;
      }
      const typing = (target as Element).matches(TEXT_INPUTS);
      if (typing || metaKey || ctrlKey || altKey || keysOff.peek() !== '') return false;
      const entry = getMenu().find(({ letter }) => afterG && letter === key);
      afterG = key === 'g';
      if (entry !== undefined) go(pathTo(entry.page));
      else if (key === '?') overlay.value = 'shortcuts';
      else if (key === '/') overlay.value = 'search';
      else return false;
      return true;
    };
    const onKey = (event: KeyboardEvent): void => {
      if (document.querySelector('dialog[open]') !== null || !handle(event)) return;
      event.preventDefault();
      event.stopPropagation();
    };
    addEventListener('keydown', onKey, { capture: true });
    return () => removeEventListener('keydown', onKey, { capture: true });
  }, []);
}

export function ShortcutHelp() {
  const on = keysOff.value === '';
  const close = (): void => void (overlay.value = undefined);
  const keys = (...names: string[]) => names.map((key) => <kbd key={key}>{key}</kbd>);
  const rows = {
    'Search or jump to': keys('/', 'Ctrl K'),
    'Move through a list': keys('↑', '↓', 'j', 'k'),
    'Open a job': keys('Enter'),
    'Select a job': keys('Space'),
    'Read a chart': keys('←', '→'),
    ...Object.fromEntries(
      getMenu().map(({ page, letter }) => [PAGE_NAMES[page], keys(`g then ${letter}`)]),
    ),
    'Show this help': keys('?'),
  };
  return (
    <Modal label="Shortcuts" light onClose={close}>
      <div class="dialog-body">
        <h2>Shortcuts</h2>
        <Terms class="keys" of={rows} />
        <label class="option">
          <input
            type="checkbox"
            class="check"
            checked={on}
            onChange={() => (keysOff.value = on ? '1' : '')}
          />
          Use /, ? and g as shortcuts
        </label>
      </div>
      <div class="dialog-foot">
        <button type="button" class="button primary" autofocus onClick={close}>
          Close
        </button>
      </div>
    </Modal>
  );
}
