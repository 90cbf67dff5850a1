import { PublishCommand, SNSClient } from '@aws-sdk/client-sns';

import {
  cloudEventAttributes,
  cloudEventJson,
  getSubject,
} from '../../../../shared/outbox/cloud-events.ts';
import type { Publisher } from '../../../../shared/outbox/publish.ts';
import { relayPass } from '../../../../shared/outbox/relay.ts';
import { parseSnsTarget } from '../../../../shared/outbox/settings.ts';
import type { Extension } from '../../../extension.ts';
import { awsFailure } from '../sdk.ts';

/**
 * Publishes events of the outbox to an SNS topic, if `LEASEHOLD_OUTBOX_SNS_TOPIC_ARN` is set. It uses the region and the
 * credentials of the function. Install `@aws-sdk/client-sns`.
 *
 * @example leasehold({ jobs, use: [sns] });
 */
export const sns: Extension = {
  relayPass,
  publishers: {
    // The client makes only one attempt, because the relay retries events itself.
    LEASEHOLD_OUTBOX_SNS_TOPIC_ARN: (variables) =>
      createSnsPublisher({
        ...parseSnsTarget(variables),
        client: new SNSClient({ maxAttempts: 1 }),
      }),
  },
};

interface SnsPublisherOptions {
  readonly client: Pick<SNSClient, 'send'>;
  /** A topic that ends in `.fifo` keeps the order of each aggregate and drops repeats within five minutes. */
  readonly topicArn: string;
  /** `source` of the CloudEvents. */
  readonly source: string;
}

/**
 * Publishes to an SNS topic. The message is the event as CloudEvents JSON. Filter policies can use the attributes `type` and
 * `aggregatetype`. On a FIFO topic, the message group is the aggregate and the deduplication id is the event's id.
 *
 * @example createSnsPublisher({ client: new SNSClient({}), topicArn: 'arn:aws:sns:…:orders.fifo', source: '/orders' })
 */
export function createSnsPublisher({ client, topicArn, source }: SnsPublisherOptions): Publisher {
  const remedy = 'check the ARN of the topic, the credentials and the permission sns:Publish.';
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
        ...(fifo
          ? {
              MessageGroupId: await messageGroup(getSubject(event)),
              MessageDeduplicationId: event.id,
            }
          : {}),
      });
      try {
        await client.send(command, { abortSignal: signal });
        return { outcome: 'published' };
      } catch (error) {
        return awsFailure('sns', error, remedy);
      }
    },
  };
}

/** SNS accepts up to 128 printable ASCII characters. Other names are hashed; a hash has no slash, so it matches no name. */
async function messageGroup(subject: string): Promise<string> {
  if (/^[!-~]{1,128}$/.test(subject)) return subject;
  const hashInput = new TextEncoder().encode(subject.toWellFormed());
  const bytes = new Uint8Array(await crypto.subtle.digest('SHA-256', hashInput));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}
