import { createHash } from 'node:crypto';

import { InvalidParameterException, PublishCommand, SNSClient } from '@aws-sdk/client-sns';

import { parseArguments, textSetting } from '../../../../shared/lib/settings.ts';
import {
  cloudEventAttributes,
  cloudEventJson,
  getSubject,
} from '../../../../shared/outbox/cloud-events.ts';
import type { Publisher, PublishOutcome } from '../../../../shared/outbox/publish.ts';
import type { Extension, PartOptions } from '../../../app/extension.ts';
import { defineTarget, SOURCE } from '../../../extensions/event-target.ts';
import type { TargetOptions } from '../../../extensions/event-target.ts';
import { awsFailure, inRegionOf } from '../sdk.ts';

/** We leave it to SNS to measure a message, because each topic has its own limit. */
const TOO_LARGE: PublishOutcome = {
  outcome: 'rejected',
  error: {
    code: 'sns_too_large',
    message:
      "The event is larger than the topic's MaximumMessageSize, which is 256 KiB by default: raise it there, then replay the event.",
  },
};

export interface SnsOptions extends TargetOptions {
  /** The topic's ARN. A `.fifo` topic keeps each aggregate's events in order. */
  readonly topic: string | undefined;
}

/**
 * Publishes outbox events to an SNS topic in any region, using the Lambda function's credentials.
 * Requires the package `@aws-sdk/client-sns`, and the permission `sns:Publish`.
 *
 * @throws {LeaseholdError} `config_invalid` if an option is invalid. If `options` is a function, the error is thrown on first
 * use.
 * @example leasehold({ jobs, use: [sns({ topic: 'arn:aws:sns:eu-west-1:123456789012:orders.fifo' })] });
 */
export function sns(options: PartOptions<SnsOptions>): Extension {
  // Disable the SDK's retries, because the outbox relay retries failed events itself.
  return defineTarget(options, parseOptions, ({ topic, source }) =>
    createSnsPublisher({
      topicArn: topic,
      source,
      client: new SNSClient({ maxAttempts: 1, ...inRegionOf(topic) }),
    }),
  );
}

function parseOptions(options: SnsOptions) {
  return parseArguments('sns', options, {
    topic: textSetting(
      /^arn:[\w-]+:sns:[\w-]+:\d{12}:[\w-]{1,256}(?:\.fifo)?$/,
      'must be the ARN of an SNS topic',
    ),
    source: SOURCE,
  });
}

interface SnsPublisherOptions {
  readonly client: Pick<SNSClient, 'send'>;
  /** A `.fifo` topic keeps each aggregate's events in order, and deduplicates them within a five-minute window. */
  readonly topicArn: string;
  readonly source: string;
}

/**
 * Publishes to an SNS topic. The message is the event as CloudEvents JSON. Filter policies can use the attributes `type` and
 * `aggregatetype`. On a FIFO topic, the message group is the aggregate and the deduplication id is the event's id.
 */
export function createSnsPublisher({ client, topicArn, source }: SnsPublisherOptions): Publisher {
  const remedy = 'check the topic ARN, the credentials and the permission sns:Publish.';
  const fifo = topicArn.endsWith('.fifo');
  return {
    publish: async (event, { signal }) => {
      const attributes = cloudEventAttributes(event, source);
      const command = new PublishCommand({
        TopicArn: topicArn,
        Message: cloudEventJson(attributes, event.payloadJson),
        MessageAttributes: {
          type: { DataType: 'String', StringValue: event.type },
          aggregatetype: { DataType: 'String', StringValue: event.aggregateType },
        },
        ...(fifo && {
          MessageGroupId: messageGroup(getSubject(event)),
          MessageDeduplicationId: event.id,
        }),
      });
      try {
        await client.send(command, { abortSignal: signal });
        return { outcome: 'published' };
      } catch (error) {
        if (error instanceof InvalidParameterException && /Message too long/i.test(error.message))
          return TOO_LARGE;
        return awsFailure('sns', error, remedy);
      }
    },
  };
}

/**
 * Returns a valid SNS message group id, which is limited to 128 printable ASCII characters. Subjects that don't fit are hashed. A
 * hash can't collide with an unhashed subject, because subjects always contain a slash.
 */
function messageGroup(subject: string): string {
  if (/^[!-~]{1,128}$/.test(subject)) return subject;
  return createHash('sha256').update(subject).digest('hex');
}
