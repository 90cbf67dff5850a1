import { isLoopback, plainUrl } from '../../shared/lib/http.ts';
import { settingError } from '../../shared/lib/settings.ts';
import { apiDocs } from '../package/api-docs.ts';
import { mcp } from '../package/mcp.ts';
import { metrics } from '../package/metrics.ts';
import { relay } from '../package/relay.ts';
import { JOBS } from './all-jobs.ts';

/** Without `EVENTS_URL`, events wait in the outbox. For a broker, put `nats`, `sns` or `eventBridge` here instead. */
const eventTarget = relay((env) => {
  const url = env['EVENTS_URL'];
  if (!url) return undefined;
  const allowHttp = isLoopback(plainUrl(url)?.hostname ?? '');
  const secrets = env['EVENTS_SECRETS']?.split(' ') ?? [];
  // Whoever can add an `http.request` chooses what its keys sign, and could forge an event.
  if (env['WEBHOOK_SECRETS']?.split(' ').some((key) => secrets.includes(key)))
    throw settingError('EVENTS_SECRETS', 'must share no key with WEBHOOK_SECRETS');
  return { url, secrets, allowHttp };
});

/** The options of the service on both hosts. Add your own here, such as `maxConcurrency` or `schema`. */
export const OPTIONS = {
  jobs: JOBS,
  path: '/',
  use: [apiDocs, mcp, metrics, eventTarget],
} as const;
