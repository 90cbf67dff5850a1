import { useEffect, useRef, useState } from 'preact/hooks';

import { PROBLEM_ADVICE, describeProblem } from '../../../../shared/health/problems.ts';
import type { OutboxEventSummary, OutboxMetrics } from '../../../../shared/api/outbox.ts';
import { span } from '../../../../shared/lib/durations.ts';
import { MAX_PAGE_SIZE } from '../../../../shared/lib/limits.ts';
import { call, clock, may, notifyError, overview } from '../dashboard-state.ts';
import { total } from '../health.ts';
import { useLive, useLoaded, useReloads, useResource } from '../hooks.ts';
import { counted, plural, wholeNumber } from '../parts/format.ts';
import { Answer, Head, Terms } from '../parts/page.tsx';
import { Ago, Button, errorText, Failure, Link, Loading, Moment } from '../parts/parts.tsx';
import { Check, MAX_SELECTED, SelectionBar, SkipToBar } from '../parts/selection.tsx';
import { State, type Look } from '../parts/state.tsx';
import { pathTo, type Filters } from '../router.ts';
import { askResolve, type Verb } from './outbox-actions.ts';
import { EventDetails, EventView } from './outbox-event.tsx';

const LOOKS: Readonly<Record<string, Look>> = {
  published: 'done',
  skipped: 'cancelled',
  quarantined: 'dead',
};

const QUARANTINED_PER_PAGE = 20;

export function OutboxView({ query: { event } }: { readonly query: Filters }) {
  return event ? <EventView key={event} id={event} /> : <Outbox />;
}

function Outbox() {
  const metrics = useLive('readOutboxMetrics', {}, 'any_change');
  const shown = useRef(QUARANTINED_PER_PAGE);
  const stopped = useResource([], { load: (signal) => readQuarantined(shown.current, signal) });
  useReloads(stopped, 'any_change');
  const showMore = (): void => {
    shown.current += QUARANTINED_PER_PAGE;
    stopped.reload();
  };
  const held = useLive('listEvents', { state: 'retrying', limit: 200 }, 'any_change');
  const skipped = useLive('listEvents', { state: 'skipped', limit: 12 }, 'any_change');
  const latest = useLive('listEvents', { limit: 12 }, 'any_change');
  const all = [metrics, stopped, held, skipped, latest];
  const reload = (): void => all.forEach((part) => part.reload());
  const error = all.find((part) => part.error !== undefined)?.error;
  const waiting = held.value;
  return (
    <>
      <Head title="Outbox" />
      <Failure error={error} retry={reload} />
      {metrics.value && stopped.value && waiting && latest.value ? (
        <div class="split outbox">
          <div>
            <Problems />
            <Summary metrics={metrics.value} />
            {stopped.value.length > 0 && (
              <Quarantine
                key="quarantined"
                events={stopped.value}
                showMore={showMore}
                metrics={metrics.value}
                changed={reload}
              />
            )}
            <Numbers metrics={metrics.value} />
            <Feed title="Waiting for a retry" events={waiting.events} />
            <Feed title="Skipped" events={skipped.value?.events ?? []} />
          </div>
          <Feed title="Latest events" events={latest.value.events} />
        </div>
      ) : (
        error === undefined && <Loading />
      )}
    </>
  );
}

/** Shows the problems that link to this page. A quarantine has its own section, unless more is wrong. */
function Problems() {
  return overview.value?.problems
    .filter(
      ({ kind, cause, severity }) =>
        kind === 'inbox_gap' ||
        (kind === 'stuck_relay' && (cause !== 'quarantine' || severity === 'critical')),
    )
    .map((problem) => (
      <div key={`${problem.kind} ${problem.cause}`} class="note watch">
        <p>
          <b>{describeProblem(problem, clock.value)}.</b> {PROBLEM_ADVICE[problem.kind]}.
        </p>
      </div>
    ));
}

function Summary({ metrics }: { readonly metrics: OutboxMetrics }) {
  const { count, capped } = metrics.quarantined;
  const oldest = metrics.oldest_unpublished_seconds;
  const failing = overview.value?.retrying_events ?? { count: 0, capped: false };
  const calm = metrics.retention.oldest_event_at
    ? 'None are waiting to be published.'
    : 'Events that your app adds to the outbox appear here.';
  return (
    <Answer>
      <strong>
        {failing.count > 0 &&
          `${plural(failing.count, 'event', 'events', failing.capped)} could not be sent. `}
        {count === 0 ? 'No events are' : plural(count, 'event is', 'events are', capped)}{' '}
        quarantined.
      </strong>{' '}
      {oldest === null
        ? calm
        : `The oldest unpublished event has been waiting for ${span(oldest)}.`}
    </Answer>
  );
}

