/** One event of the outbox: its id, its whole error, what people decided, and its payload. */
import type { ApiResult } from '../../../../shared/client/connection.ts';
import { may } from '../dashboard-state.ts';
import { useLive } from '../hooks.ts';
import { sentence } from '../parts/format.ts';
import { Icon } from '../parts/icon.tsx';
import { JsonSection } from '../parts/json-tree.tsx';
import { Answer, Head, Terms } from '../parts/page.tsx';
import { Button, CopyButton, errorText, Link, LoadStatus, Moment } from '../parts/parts.tsx';
import { pathTo } from '../router.ts';
import { askResolve, type Verb } from './outbox-actions.ts';

type OutboxEvent = ApiResult<'getEvent'>;

const STATES: Readonly<Record<string, string>> = {
  pending: 'Waiting to be published',
  held: 'Waiting for a retry, or behind an earlier event',
};

export function EventView({ id }: { readonly id: string }) {
  const loaded = useLive('getEvent', { id }, 'any_change');
  const event = loaded.value;
  const resolve = (verb: Verb): void => askResolve(verb, [id], event ? [event] : [], loaded.reload);
  return (
    <>
      <Head title={event?.type ?? 'Outbox event'} crumb={{ name: 'Outbox', to: pathTo('outbox') }}>
        {event?.state === 'quarantined' && may('operate') && (
          <>
            <Button onClick={() => resolve('skip')}>Skip</Button>
            <Button class="primary" onClick={() => resolve('replay')}>
              Send again
            </Button>
          </>
        )}
      </Head>
      <LoadStatus of={loaded} />
      {event && (
        <>
          <Answer>
            <strong>{STATES[event.state] ?? sentence(event.state)}.</strong> Version {event.version}{' '}
            of {event.aggregate_type} {event.aggregate_id}.
          </Answer>
          <div class="section">
            <Details event={event} />
          </div>
        </>
      )}
    </>
  );
}

export function EventDetails({ id }: { readonly id: string }) {
  const loaded = useLive('getEvent', { id }, 'any_change');
  return loaded.value ? <Details event={loaded.value} /> : <LoadStatus of={loaded} />;
}

const VERBS: Readonly<Record<string, string>> = { replayed: 'Sent again', skipped: 'Skipped' };

function Details({ event }: { readonly event: OutboxEvent }) {
  const facts = {
    Id: (
      <CopyButton class="link" text={event.id} label={`Copy the id ${event.id}`}>
        <code>{event.id}</code>
        <Icon name="copy" />
      </CopyButton>
    ),
    Created: (
      <>
        <Moment at={event.created_at} /> by {event.created_by}
      </>
    ),
    'Waits for': event.held_by && (
      <Link to={pathTo('outbox', { event: event.held_by })}>An earlier event</Link>
    ),
    Ended: event.done_at && <Moment at={event.done_at} />,
  };
  return (
    <div class="event-details">
      <Terms class="facts" of={facts} />
      {event.log.length > 0 && (
        <section class="task-history" aria-label="History of the event">
          <div class="section-head">
            <h2>History</h2>
          </div>
          <ol>
            {event.log.map(({ type, actor, at, details }) => (
              <li key={`${at} ${type}`}>
                <p>
                  <small>
                    {VERBS[type] ? `${VERBS[type]} by ${actor}` : sentence(type)} ·{' '}
                    <Moment at={at} />
                  </small>
                  {errorText(details?.['reason'] ?? details?.['error'])}
                </p>
              </li>
            ))}
          </ol>
        </section>
      )}
      <JsonSection title="Payload" value={event.payload} personal />
    </div>
  );
}
