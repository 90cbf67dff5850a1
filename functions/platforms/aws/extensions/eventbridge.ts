import { EventBridgeClient, PutEventsCommand } from '@aws-sdk/client-eventbridge';

import { parseArguments, textSetting } from '../../../../shared/lib/settings.ts';
import { cloudEventAttributes, cloudEventJson } from '../../../../shared/outbox/cloud-events.ts';
import type { Publisher } from '../../../../shared/outbox/publish.ts';
import type { Extension, PartOptions } from '../../../app/extension.ts';
import { defineTarget, SOURCE } from '../../../extensions/event-target.ts';
import type { TargetOptions } from '../../../extensions/event-target.ts';
import { awsFailure, toAwsFailure } from '../sdk.ts';

export interface EventBridgeOptions extends TargetOptions {
  /** The name or the ARN of the bus. */
  readonly bus: string | undefined;
}

/**
 * Publishes outbox events to an EventBridge bus. It uses the region and the credentials of the function. Install
 * `@aws-sdk/client-eventbridge`.
 *
 * @throws {LeaseholdError} `config_invalid` for an invalid option: immediately, or on first use if `options` is a function
 * @example leasehold({ jobs, use: [eventBridge({ bus: 'orders' })] });
 */
export function eventBridge(options: PartOptions<EventBridgeOptions>): Extension {
  // The client makes only one attempt, because the relay retries events itself.
  return defineTarget(options, parseOptions, (target) =>
    createEventBridgePublisher({ ...target, client: new EventBridgeClient({ maxAttempts: 1 }) }),
  );
}

function parseOptions(options: EventBridgeOptions) {
  return parseArguments('eventBridge', options, {
    bus: textSetting(/^[\w./:-]{1,1600}$/, 'must be the name or the ARN of an event bus'),
    source: SOURCE,
  });
}

interface EventBridgePublisherOptions {
  readonly client: Pick<EventBridgeClient, 'send'>;
  readonly bus: string;
  /** `source` of the CloudEvents and `Source` of the entries. It must not start with `aws.`, which is reserved. */
  readonly source: string;
}

/**
 * Publishes to an EventBridge bus. `DetailType` is the event's type, and `Detail` is the event as CloudEvents JSON. So rules
 * can match `detail-type`, `detail.aggregatetype` and `detail.data`.
 *
 * EventBridge may deliver an event twice and in any order. So consumers need the inbox, with a policy if the order matters.
 */
export function createEventBridgePublisher(options: EventBridgePublisherOptions): Publisher {
  const { client, bus, source } = options;
  const remedy = 'check the bus name, the credentials and the permission events:PutEvents.';
  return {
    publish: async (event, { signal }) => {
      const attributes = cloudEventAttributes(event, source);
      const command = new PutEventsCommand({
        Entries: [
          {
            EventBusName: bus,
            Source: source,
            DetailType: event.type,
            Detail: cloudEventJson(attributes, event.payloadJson),
            Time: new Date(event.occurredAt),
          },
        ],
      });
      try {
        // The call can succeed although its only entry was rejected.
        const { Entries: [entry] = [] } = await client.send(command, { abortSignal: signal });
        if (entry?.EventId !== undefined) return { outcome: 'published' };
        return toAwsFailure('eventbridge', entry?.ErrorCode ?? 'NoAnswer', remedy);
      } catch (error) {
        return awsFailure('eventbridge', error, remedy);
      }
    },
  };
}