function Numbers({ metrics }: { readonly metrics: OutboxMetrics }) {
  const bold = (text: string) => (text === '0' ? text : <b>{text}</b>);
  const numbers = {
    // Show pending and held events as one number. An event that is blocked by an earlier event only becomes `held` when the relay
    // (which publishes events) reaches it. Until then it counts as pending, so separate numbers would mislead.
    Waiting: bold(counted(total([metrics.pending, metrics.held]))),
    'Published (last 5 min)': bold(wholeNumber(metrics.last_minutes.published)),
    'Failed (last 5 min)': bold(wholeNumber(metrics.last_minutes.failures)),
  };
  return <Terms class="outbox-numbers" of={numbers} />;
}

function Feed(props: { readonly title: string; readonly events: readonly OutboxEventSummary[] }) {
  const { title, events } = props;
  if (events.length === 0) return null;
  return (
    <section class="now" aria-label={title}>
      <div class="section-head">
        <h2>{title}</h2>
      </div>
      <ol class="feed">
        {events.map((event) => (
          <li key={event.id}>
            <State look={LOOKS[event.state] ?? (event.retry_at ? 'retrying' : 'waiting')}>
              {''}
            </State>
            <p>
              <Link to={pathTo('outbox', { event: event.id })}>
                <b>{event.type}</b>
              </Link>
              <small>
                {event.aggregate_type} {event.aggregate_id},{' '}
                {event.state === 'pending' ? 'waiting' : event.state}
                {event.retry_at && (
                  <>
                    , next attempt <Ago at={event.retry_at} />
                  </>
                )}
              </small>
              {event.retry_at && <small>{errorText(event.last_error)}</small>}
            </p>
            <Moment at={event.created_at} />
          </li>
        ))}
      </ol>
    </section>
  );
}

/** Lists the oldest quarantined events. An operator can select some of them, or all that there are, and decide once. */
function Quarantine(props: {
  readonly events: readonly OutboxEventSummary[];
  readonly metrics: OutboxMetrics;
  readonly showMore: () => void;
  readonly changed: () => void;
}) {
  const { events, metrics } = props;
  const all = metrics.quarantined;
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const [loading, setLoading] = useState(false);
  const hasAllRows = events.every(({ id }) => selected.has(id));
  const hasMore = all.count > events.length;
  const deselect = (ids: readonly string[]): void => {
    const gone = new Set(ids);
    setSelected((was) => new Set([...was].filter((id) => !gone.has(id))));
  };
  const toggle = (id: string): void =>
    selected.has(id) ? deselect([id]) : setSelected((was) => new Set(was).add(id));
  const selectAll = async (): Promise<void> => {
    if (loading) return;
    setLoading(true);
    const found = await readQuarantined(MAX_SELECTED).catch(notifyError);
    if (found) setSelected(new Set(found.map(({ id }) => id)));
    setLoading(false);
  };
  const resolve = (verb: Verb, ids: readonly string[]): void =>
    askResolve(verb, ids, events, (done) => {
      deselect(done);
      props.changed();
    });
  const isFirstPage = hasMore && hasAllRows && selected.size === events.length;
  return (
    <section aria-labelledby="quarantined">
      <div class="band-head">
        {may('operate') && (
          <Check
            label="Select all rows"
            checked={hasAllRows}
            onClick={() => setSelected(new Set(hasAllRows ? [] : events.map(({ id }) => id)))}
          />
        )}
        {selected.size > 0 && <SkipToBar />}
        <h2 id="quarantined">Quarantined</h2>
        <span class="quiet">
          {hasMore && `The oldest ${events.length}. `}Not sent again until you decide
        </span>
      </div>
      <ul class="groups">
        {events.map((event, at) => (
          <Quarantined
            key={event.id}
            event={event}
            unpublished={metrics.pending.count + metrics.held.count}
            isFirst={at === 0}
            isSelected={selected.has(event.id)}
            toggle={() => toggle(event.id)}
            resolve={(verb) => resolve(verb, [event.id])}
          />
        ))}
      </ul>
      {hasMore && (
        <Button class="load-more" onClick={props.showMore}>
          Show more
        </Button>
      )}
      {selected.size > 0 && (
        <SelectionBar
          label="Selected events"
          status={`${isFirstPage ? 'The oldest ' : ''}${wholeNumber(selected.size)} selected`}
          selectAll={!hasAllRows || selected.size < all.count ? () => void selectAll() : undefined}
          loading={loading}
          clear={() => setSelected(new Set())}
        >
          <Button class="little primary" onClick={() => resolve('replay', [...selected])}>
            Send again
          </Button>
          <Button class="little" onClick={() => resolve('skip', [...selected])}>
            Skip
          </Button>
        </SelectionBar>
      )}
    </section>
  );
}

