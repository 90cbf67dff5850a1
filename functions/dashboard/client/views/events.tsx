/** The Events page: the published events, newest first, and what one of them did. */
import { useState } from 'preact/hooks';

import type { Receipt } from '../../../../shared/actions/published-events.ts';
import { describeEffects, listReached } from '../../../../shared/actions/receipt-text.ts';
import { isUuid } from '../../../../shared/lib/names.ts';
import { call, go, session } from '../dashboard-state.ts';
import { useLive, useResource } from '../hooks.ts';
import { Field } from '../parts/form.tsx';
import { shortId } from '../parts/format.ts';
import { Icon } from '../parts/icon.tsx';
import { Answer, Columns, Head, Terms } from '../parts/page.tsx';
import { Button, CopyButton, Empty, Link, LoadStatus, Moment } from '../parts/parts.tsx';
import { jobPath, omitEmpty, pathTo, type Filters } from '../router.ts';

const LABELS = { type: 'Type', key: 'Key', tag: 'Tag' };

type Page = { readonly events: readonly Receipt[]; readonly next_cursor: string | null };

export function EventsView({ query: { id, type, key, tag } }: { readonly query: Filters }) {
  if (id) return <EventPage id={id} />;
  const filter = omitEmpty({ type, key, tag });
  return <EventList key={JSON.stringify(filter)} filter={filter} />;
}

/**
 * Returns the path of an event's page if this text is the id of an event, or of an outbox event.
 */
export function useEventPath(id = ''): string | undefined {
  return useResource([id], {
    async load(signal) {
      if (!isUuid(id) || session.queues !== null) return undefined;
      return await call('getPublishedEvent', { id }, { signal }).then(
        () => pathTo('events', { id }),
        () => call('getEvent', { id }, { signal }).then(() => pathTo('outbox', { event: id })),
      );
    },
  }).value;
}

function EventList({ filter }: { readonly filter: Filters }) {
  const list = useResource<Page>([filter], {
    async load(signal, cursor, before) {
      const page = await call('listPublishedEvents', { ...filter, cursor }, { signal });
      return { ...page, events: [...(before?.events ?? []), ...page.events] };
    },
    next: ({ next_cursor }) => next_cursor,
  });
  const { events = [], next_cursor: older } = list.value ?? {};
  const isFiltered = Object.keys(filter).length > 0;
  return (
    <>
      <Head title="Events">
        <Button onClick={list.reload}>Refresh</Button>
      </Head>
      <FilterForm filter={filter} />
      <LoadStatus of={list} />
      {list.value && events.length === 0 && (
        <Empty title={isFiltered ? `No ${older ? 'recent ' : ''}events match` : 'No events yet'}>
          {isFiltered ? (
            <Link to={pathTo('events')}>Show all events</Link>
          ) : (
            'Each event that you publish is listed here, with the jobs that it reached.'
          )}
        </Empty>
      )}
      {events.length > 0 && <EventTable events={events} />}
      {older && (
        <p class="older">
          <Button class="link" onClick={list.loadMore}>
            {list.loading ? 'Loading …' : 'Load older events'}
          </Button>
        </p>
      )}
    </>
  );
}

function FilterForm({ filter }: { readonly filter: Filters }) {
  const [values, setValues] = useState(filter);
  const [lacksType, setLacksType] = useState(false);
  const submit = (event: Event): void => {
    event.preventDefault();
    const next = omitEmpty(
      Object.fromEntries(Object.entries(values).map(([name, text]) => [name, text.trim()])),
    );
    const isWrong = 'key' in next && !('type' in next);
    setLacksType(isWrong);
    if (!isWrong) go(pathTo('events', next));
  };
  return (
    <form class="section event-filter" role="search" aria-label="Events" onSubmit={submit}>
      {Object.entries(LABELS).map(([name, label]) => (
        <Field
          key={name}
          id={`event-${name}`}
          label={label}
          value={values[name] ?? ''}
          onInput={(text) => setValues({ ...values, [name]: text })}
          problem={name === 'type' && lacksType ? 'A key needs its type.' : undefined}
        />
      ))}
      <button type="submit" class="button">
        Find
      </button>
    </form>
  );
}

function EventTable({ events }: { readonly events: readonly Receipt[] }) {
  return (
    <table class="table">
      <caption class="unseen">Events, newest first</caption>
      <thead>
        <tr>
          <Columns texts={['Event', 'Jobs', 'Published']} />
        </tr>
      </thead>
      <tbody>
        {events.map((event) => (
          <tr key={event.id}>
            <th scope="row">
              <Link to={pathTo('events', { id: event.id })} class="name">
                {event.type}
              </Link>
              <small>{event.key ?? shortId(event.id)}</small>
            </th>
            <td data-label="Jobs">{describeEffects(event)}</td>
            <td data-label="Published">
              <Moment at={event.published_at} /> by {event.published_by}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function EventPage({ id }: { readonly id: string }) {
  const loaded = useLive('getPublishedEvent', { id }, 'any_change');
  const event = loaded.value;
  return (
    <>
      <Head title={event?.type ?? 'Event'} crumb={{ name: 'Events', to: pathTo('events') }} />
      <LoadStatus of={loaded} />
      {event && (
        <>
          <Answer>
            <strong>{describeEffects(event)}.</strong>
            {event.key !== null && ' A job that was added before it can still take it.'}
          </Answer>
          <div class="section">
            <Terms class="facts" of={toFacts(event)} />
          </div>
          <Reached event={event} />
        </>
      )}
    </>
  );
}

function toFacts({ id, type, key, tags, published_at, published_by }: Receipt) {
  return {
    Id: (
      <CopyButton class="link" text={id} label={`Copy the id ${id}`}>
        <code>{id}</code>
        <Icon name="copy" />
      </CopyButton>
    ),
    Published: (
      <>
        <Moment at={published_at} /> by {published_by}
      </>
    ),
    Key: key !== null && <Link to={pathTo('events', { type, key })}>{key}</Link>,
    Tags:
      tags.length > 0 &&
      tags.map((tag, at) => (
        <span key={tag}>
          {at > 0 && ', '}
          <Link to={pathTo('events', { tag })}>{tag}</Link>
        </span>
      )),
  };
}

function Reached({ event }: { readonly event: Receipt }) {
  const jobs = listReached(event);
  if (jobs.length === 0) return null;
  return (
    <table class="table">
      <caption class="unseen">The jobs that the event reached</caption>
      <thead>
        <tr>
          <Columns texts={['Job', 'Effect']} />
        </tr>
      </thead>
      <tbody>
        {jobs.map(({ job_id, type, effect }) => (
          <tr key={`${job_id ?? type} ${effect}`}>
            <th scope="row">
              {job_id === null ? (
                type
              ) : (
                <Link to={jobPath(job_id)} class="name">
                  {type} <span class="mono">{shortId(job_id)}</span>
                </Link>
              )}
            </th>
            <td data-label="Effect">{effect}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
