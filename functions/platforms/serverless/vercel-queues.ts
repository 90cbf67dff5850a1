import * as queue from '@vercel/queue';

import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import type { Extension, QueueMessage } from '../../app/extension.ts';

/** Must match the topic in the app's `vercel.json`. */
const TOPIC = 'leasehold';
const MAX_BATCH = 100;
const DAY_SECONDS = 86_400;

/**
 * Uses Vercel Queues to wake your app, so that delayed jobs, retries and schedules run on time without a cron, and an idle
 * database can sleep. Messages only start a function, and never contain jobs or payloads. Requires the `@vercel/queue` package,
 * `CRON_SECRET`, and a route with a queue trigger (docs/run/deploy-serverless.md). Has no effect outside Vercel.
 *
 * @example
 * export const jobs = leasehold({ jobs: [sendWelcome], use: [vercelQueues] }); // lib/jobs.ts
 * export const { POST } = jobs.queueRoute; // app/leasehold/queue/route.ts
 */
export const vercelQueues: Extension = {
  get messageQueue(): NonNullable<Extension['messageQueue']> {
    if (typeof queue.sendBatch !== 'function')
      throw new LeaseholdError(
        'config_invalid',
        'vercelQueues needs @vercel/queue 0.11 or later. Update that package.',
      );
    return {
      send: async (messages) => {
        for (let from = 0; from < messages.length; from += MAX_BATCH) {
          const batch = messages.slice(from, from + MAX_BATCH).map(toVercelMessage);
          for (const result of await queue.sendBatch(TOPIC, batch)) {
            if (result.status !== 'failed') continue;
            throw new Error(`Vercel Queues rejected a message with ${result.statusCode}.`);
          }
        }
      },
      receive: (request, run) => queue.handleCallback(run)(request),
    };
  },
};

function toVercelMessage({ payload, app, at, key }: QueueMessage) {
  const scope = `${process.env['VERCEL_DEPLOYMENT_ID']}${app ? `-${encodeURIComponent(app)}` : ''}`;
  if (at === undefined) return { payload, ...(key && { idempotencyKey: `${scope}-${key}` }) };
  const now = webClock.now() / 1000;
  const second = Math.floor(at / 1000);
  const delaySeconds = Math.max(0, Math.floor(second - now));
  // Vercel allows at most 7 days, which is why `roundDistantTime` stops at 6.
  const retentionSeconds = delaySeconds + DAY_SECONDS;
  return { payload, delaySeconds, retentionSeconds, idempotencyKey: `${scope}-${second}` };
}