/** Returns up to this many quarantined events, oldest first. */
async function readQuarantined(most: number, signal?: AbortSignal): Promise<OutboxEventSummary[]> {
  const events: OutboxEventSummary[] = [];
  let cursor: string | undefined;
  do {
    const limit = Math.min(MAX_PAGE_SIZE, most - events.length);
    const page = await call('listEvents', { state: 'quarantined', limit, cursor }, { signal });
    events.push(...page.events);
    cursor = page.next_cursor ?? undefined;
  } while (cursor !== undefined && events.length < most);
  return events;
}

const SHOWN_BEHIND = 5;

/** Shows a quarantined event and the later events that it is blocking. */
function Quarantined(props: {
  readonly event: OutboxEventSummary;
  /** The line behind the event is read again when this number changes. */
  readonly unpublished: number;
  readonly isFirst: boolean;
  readonly isSelected: boolean;
  readonly toggle: () => void;
  readonly resolve: (verb: Verb) => void;
}) {
  const { event, resolve } = props;
  const [isOpen, setOpen] = useState(props.isFirst);
  const { aggregate_type, aggregate_id } = event;
  const line = useLoaded('listEvents', { aggregate_type, aggregate_id, limit: 200 });
  useEffect(() => {
    if (line.value ?? line.error) line.reload();
  }, [props.unpublished]);
  const newest = line.value?.events ?? [];
  const behind = newest.filter((other) => other.held_by === event.id).toReversed();
  const isWhole = newest.some(({ id }) => id === event.id);
  return (
    <li class={isOpen ? 'group is-open' : 'group'}>
      <div class="group-row">
        {may('operate') ? (
          <Check
            label={`Select ${event.type} of ${aggregate_type} ${aggregate_id}`}
            checked={props.isSelected}
            onClick={props.toggle}
          />
        ) : (
          <State look="dead">{''}</State>
        )}
        {props.isSelected && <SkipToBar />}
        <div class="group-what">
          <h3>
            <button
              type="button"
              class="group-name"
              aria-expanded={isOpen}
              onClick={() => setOpen(!isOpen)}
            >
              {event.type}
            </button>
          </h3>
          <p class="clip">{errorText(event.last_error)}</p>
          <p class="small quiet">
            {event.aggregate_type} {event.aggregate_id}, version {event.version}
          </p>
        </div>
        <p class="group-count">
          <b>{line.value ? plural(behind.length, 'waits', 'wait', !isWhole) : '–'}</b>
          <small>behind it</small>
        </p>
        <p class="group-seen">
          <Ago at={event.created_at} />
          <small>{plural(event.attempts, 'attempt')}</small>
        </p>
        <div class="group-do">
          {may('operate') && <Button onClick={() => resolve('replay')}>Send again</Button>}
        </div>
      </div>
      {isOpen && (
        <div class="group-open">
          {isWhole && behind.length > 0 && (
            <section>
              <h4>Next in line</h4>
              <ul class="latest">
                {behind.slice(0, SHOWN_BEHIND).map(({ id, version, type, created_at }) => (
                  <li key={id}>
                    <span class="quiet">{version}</span> {type} <Moment at={created_at} />
                  </li>
                ))}
              </ul>
            </section>
          )}
          <EventDetails id={event.id} />
          {may('operate') && (
            <p class="group-more">
              <Button class="link" onClick={() => resolve('skip')}>
                Skip it…
              </Button>
            </p>
          )}
        </div>
      )}
    </li>
  );
}
