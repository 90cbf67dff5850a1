/** `wakeUrl`: a process without a worker sends its wake-ups to `POST /v1/wake` of another process or host. */
import type { Platform, WakeUp } from '../../../shared/dispatch/platform.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { errorFields } from '../../../shared/lib/errors.ts';
import { signJwt } from '../../../shared/lib/jwt.ts';
import { MAX_WAKE_QUEUES, WAKE_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import type { Logger } from '../../../shared/lib/ports.ts';
import { settingError } from '../../../shared/lib/settings.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { getDevToken } from '../../app/leasehold.ts';

/** Marks these requests. A process that would forward one again rejects it, because it might go round for ever. */
export const FORWARDED = 'leasehold-forwarded';
const TOKEN_SECONDS = 60;
const ADVICE =
  "wakeUrl must point to Leasehold's path in an app that runs jobs, and both apps need the same LEASEHOLD_AUTH_SECRET.";

/**
 * One request is on its way at a time, and the wake-ups of that time share the next one. A failure is logged, once until the
 * next success. The jobs then start with the next poll.
 *
 * @throws {LeaseholdError} `config_invalid` if `wakeUrl` is no URL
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
      // The server may have closed an idle connection just now, so try twice.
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
    // Any named queue also runs the dispatcher, which finds the others.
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

/** It may travel over plain http, so it can only wake. Without a secret it is empty, and the response says 401. */
async function signToken({ authSecret }: Config): Promise<string> {
  if (authSecret === undefined) return '';
  const exp = Math.floor(webClock.now() / 1000) + TOKEN_SECONDS;
  return await signJwt({ sub: 'wakeUrl', scope: 'wake', apps: 'all', exp }, authSecret.reveal());
}
