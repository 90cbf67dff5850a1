import {
  DescribeEventBusCommand,
  EventBridgeClient,
  PutEventsCommand,
} from '@aws-sdk/client-eventbridge';

import { createPermissionNotes } from '../../../../shared/health/permissions.ts';
import { waitAtMost } from '../../../../shared/lib/async.ts';
import { parseArguments, textSetting } from '../../../../shared/lib/settings.ts';
import { cloudEventAttributes, cloudEventJson } from '../../../../shared/outbox/cloud-events.ts';
import type { Publisher, PublishOutcome } from '../../../../shared/outbox/publish.ts';
import type { Extension, PartOptions, PublisherPorts } from '../../../app/extension.ts';
import { defineTarget, SOURCE } from '../../../extensions/event-target.ts';
import type { TargetOptions } from '../../../extensions/event-target.ts';
import { awsFailure, inRegionOf, toAwsFailure } from '../sdk.ts';

/** How long a check of the bus may take. It uses up the time of the send that waits for it. */
const CHECK_TIMEOUT_MS = 2000;
/** How long we rely on a check that AWS has answered or denied, and on one that has failed. */
const CHECKED_MS = { answered: 60_000, failed: 5000 };
const NO_BUS: PublishOutcome = {
  outcome: 'failed',
  error: {
    code: 'eventbridge_no_bus',
    message: 'The event bus does not exist: create it, or check its name and region.',
  },
};

export interface EventBridgeOptions extends TargetOptions {
  /** The name or ARN of a Classic event bus. */
  readonly bus: string | undefined;
}

/**
 * Publishes outbox events to an EventBridge bus, using the Lambda function's credentials. The region
 * is the ARN's, or else the function's. Requires the package `@aws-sdk/client-eventbridge`, and the
 * permissions `events:PutEvents` and `events:DescribeEventBus`.
 *
 * @throws {LeaseholdError} `config_invalid` if an option is invalid. If `options` is a function, the error is thrown on first
 * use.
 * @example leasehold({ jobs, use: [eventBridge({ bus: 'orders' })] });
 */
export function eventBridge(options: PartOptions<EventBridgeOptions>): Extension {
  // Disable the SDK's retries, because the outbox relay retries failed events itself.
  return defineTarget(options, parseOptions, (target, ports) => {
    const client = new EventBridgeClient({ maxAttempts: 1, ...inRegionOf(target.bus) });
    const publisher = createEventBridgePublisher({ ...target, client });
    // Every account has a default bus, which can't be deleted.
    if (target.bus === 'default') return publisher;
    const isMissing = createBusCheck(client, target.bus, ports);
    return {
      publish: async (...event) =>
        (await isMissing()) ? NO_BUS : await publisher.publish(...event),
    };
  });
}

function parseOptions(options: EventBridgeOptions) {
  return parseArguments('eventBridge', options, {
    // The buses whose ARN has `event-busv2/` take events at another endpoint.
    bus: textSetting(
      /^(?!.*:event-busv2\/)[\w./:-]{1,1600}$/,
      'must be the name or the ARN of a Classic event bus, and not an event-busv2',
    ),
    source: SOURCE,
  });
}

/**
 * Returns a function that says whether the bus is known to be missing. We have to ask, because
 * `PutEvents` acknowledges an event for a bus that doesn't exist, and drops it. A check that fails
 * changes nothing, so that it can't stop the events of a bus that exists.
 */
function createBusCheck(
  client: EventBridgeClient,
  bus: string,
  ports: PublisherPorts,
): () => Promise<boolean> {
  const { clock, timer } = ports;
  const notePermission = createPermissionNotes(ports);
  let isMissing = false;
  let checkedUntil = 0;
  let checking: Promise<void> | undefined;
  const check = async (): Promise<void> => {
    const asked = await waitAtMost(timer, CHECK_TIMEOUT_MS, (abortSignal) =>
      client.send(new DescribeEventBusCommand({ Name: bus }), { abortSignal }),
    );
    const error = asked.kind === 'error' && asked.error instanceof Error && asked.error.name;
    const isDenied = error === 'AccessDeniedException';
    if (error === 'ResourceNotFoundException') isMissing = true;
    else if (asked.kind === 'value' || isDenied) {
      isMissing = false;
      checkedUntil = clock.now() + CHECKED_MS.answered;
      await notePermission('events:DescribeEventBus', isDenied);
    } else checkedUntil = clock.now() + CHECKED_MS.failed;
  };
  return async () => {
    if (isMissing || clock.now() >= checkedUntil)
      await (checking ??= check().finally(() => (checking = undefined)));
    return isMissing;
  };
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
