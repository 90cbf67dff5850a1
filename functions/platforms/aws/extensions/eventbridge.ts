import { EventBridgeClient, PutEventsCommand } from '@aws-sdk/client-eventbridge';

import { parseArguments, textSetting } from '../../../../shared/lib/settings.ts';
import { cloudEventAttributes, cloudEventJson } from '../../../../shared/outbox/cloud-events.ts';
import type { Publisher } from '../../../../shared/outbox/publish.ts';
import type { Extension, PartOptions } from '../../../app/extension.ts';
import { defineTarget, SOURCE } from '../../../extensions/event-target.ts';
import type { TargetOptions } from '../../../extensions/event-target.ts';
import { awsFailure, toAwsFailure } from '../sdk.ts';

export interface EventBridgeOptions extends TargetOptions {
  /** The event bus's name or ARN. */
  readonly bus: string | undefined;
}

/**
 * Publishes outbox events to an EventBridge bus, using the Lambda function's region and credentials. Requires the package
 * `@aws-sdk/client-eventbridge`.
 *
 * @throws {LeaseholdError} `config_invalid` if an option is invalid. If `options` is a function, the error is thrown on first
 * use.
 * @example leasehold({ jobs, use: [eventBridge({ bus: 'orders' })] });
 */
export function eventBridge(options: PartOptions<EventBridgeOptions>): Extension {
  // Disable the SDK's retries, because the outbox relay retries failed events itself.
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
  /** Used as both the CloudEvents `source` and the EventBridge `Source`. Must not start with the reserved prefix `aws.`. */
  readonly source: string;
}

/**
 * Creates a publisher for an EventBridge bus. `DetailType` is the event type and `Detail` is the event as CloudEvents JSON, so
 * rules can match on `detail-type`, `detail.aggregatetype` and `detail.data`.
 *
 * EventBridge may deliver events more than once and out of order. Consumers should deduplicate them with the inbox, and set an
 * inbox `policy` if order matters.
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
        // Check the entry's result, because `PutEvents` can succeed even if it rejected its only entry.
        const { Entries: [entry] = [] } = await client.send(command, { abortSignal: signal });
        if (entry?.EventId !== undefined) return { outcome: 'published' };
        return toAwsFailure('eventbridge', entry?.ErrorCode ?? 'NoAnswer', remedy);
      } catch (error) {
        return awsFailure('eventbridge', error, remedy);
      }
    },
  };
}
