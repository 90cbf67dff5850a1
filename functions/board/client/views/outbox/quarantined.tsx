import { useEffect, useState } from 'preact/hooks';

import type { OutboxEventSummary } from '../../../../../shared/outbox/api.ts';
import { REASON } from '../../actions.ts';
import type { Board } from '../../board-state.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { plural } from '../../parts/format.ts';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Ago, Button, errorText, Failure, Loading, Moment } from '../../parts/parts.tsx';
import { State } from '../../parts/state.tsx';

const SHOWN_BEHIND = 5;

/** A quarantined event, and the events that wait behind it. */
export function Quarantined(props: {
  readonly event: OutboxEventSummary;
  readonly isFirst: boolean;
  readonly changed: () => void;
}) {
  const { event, changed } = props;
  const board = useBoard();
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
        <span class="runs group-trend" aria-hidden="true">
          {behind.slice(0, 14).map(({ id }) => (
            <i key={id} class="none" />
          ))}
        </span>
        <p class="group-count">
          <b>{line.value ? plural(behind.length, 'waits', 'wait', !isWhole) : '–'}</b>
          <small>behind it</small>
        </p>
        <p class="group-seen">
          <Ago at={event.created_at} />
          <small>{plural(event.attempts, 'attempt')}</small>
        </p>
        <div class="group-do">
          {board.may('operate') && (
            <Button onClick={() => askResolve(board, 'replay', event, changed)}>Send again</Button>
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
          {board.may('operate') && (
            <p class="group-more">
              <Button class="link" onClick={() => askResolve(board, 'skip', event, changed)}>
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

function askResolve(
  board: Board,
  verb: 'replay' | 'skip',
  event: OutboxEventSummary,
  done: () => void,
): void {
  const behind = `Later events of ${event.aggregate_type} ${event.aggregate_id} can then be published.`;
  const replay = verb === 'replay';
  board.ask({
    title: replay ? `Send ${event.type} again?` : `Skip ${event.type}?`,
    effect: `${replay ? 'It keeps its id, so the receiver can recognise a repeat.' : 'The event is never published.'} ${behind}`,
    confirm: replay ? 'Send again' : 'Skip the event',
    danger: !replay,
    fields: [{ ...REASON, hint: 'Saved in the event’s history.' }],
    async run({ reason = '' }) {
      const { resolved } = await board.call(`${verb}Events`, { event_ids: [event.id], reason });
      done();
      if (resolved === 0) return 'The event is no longer quarantined. Nothing changed.';
      return replay ? 'The event will be sent again.' : 'The event is skipped.';
    },
  });
}
