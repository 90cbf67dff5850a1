import { afterAll, beforeAll, expect, test, vi } from 'vitest';

import { eventBridge } from '../../../functions/package/aws-eventbridge.ts';
import { sns } from '../../../functions/package/aws-sns.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { startAwsService } from './support/aws-service.ts';
import type { AwsService } from './support/aws-service.ts';
import { publishedEvent } from './support/published-event.ts';

let service: AwsService;
beforeAll(async () => {
  service = await startAwsService({ status: 500, body: '' });
  vi.stubEnv('AWS_ENDPOINT_URL', service.endpoint);
  vi.stubEnv('AWS_REGION', 'eu-central-1');
  vi.stubEnv('AWS_ACCESS_KEY_ID', 'key');
  vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'secret');
});
afterAll(async () => {
  vi.unstubAllEnvs();
  await service.close();
});

test.each([
  ['EventBridge', eventBridge({ bus: 'default' }), '"EventBusName":"default"'],
  ['SNS', sns({ topic: 'arn:aws:sns:eu-central-1:123456789012:orders' }), 'Action=Publish'],
])(
  '%s is called once per attempt, because the relay does the retries',
  async (_name, part, sent) => {
    const publisher = part.createPublisher?.({}, { ...NODE_PORTS, outbound: webOutbound });
    const before = service.requests.length;
    const { signal } = new AbortController();
    expect(await publisher?.publish(publishedEvent(), { signal })).toMatchObject({
      outcome: 'failed',
    });
    expect(service.requests).toHaveLength(before + 1);
    expect(service.requests.at(-1)?.body).toContain(sent);
  },
);
