import type { OutboxEventSummary, OutboxMetrics } from '../../../../../shared/outbox/api.ts';
import { useLoaded } from '../../hooks.ts';
import { counted, plural, span, wholeNumber } from '../../parts/format.ts';
import { Answer, Head } from '../../parts/page.tsx';
import { Ago, Button, Failure, Loading, Moment } from '../../parts/parts.tsx';
import { State, type Look } from '../../parts/state.tsx';
import { Quarantined } from './quarantined.tsx';

const LOOKS: Readonly<Record<string, Look>> = {
  published: 'done',
  skipped: 'discarded',
  quarantined: 'dead',
};

/** Loads when it opens, and again on demand. The stream only has events of jobs and queues, not of the outbox. */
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
      {error !== undefined && <Failure error={error} retry={reload} />}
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
  const {
    quarantined: { count, capped },
    oldest_unpublished_seconds: oldest,
  } = metrics;
  const calm = metrics.retention.oldest_event_at
    ? 'None is waiting.'
    : 'Events that your app adds to the outbox appear here.';
  return (
    <Answer>
      <strong>
        {count === 0 ? 'No event is' : plural(count, 'event is', 'events are', capped)} quarantined.
      </strong>{' '}
      {oldest === null ? calm : `The oldest unpublished event has waited ${span(oldest)}.`}
    </Answer>
  );
}

function Numbers({ metrics }: { readonly metrics: OutboxMetrics }) {
  const numbers = {
    // One number, because an event counts as held only after the relay has seen it.
    Waiting: counted({
      count: metrics.pending.count + metrics.held.count,
      capped: metrics.pending.capped || metrics.held.capped,
    }),
    'Published (last 5 min)': wholeNumber(metrics.last_minutes.published),
    'Failed (last 5 min)': wholeNumber(metrics.last_minutes.failures),
  };
  return (
    <dl class="outbox-numbers">
      {Object.entries(numbers).map(([name, text]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{text === '0' ? text : <b>{text}</b>}</dd>
        </div>
      ))}
    </dl>
  );
}

function Feed({
  title,
  events,
}: {
  readonly title: string;
  readonly events: readonly OutboxEventSummary[];
}) {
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
