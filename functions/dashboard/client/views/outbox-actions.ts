/** The dialog that replays or skips quarantined events. */
import type { OutboxEventSummary } from '../../../../shared/api/outbox.ts';
import { MAX_CHOSEN_EVENTS } from '../../../../shared/lib/limits.ts';
import { REASON } from '../actions.ts';
import { ask, call } from '../dashboard-state.ts';
import { plural } from '../parts/format.ts';
import { inParts, stoppedText } from './job/in-parts.ts';

type NamedEvent = Pick<OutboxEventSummary, 'id' | 'type' | 'aggregate_type' | 'aggregate_id'>;

export type Verb = 'replay' | 'skip';

/**
 * Opens the dialog that replays or skips events with one reason.
 *
 * @param shown the events on the page, so that a single event can be named
 * @param done called with the events that are no longer quarantined, also if a later request failed
 */
export function askResolve(
  verb: Verb,
  ids: readonly string[],
  shown: readonly NamedEvent[],
  done: (ids: readonly string[]) => void,
): void {
  const replay = verb === 'replay';
  const isOne = ids.length === 1;
  const event = isOne ? shown.find(({ id }) => id === ids[0]) : undefined;
  const name = event?.type ?? plural(ids.length, 'event');
  const effects = isOne
    ? {
        replay: 'It keeps its id, so the receiver can detect a duplicate.',
        skip: 'The event will never be published.',
      }
    : {
        replay: 'They keep their ids, so the receiver can detect duplicates.',
        skip: 'These events will never be published.',
      };
  const aggregates = event ? `${event.aggregate_type} ${event.aggregate_id}` : 'their aggregates';
  const { run, getLeft } = inParts<{ readonly outcome: string }, string>(ids, MAX_CHOSEN_EVENTS);
  const sent: string[] = [];
  ask({
    title: replay ? `Send ${name} again?` : `Skip ${name}?`,
    subject: ids,
    effect: `${effects[verb]} Later events for ${aggregates} can then be published.`,
    confirm: replay ? 'Send again' : `Skip ${isOne ? 'the event' : name}`,
    danger: !replay,
    fields: [{ ...REASON, hint: `Saved in ${isOne ? 'the' : 'each'} event’s history.` }],
    async run({ reason = '' }, progress) {
      const results = await run(async (part) => {
        const { events } = await call(`${verb}Events`, { event_ids: [...part], reason });
        sent.push(...part);
        return events;
      }, progress).finally(() => done(sent));
      const gone = results.filter(({ outcome }) => outcome === 'not_quarantined').length;
      return (
        describeResolved(verb, results.length - gone, gone) + stoppedText(getLeft().length, 'event')
      );
    },
  });
}

function describeResolved(verb: Verb, resolved: number, gone: number): string {
  const others = `${plural(gone, 'event is', 'events are')} no longer quarantined.`;
  if (resolved === 0) return `${others} Nothing changed.`;
  const changed =
    verb === 'replay'
      ? `${plural(resolved, 'event')} will be sent again.`
      : `${plural(resolved, 'event was', 'events were')} skipped.`;
  return gone === 0 ? changed : `${changed} ${others}`;
}
