import { useEffect, useState } from 'preact/hooks';

import type { OutboxEventSummary, OutboxMetrics } from '../../../../shared/api/outbox.ts';
import { REASON } from '../actions.ts';
import { ask, call, may } from '../dashboard-state.ts';
import { total } from '../health.ts';
import { useLoaded } from '../hooks.ts';
import { counted, plural, span, wholeNumber } from '../parts/format.ts';
import { JsonSection } from '../parts/json-tree.tsx';
import { Answer, Head, Terms } from '../parts/page.tsx';
import { Ago, Button, errorText, Failure, Loading, Moment } from '../parts/parts.tsx';
import { State, type Look } from '../parts/state.tsx';

const LOOKS: Readonly<Record<string, Look>> = {
  published: 'done',
  skipped: 'cancelled',
  quarantined: 'dead',
};

/** The Outbox page. It only loads when it is opened or refreshed, because the event stream doesn't cover the outbox. */
export function OutboxView() {
  const metrics = useLoaded('readOutboxMetrics', {});
  const stopped = useLoaded('listEvents', { state: 'quarantined', limit: 20 });
  const held = useLoaded('listEvents', { state: 'held', limit: 200 });
  const latest = useLoaded('listEvents', { limit: 12 });
  const all = [metrics, stopped, held, latest];
  const reload = (): void => all.forEach((part) => part.reload());
  const error = all.find((part) => part.error !== undefined)?.error;
  const waiting = held.value;
  return (
    <>
      <Head title="Outbox">
        <Button onClick={reload}>Refresh</Button>
      </Head>
      <Failure error={error} retry={reload} />
      {metrics.value && stopped.value && waiting && latest.value ? (
        <div class="split outbox">
          <div>
            <Summary metrics={metrics.value} />
            {stopped.value.events.length > 0 && (
              <section key="quarantined" aria-labelledby="quarantined">
                <div class="band-head">
                  <h2 id="quarantined">Quarantined</h2>
                  <span class="quiet">
                    {stopped.value.next_cursor && 'The oldest 20. '}Not sent again until you decide
                  </span>
                </div>
                <ul class="groups">
                  {stopped.value.events.map((event, at) => (
                    <Quarantined key={event.id} event={event} isFirst={at === 0} changed={reload} />
                  ))}
                </ul>
              </section>
            )}
            <Numbers metrics={metrics.value} />
            <Feed
              title="Waiting for a retry"
              events={waiting.events.filter((event) => event.held_by === null)}
            />
          </div>
          <Feed title="Latest events" events={latest.value.events} />
        </div>
      ) : (
        error === undefined && <Loading />
      )}
    </>
  );
}

function Summary({ metrics }: { readonly metrics: OutboxMetrics }) {
  const { count, capped } = metrics.quarantined;
  const oldest = metrics.oldest_unpublished_seconds;
  const calm = metrics.retention.oldest_event_at
    ? 'None are waiting.'
    : 'Events that your app adds to the outbox appear here.';
  return (
    <Answer>
      <strong>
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
              <b>{event.type}</b>
              <small>
                {event.aggregate_type} {event.aggregate_id},{' '}
                {event.state === 'pending' ? 'waiting' : event.state}
                {event.retry_at && (
                  <>
                    , next attempt <Ago at={event.retry_at} />
                  </>
                )}
              </small>
            </p>
            <Moment at={event.created_at} />
          </li>
        ))}
      </ol>
    </section>
  );
}

const SHOWN_BEHIND = 5;

/** Shows a quarantined event and the later events that it is blocking. */
function Quarantined(props: {
  readonly event: OutboxEventSummary;
  readonly isFirst: boolean;
  readonly changed: () => void;
}) {
  const { event, changed } = props;
  const [isOpen, setOpen] = useState(props.isFirst);
  const { aggregate_type, aggregate_id } = event;
  const line = useLoaded('listEvents', { aggregate_type, aggregate_id, limit: 200 });
  useEffect(() => {
    if (line.value ?? line.error) line.reload();
  }, [event]);
  const newest = line.value?.events ?? [];
  const behind = newest.filter((other) => other.held_by === event.id).toReversed();
  const isWhole = newest.some(({ id }) => id === event.id);
  return (
    <li class={isOpen ? 'group is-open' : 'group'}>
      <div class="group-row">
        <State look="dead">{''}</State>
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
          {may('operate') && (
            <Button onClick={() => askResolve('replay', event, changed)}>Send again</Button>
          )}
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
          <Payload id={event.id} />
          {may('operate') && (
            <p class="group-more">
              <Button class="link" onClick={() => askResolve('skip', event, changed)}>
                Skip it…
              </Button>
            </p>
          )}
        </div>
      )}
    </li>
  );
}

function Payload({ id }: { readonly id: string }) {
  const { value, error, reload } = useLoaded('getEvent', { id });
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  return value ? <JsonSection title="Payload" value={value.payload} personal /> : <Loading />;
}

function askResolve(verb: 'replay' | 'skip', event: OutboxEventSummary, done: () => void): void {
  const behind = `Later events for ${event.aggregate_type} ${event.aggregate_id} can then be published.`;
  const replay = verb === 'replay';
  ask({
    title: replay ? `Send ${event.type} again?` : `Skip ${event.type}?`,
    effect: `${replay ? 'It keeps its id, so the receiver can detect a duplicate.' : 'The event will never be published.'} ${behind}`,
    confirm: replay ? 'Send again' : 'Skip the event',
    danger: !replay,
    fields: [{ ...REASON, hint: 'Saved in the event’s history.' }],
    async run({ reason = '' }) {
      const { resolved } = await call(`${verb}Events`, { event_ids: [event.id], reason });
      done();
      if (resolved === 0) return 'The event is no longer quarantined. Nothing changed.';
      return replay ? 'The event will be sent again.' : 'The event was skipped.';
    },
  });
}
