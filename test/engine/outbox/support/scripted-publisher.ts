import type { PublishedEvent } from '../../../../shared/outbox/events.ts';
import type { Publisher, PublishOutcome } from '../../../../shared/outbox/publish.ts';

/** A publisher in this process. It records its calls and answers as the test says. */
export interface ScriptedPublisher extends Publisher {
  /** All calls in order, including failed ones. */
  readonly published: PublishedEvent[];
  /** Returns the answer to a call; undefined means published. A test can replace it at any time. */
  script: (
    event: PublishedEvent,
    signal: AbortSignal,
  ) => PublishOutcome | undefined | Promise<PublishOutcome | undefined>;
  /** Event ids of one aggregate, in the order of the calls. */
  sent(aggregateId: string): string[];
  /** Attempt numbers of one event, in the order of the calls. */
  attempts(eventId: string): number[];
}

export function scriptedPublisher(): ScriptedPublisher {
  const published: PublishedEvent[] = [];
  const publisher: ScriptedPublisher = {
    published,
    script: () => undefined,
    publish: async (event, { signal }) => {
      published.push(event);
      return (await publisher.script(event, signal)) ?? { outcome: 'published' };
    },
    sent: (aggregateId) =>
      published.filter((event) => event.aggregateId === aggregateId).map(({ id }) => id),
    attempts: (eventId) =>
      published.filter(({ id }) => id === eventId).map(({ attempt }) => attempt),
  };
  return publisher;
}
