/** Implements `wakeUrl`, which forwards wake-ups to `POST /v1/wake` on another process or host. */
import { createForward, FORWARDED, mergeWakeUps } from '../../shared/dispatch/forward.ts';
import type { Forward } from '../../shared/dispatch/forward.ts';
import type { WakeUp } from '../../shared/dispatch/platform.ts';
import type { Config } from '../../shared/lib/config.ts';
import { sendToEitherSlash } from '../../shared/lib/either-slash.ts';
import { WAKE_TIMEOUT_MS } from '../../shared/lib/limits.ts';
import type { Logger } from '../../shared/lib/ports.ts';
import { settingError } from '../../shared/lib/settings.ts';
import { webClock, webTimer } from '../../shared/lib/web-ports.ts';

const TOKEN_SECONDS = 60;
const ADVICE =
  "wakeUrl must point to Leasehold's path in an app that runs jobs, and both apps need the same LEASEHOLD_AUTH_SECRET.";

/**
 * Returns a function that sends each wake-up in a request. If a request fails, the jobs start at the worker's next poll.
 *
 * @throws {LeaseholdError} `config_invalid` if `wakeUrl` isn't a valid URL
 */
export function forwardToUrl(
  wakeUrl: string,
  config: Config,
  log: Logger,
  devToken: string | undefined,
): Forward {
  const url = URL.parse(wakeUrl);
  if (url === null || !/^https?:$/.test(url.protocol) || url.username + url.password !== '') {
    const message =
      'must be a URL without credentials, such as https://worker.example.com/leasehold';
    throw settingError('wakeUrl', message);
  }
  url.pathname = url.pathname.replace(/\/?$/, '/v1/wake');
  return createForward({ timer: webTimer, log }, ADVICE, async ({ queues, time, relay }) => {
    const init: RequestInit = {
      method: 'POST',
      headers: {
        authorization: `Bearer ${devToken ?? (await signToken(config))}`,
        'content-type': 'application/json',
        [FORWARDED]: '1',
      },
      body: JSON.stringify({
        queues,
        next_due_at: time < Infinity ? new Date(time) : null,
        events: relay,
      }),
      redirect: 'manual',
      signal: AbortSignal.timeout(WAKE_TIMEOUT_MS),
    };
    const { status, body } = await sendToEitherSlash(url.href, (to) => fetch(to, init));
    await body?.cancel();
    return status === 202 ? undefined : { status };
  });
}

/**
 * Keeps only one request in flight, and batches the wake-ups that arrive in the meantime into the next one. Callers share a
 * promise, which Cloudflare doesn't allow.
 */
export function oneAtATime(forward: Forward): Forward {
  const waiting: WakeUp[] = [];
  let sending: Promise<void> | undefined;
  const sendAll = async (): Promise<void> => {
    while (waiting.length > 0) await forward(mergeWakeUps(waiting.splice(0), webClock.now()));
    sending = undefined;
  };
  return (wakeUp) => {
    waiting.push(wakeUp);
    return (sending ??= sendAll());
  };
}

/**
 * Signs a token with only the `wake` scope, because it may be sent over plain http. If there is no secret, returns an empty
 * token, which results in a 401.
 */
async function signToken({ authSecret }: Config): Promise<string> {
  if (authSecret === undefined) return '';
  const { signJwt } = await import('../../shared/lib/jwt.ts');
  const exp = Math.floor(webClock.now() / 1000) + TOKEN_SECONDS;
  return await signJwt({ sub: 'wakeUrl', scope: 'wake', apps: 'all', exp }, authSecret.reveal());
}
