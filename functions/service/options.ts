import { isLoopback, plainUrl } from '../../shared/lib/http.ts';
import { settingError } from '../../shared/lib/settings.ts';
import { apiDocs } from '../package/api-docs.ts';
import { mcp } from '../package/mcp.ts';
import { metrics } from '../package/metrics.ts';
import { relay } from '../package/relay.ts';
import { JOBS } from './all-jobs.ts';

/**
 * Publishes events to `EVENTS_URL`. If that variable is unset, events stay in the outbox. To publish to a broker, replace this
 * with `nats`, `sns` or `eventBridge`.
 */
const eventTarget = relay((env) => {
  const url = env['EVENTS_URL'];
  if (!url) return undefined;
  const allowHttp = isLoopback(plainUrl(url)?.hostname ?? '');
  const secrets = env['EVENTS_SECRETS']?.split(' ') ?? [];
  // Events and webhooks must use different signing keys. Anyone who can add an `http.request` job can get any content signed with
  // the webhook keys, so a shared key would let them forge an event.
  if (env['WEBHOOK_SECRETS']?.split(' ').some((key) => secrets.includes(key)))
    throw settingError('EVENTS_SECRETS', 'must share no key with WEBHOOK_SECRETS');
  return { url, secrets, allowHttp };
});

/** The service's options on both Cloudflare and Lambda. Add your own here, such as `maxConcurrency` or `schema`. */
export const OPTIONS = {
  jobs: JOBS,
  path: '/',
  use: [apiDocs, mcp, metrics, eventTarget],
} as const;
