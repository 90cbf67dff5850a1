import { useEffect, useLayoutEffect, useState } from 'preact/hooks';

import type { JobSummary } from '../../../../shared/jobs/schemas.ts';
import { webTimer } from '../../../../shared/lib/web-ports.ts';
import { previewOfJob } from '../actions.ts';
import { call, clock, go, may, mount, overlay, overview } from '../dashboard-state.ts';
import { getMenu } from '../frame.tsx';
import { clockTime, shortId } from '../parts/format.ts';
import { Icon, type IconName } from '../parts/icon.tsx';
import { Modal, usePins } from '../parts/page.tsx';
import { Ago, Button, errorText } from '../parts/parts.tsx';
import { getLook, State } from '../parts/state.tsx';
import { describe } from '../problem.ts';
import { jobPath, PAGE_NAMES, pathTo, queuePath } from '../router.ts';
import { toHref } from '../session.ts';
import { askResolveGroup } from './job/actions.ts';
import { findJobs, SEARCH_HELP, withTyped, type FoundJobs } from './jobs/search.ts';
import { useEventPath } from './events.tsx';
import { askPause, askResume } from './queue/status.tsx';

const TYPING_PAUSE_MS = 200;

interface Search extends FoundJobs {
  readonly text: string;
  readonly error?: unknown;
}

/** The command palette, which is available on every page. It searches jobs, queues, pages and actions. */
export function Palette() {
  const [text, setText] = useState('');
  const [chosenKey, setChosenKey] = useState('');
  const [entered, setEntered] = useState(false);
  const search = useSearch(text);
  const groups = useGroups(search);
  const options = groups.flatMap(([, members]) => members);
  const at = Math.max(
    0,
    options.findIndex((option) => getKey(option) === chosenKey),
  );
  const chosen = options[at];
  const close = (): void => void (overlay.value = undefined);
  const open = ({ to, run }: Option): void => {
    close();
    if (to !== undefined) go(to);
    run?.();
  };
  // If the user presses Enter before there are any results, open the first result when it arrives.
  useEffect(() => {
    if (entered && chosen) open(chosen);
  }, [entered, chosen === undefined]);
  useEffect(() => {
    document.getElementById(`found-${at}`)?.scrollIntoView({ block: 'nearest' });
  }, [at]);

  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || event.isComposing) return;
    event.preventDefault();
    const next = options.at((at + step) % options.length);
    if (next === undefined) setEntered(step === 0);
    else if (step === 0) open(next);
    else setChosenKey(getKey(next));
  };
  const onInput = (event: Event): void => {
    setText((event.target as HTMLInputElement).value.trim());
    setChosenKey('');
    setEntered(false);
  };

  return (
    <Modal label="Search or jump to" class="palette" light onClose={close}>
      <div class="palette-find">
        <Icon name="search" />
        <input
          role="combobox"
          aria-label="Search"
          aria-controls="found"
          aria-expanded={chosen !== undefined}
          aria-activedescendant={chosen && `found-${at}`}
          placeholder="Name, id, type, tag or error"
          autocomplete="off"
          autocapitalize="off"
          onInput={onInput}
          onKeyDown={onKeyDown}
        />
        <Button class="plain square" label="Close" onClick={close}>
          <Icon name="close" />
        </Button>
      </div>
      <div id="found" role="listbox" aria-label="Results" hidden={chosen === undefined}>
        {groups.map(([name, members]) => (
          <div key={name} role="group" aria-label={name}>
            <p aria-hidden="true">{name}</p>
            {members.map((option) => (
              <Row
                key={getKey(option)}
                id={`found-${options.indexOf(option)}`}
                option={option}
                selected={option === chosen}
                open={open}
              />
            ))}
          </div>
        ))}
      </div>
      <p class="palette-foot">
        <output>{getStatus(search, clock.peek())}</output>
        <span>
          <kbd>↑</kbd> <kbd>↓</kbd> choose
        </span>
        <span>
          <kbd>Enter</kbd> open
        </span>
      </p>
    </Modal>
  );
}

function useSearch(text: string): Search {
  const nothing = { text, jobs: [], backTo: null, done: text === '' };
  const [search, setSearch] = useState<Search>(nothing);
  useLayoutEffect(() => {
    const gone = new AbortController();
    const run = async (): Promise<void> => {
      await webTimer.sleep(TYPING_PAUSE_MS, gone.signal);
      await findJobs(call, withTyped({}, text, clock.peek()), gone.signal, (found) =>
        setSearch({ text, ...found }),
      );
    };
    const failed = (error: unknown): void => {
      if (!gone.signal.aborted) setSearch({ ...nothing, done: true, error });
    };
    if (text !== '') run().catch(failed);
    return () => gone.abort();
  }, [text]);
  return search.text === text ? search : nothing;
}

