import { isLoopback, plainUrl } from '../../shared/lib/http.ts';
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
  return { url, secrets: env['EVENTS_SECRETS']?.split(' ') ?? [], allowHttp };
});

/** The options of the service on both hosts. Add your own here, such as `maxConcurrency`. */
export const OPTIONS = {
  jobs: JOBS,
  path: '/',
  use: [apiDocs, mcp, metrics, eventTarget],
} as const;
