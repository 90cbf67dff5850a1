/**
 * Implements `wakeUrl`, which lets a process without a worker forward its wake-ups to `POST /v1/wake` on another process or host.
 */
import type { Platform, WakeUp } from '../../../shared/dispatch/platform.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { errorFields } from '../../../shared/lib/errors.ts';
import { signJwt } from '../../../shared/lib/jwt.ts';
import { MAX_WAKE_QUEUES, WAKE_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import type { Logger } from '../../../shared/lib/ports.ts';
import { settingError } from '../../../shared/lib/settings.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { getDevToken } from '../../app/leasehold.ts';

/**
 * The header that marks a forwarded wake-up. A process rejects such a request rather than forwarding it again, to prevent
 * infinite loops.
 */
export const FORWARDED = 'leasehold-forwarded';
const TOKEN_SECONDS = 60;
const ADVICE =
  "wakeUrl must point to Leasehold's path in an app that runs jobs, and both apps need the same LEASEHOLD_AUTH_SECRET.";

/**
 * Returns a function that forwards wake-ups. Only one request is in flight at a time, and wake-ups that arrive in the meantime
 * are batched into the next request. If a request fails, the jobs start at the worker's next poll. Only the first of a series of
 * failures is logged.
 *
 * @throws {LeaseholdError} `config_invalid` if `wakeUrl` isn't a valid URL
 */
export function createForward(
  wakeUrl: string,
  config: Config,
  log: Logger,
): NonNullable<Platform['forward']> {
  const url = URL.parse(wakeUrl);
  if (url === null || !/^https?:$/.test(url.protocol) || url.username + url.password !== '') {
    const message =
      'must be a URL without credentials, such as https://worker.example.com/leasehold';
    throw settingError('wakeUrl', message);
  }
  url.pathname = url.pathname.replace(/\/?$/, '/v1/wake');
  const devToken = getDevToken(process.env);
  const send = async (body: string): Promise<Response> =>
    await post(url, body, devToken ?? (await signToken(config)));
  let waiting: WakeUp[] = [];
  let sending: Promise<void> | undefined;
  let hasWarned = false;
  const sendAll = async (): Promise<void> => {
    while (waiting.length > 0) {
      const body = toBody(waiting);
      waiting = [];
      // Retry once, because the server may have just closed an idle keep-alive connection.
      const problem = await send(body)
        .catch(() => send(body))
        .then(({ status }) => (status === 202 ? undefined : { status }), errorFields);
      if (problem && !hasWarned) log.warn('wake_failed', { ...problem, advice: ADVICE });
      hasWarned = problem !== undefined;
    }
    sending = undefined;
  };
  return (wakeUp) => {
    waiting.push(wakeUp);
    return (sending ??= sendAll());
  };
}

function toBody(wakeUps: readonly WakeUp[]): string {
  const time = wakeUps.reduce((earliest, one) => Math.min(earliest, one.time), Infinity);
  return JSON.stringify({
    // Truncating the list is safe, because waking any queue also runs the dispatcher, which finds the remaining queues.
    queues: [...new Set(wakeUps.flatMap(({ queues }) => queues))].slice(0, MAX_WAKE_QUEUES),
    next_due_at: time < Infinity ? new Date(time) : null,
    events: wakeUps.some(({ relay }) => relay),
  });
}

async function post(url: URL, body: string, token: string): Promise<Response> {
  const response = await fetch(url, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${token}`,
      'content-type': 'application/json',
      [FORWARDED]: '1',
    },
    body,
    redirect: 'manual',
    signal: AbortSignal.timeout(WAKE_TIMEOUT_MS),
  });
  await response.body?.cancel();
  return response;
}

/**
 * Signs a token with only the `wake` scope, because it may be sent over plain http. If there is no secret, returns an empty
 * token, which results in a 401.
 */
async function signToken({ authSecret }: Config): Promise<string> {
  if (authSecret === undefined) return '';
  const exp = Math.floor(webClock.now() / 1000) + TOKEN_SECONDS;
  return await signJwt({ sub: 'wakeUrl', scope: 'wake', apps: 'all', exp }, authSecret.reveal());
}
