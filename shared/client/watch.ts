/** Follows a job using a watch token, in a browser or any other runtime. The server side is shared/output/reader.ts. */
import type { SentResult } from '../jobs/job-status.ts';
import { webRandom, webTimer } from '../lib/web-ports.ts';
import type { WatchUpdate } from '../output/reader.ts';
import type { WatchToken } from '../output/tokens.ts';
import { append, describeStatus, NO_OUTPUT, toWatchedJob } from './watched-job.ts';
import type { WatchedJob } from './watched-job.ts';

export type { WatchedJob };

export interface WatchOptions {
  /**
   * Leasehold's base URL, such as `https://shop.example.com/leasehold`. Default: Leasehold's path on the current page's origin.
   * To watch from a different origin, list the page's origin in the app's `watchOrigins`.
   */
  readonly url?: string | undefined;
  /** Fetches a new token for this job from your app when the current token expires. Without this function, an expired token is an error. */
  readonly refresh?: (() => Promise<WatchToken>) | undefined;
  /** Stops watching when aborted. This doesn't cancel the job. */
  readonly signal?: AbortSignal | undefined;
}

/** The error thrown when a job can't be watched. */
export interface WatchError extends Error {
  /** 401 if the token is invalid or has expired. 404 if the job doesn't exist or the URL is wrong. */
  readonly status: number;
}

/**
 * The connection is considered lost after this long without data. The server ends each response within 25 s, so a working
 * connection is never silent for this long.
 */
const SILENCE_MS = 40_000;
/**
 * The server sends the first event immediately. If it doesn't arrive within this time, we assume that a proxy is buffering the
 * response, and ask the server for short responses instead.
 */
const FIRST_EVENT_MS = 5000;

/** See `watch` in lazy-watch.ts. */
export async function* watch<J>(
  { jobId, token: first, path }: WatchToken<J>,
  { url = path, refresh, signal }: WatchOptions = {},
): AsyncGenerator<WatchedJob<SentResult<J>>, void> {
  const address = getAddress(url);
  const stop = new AbortController();
  let request = stop;
  let wake: (() => void) | undefined;
  const onReturn = (): void => wake?.();
  signal?.addEventListener('abort', () => (request.abort(), onReturn()), stop);
  // Reconnect immediately when the user returns to the tab or comes back online, because they expect fresh data.
  for (const event of ['focus', 'online'])
    (globalThis as Partial<EventTarget>).addEventListener?.(event, onReturn, stop);

  let output = NO_OUTPUT;
  let token = first;
  let cursor = '';
  let shown = '';
  let failures = 0;
  let isNew = false;
  let cancelTimer: (() => void) | undefined;
  const restartTimer = (fire: () => void, ms: number): void => {
    cancelTimer?.();
    cancelTimer = webTimer.after(ms, fire);
  };
  try {
    while (!signal?.aborted) {
      let retryMs: number | undefined;
      request = new AbortController();
      try {
        const onSilence = (): void => {
          if (!cursor) address.search = 'buffered=true';
          request.abort();
        };
        restartTimer(onSilence, cursor || address.search ? SILENCE_MS : FIRST_EVENT_MS);
        const headers = { authorization: `Bearer ${token}`, 'last-event-id': cursor };
        const response = await fetch(address, { headers, signal: request.signal });
        const { status, body } = response;
        if (status === 401 && refresh && !isNew) {
          const renewed = await refresh().catch(toFinal);
          // If `refresh` returned a token for a different job, ignore it, because our cursor is only valid for this job. We then
          // retry with the old token, and the second 401 ends the watch.
          if (renewed?.jobId === jobId) token = renewed.token;
          isNew = true;
          continue;
        }
        isNew = false;
        if (status >= 500 || status === 429) throw new Error();
        if (!body || !response.headers.get('content-type')?.includes('event-stream')) {
          const problem = (await response.json().catch(() => ({}))) as { detail?: string };
          const message = problem.detail ?? `Leasehold is not at ${url}. Pass the correct "url".`;
          throw Object.assign(new Error(message), { status: response.ok ? 404 : status });
        }
        const reader = body.pipeThrough(new TextDecoderStream()).getReader();
        for (let rest = '', part; !(part = await reader.read()).done;) {
          restartTimer(onSilence, SILENCE_MS);
          const events = (rest + part.value).split('\n\n');
          rest = events.pop() ?? '';
          for (const event of events) {
            const [, retry, id = '', data] =
              /^(?:retry: (\d+)|id: (\w+)\ndata: (.*))/s.exec(event) ?? [];
            if (retry) retryMs = Number(retry);
            if (!data) continue;
            const update = JSON.parse(data) as WatchUpdate;
            output = append(output, update);
            cursor = id;
            failures = 0;
            const now = id + describeStatus(update);
            if (update.more || now === shown) continue;
            shown = now;
            yield toWatchedJob(output, update);
            if (/succeeded|cancelled|dead/.test(update.state)) return;
          }
        }
      } catch (error) {
        // An error without an HTTP status means that the connection was lost. Ignore it, because the next request resumes from
        // the cursor.
        if ((error as Partial<WatchError>).status) throw error;
      } finally {
        request.abort();
      }
      retryMs ??= Math.min(250 * 2 ** failures++, 10_000) * (0.5 + webRandom.next() / 2);
      if (!signal?.aborted) await new Promise<void>((end) => restartTimer((wake = end), retryMs));
    }
  } finally {
    cancelTimer?.();
    stop.abort();
  }
}

/**
 * Builds the watch URL. Outside a browser, a relative URL can't work, so we throw right away. Otherwise the failed request would
 * look like a lost connection, and we would retry forever.
 */
function getAddress(url: string): URL {
  const page = (globalThis as { location?: { href: string } }).location?.href;
  if (!page && !/^https?:/.test(url))
    throw new TypeError('Outside of a browser, pass an absolute "url".');
  return new URL(`${url.replace(/\/$/, '')}/v1/watch`, page);
}

/**
 * Turns an error from `refresh` into a fatal one that stops the watch. A `TypeError` stays retryable, because that is what
 * `fetch` throws when the network is down.
 */
function toFinal(cause: unknown): never {
  if (cause instanceof TypeError) throw cause;
  throw Object.assign(new Error('"refresh" failed.', { cause }), { status: 401 });
}