/** Groups the search results. Jobs are listed last because they load asynchronously and would otherwise shift the other rows. */
function useGroups({ text, jobs, backTo, done }: Search): [string, readonly Option[]][] {
  const [pins, togglePin] = usePins();
  const eventPath = useEventPath(text);
  const to = pathTo('jobs', withTyped({}, text, clock.peek()));
  const found = jobs.map((job): Option => ({
    name: job.type,
    icon: 'jobs',
    to: jobPath(job.id),
    job,
  }));
  if (jobs.length > 0) found.push({ name: 'Show all jobs that match', icon: 'search', to });
  else if (done && backTo !== null) found.push({ name: 'Search older jobs', icon: 'search', to });
  if (jobs.length > 0 && !pins.some((pin) => pin.to === to)) {
    found.push({ name: `Pin “${text}”`, icon: 'pin', run: () => togglePin({ name: text, to }) });
  }
  return Object.entries({
    Pinned: text === '' ? pins.map((pin): Option => ({ ...pin, icon: 'pin' })) : [],
    Pages: matching(pageOptions(), text),
    Queues: matching(queueOptions(), text),
    Actions: matching(actionOptions(), text),
    Jobs: found,
    Events: eventPath
      ? [{ name: `Event ${shortId(text)}`, icon: 'outbox', to: eventPath } as const]
      : [],
  }).filter(([, members]) => members.length > 0);
}

function getKey({ icon, name, to = '' }: Option): string {
  return `${icon} ${name} ${to}`;
}

function getStatus({ text, jobs, backTo, done, error }: Search, nowMs: number): string {
  if (text === '') return 'Try cus_4711, customer_id:cus_4711 or pause.';
  if (error !== undefined) return describe(error).what;
  if (!done) return 'Searching …';
  const reach = backTo === null ? 'all jobs' : `back to ${clockTime(backTo, nowMs)}`;
  return `${jobs.length === 0 ? 'No jobs match. ' : ''}Searched ${reach}.${jobs.length === 0 ? ` ${SEARCH_HELP}` : ''}`;
}

function Row(props: {
  readonly id: string;
  readonly option: Option;
  readonly selected: boolean;
  readonly open: (option: Option) => void;
}) {
  const { name, icon, to, job } = props.option;
  return (
    // oxlint-disable-next-line jsx-a11y/click-events-have-key-events -- The combobox keeps the focus and handles the keys.
    <a
      id={props.id}
      role="option"
      tabindex={-1}
      aria-selected={props.selected}
      {...(to !== undefined && { href: toHref(mount, to) })}
      onClick={(event: MouseEvent) => {
        if (event.metaKey || event.ctrlKey) return;
        event.preventDefault();
        props.open(props.option);
      }}
    >
      {job ? (
        <FoundJob job={job} />
      ) : (
        <>
          <Icon name={icon} />
          <span class="clip">{name}</span>
        </>
      )}
    </a>
  );
}

function FoundJob({ job }: { readonly job: JobSummary }) {
  const error = job.last_error;
  const preview = previewOfJob(job);
  return (
    <>
      <State look={getLook(job, clock.peek())} bare />
      <span class="clip">
        {job.type} <code class="quiet">{shortId(job.id)}</code>
        {preview && <small class="clip">{preview}</small>}
        {error && <small class="clip">{errorText(error)}</small>}
      </span>
      <span class="end quiet">
        <Ago at={job.created_at} />
      </span>
    </>
  );
}

/** An entry in the command palette, which either navigates to a page or runs an action. */
interface Option {
  readonly name: string;
  readonly icon: IconName;
  /** Other words that find this entry. */
  readonly keywords?: string | undefined;
  readonly to?: string;
  readonly run?: () => void;
  readonly job?: JobSummary;
}

const MAX_PER_GROUP = 8;
const BOARD_WORDS = 'boards tasks';

/** Returns the options whose names contain every word in `text`, with exact matches first. */
function matching(options: readonly Option[], text: string): readonly Option[] {
  const wanted = text.toLowerCase();
  const isExact = ({ name }: Option): number => Number(name.toLowerCase() === wanted);
  return options
    .filter(({ name, keywords = '' }) =>
      wanted
        .split(/\s+/)
        .every(
          (word) =>
            name.toLowerCase().includes(word) ||
            keywords.split(' ').some((one) => one.startsWith(word)),
        ),
    )
    .toSorted((left, right) => isExact(right) - isExact(left))
    .slice(0, MAX_PER_GROUP);
}

function pageOptions(): readonly Option[] {
  return [
    ...getMenu().map(({ page, icon }) => ({
      name: PAGE_NAMES[page],
      icon,
      keywords: page === 'boards' ? BOARD_WORDS : undefined,
      to: pathTo(page),
    })),
    { name: 'Dead jobs', icon: 'dead', to: pathTo('jobs', { state: 'dead' }) },
  ];
}

function queueOptions(): readonly Option[] {
  return (overview.value?.queues ?? []).map(({ name, delivery }) => ({
    name,
    ...(delivery === 'pull' ? { icon: 'board', keywords: BOARD_WORDS } : { icon: 'overview' }),
    to: queuePath(name),
  }));
}

/** Returns the actions that the user has permission to run. */
function actionOptions(): readonly Option[] {
  const options: Option[] = [];
  if (may('enqueue')) options.push({ name: 'New job', icon: 'plus', to: pathTo('new-job') });
  if (!may('operate')) return options;
  options.push({ name: 'New schedule', icon: 'plus', to: pathTo('schedules', { new: '1' }) });
  for (const { name, paused, dead } of overview.value?.queues ?? []) {
    options.push(
      paused === null
        ? { name: `Pause ${name}`, icon: 'pause', run: () => askPause(name) }
        : { name: `Resume ${name}`, icon: 'play', run: () => askResume(name) },
    );
    if (dead.count > 0)
      options.push({
        name: `Retry the dead jobs in ${name}`,
        icon: 'retry',
        run: () => void askResolveGroup('retry', { queue: name }),
      });
  }
  return options;
}
