/** Follows one job with a watch token, in a browser or anywhere else. shared/output/reader.ts is the other end. */
import type { JobProgress, JobResult } from '../jobs/job-status.ts';
import { decode } from '../lib/values.ts';
import { webRandom, webTimer } from '../lib/web-ports.ts';
import type { WatchUpdate } from '../output/reader.ts';
import type { WatchToken } from '../output/tokens.ts';

/** A full snapshot of a job. Each snapshot replaces the previous one, so you can render it without merging. */
export interface WatchedJob<Result = unknown> {
  /** The job's state. No updates follow `succeeded`, `cancelled` or `dead`. */
  readonly state: WatchUpdate['state'];
  /** What a pending job waits for, such as `question`, `signal`, `sleep`, or `time` before a retry. */
  readonly waitingFor: WatchUpdate['waiting_for'];
  /** The last value of `ctx.progress`. */
  readonly progress: JobProgress | null;
  /** All strings from `ctx.stream(text)`, joined. If a step runs again, its earlier text is removed. */
  readonly text: string;
  /** The joined strings from `ctx.stream(text, name)`, by name. */
  readonly texts: Readonly<Partial<Record<string, string>>>;
  /** The values of `ctx.stream(value, name)` that aren't strings, by name, as JSON. */
  readonly streams: Readonly<Partial<Record<string, readonly unknown[]>>>;
  /** Whether something was dropped: the job has streamed more than 4 MiB, or a value that cannot be stored. */
  readonly truncated: boolean;
  /** What `run` returned. Undefined until the job has succeeded. */
  readonly result: Result | undefined;
}

export interface WatchOptions {
  /**
   * The address of Leasehold, such as `https://shop.example.com/leasehold`. Default: its path on the origin of this page. The
   * app must name any other origin in `watchOrigins`.
   */
  readonly url?: string | undefined;
  /** Fetches a new token for this job from your app when the current token expires. Without this function, an expired token is an error. */
  readonly refresh?: (() => Promise<WatchToken>) | undefined;
  /** Ends the iteration, but not the job. */
  readonly signal?: AbortSignal | undefined;
}

/** Why a job cannot be watched. */
export interface WatchError extends Error {
  /** 401: the token is not valid, or has expired. 404: the job does not exist, or the address is wrong. */
  readonly status: number;
}

/** A response lasts at most 25 s. After this silence, its connection counts as lost. */
const SILENCE_MS = 40_000;
/** The first event is sent at once. If it takes longer, a proxy holds responses back until they end, so we ask for short ones. */
const FIRST_EVENT_MS = 5000;

/** See `watch` in lazy-watch.ts. */
export async function* watch<J>(
  { jobId, token: first, path }: WatchToken<J>,
  { url = path, refresh, signal }: WatchOptions = {},
): AsyncGenerator<WatchedJob<JobResult<J>>, void> {
  const address = getAddress(url);
  const stop = new AbortController();
  let request = stop;
  let wake: (() => void) | undefined;
  const onReturn = (): void => wake?.();
  signal?.addEventListener('abort', () => (request.abort(), onReturn()), stop);
  // People come back to a tab when they expect news, so that ends a long pause.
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
          // The cursor would not fit another job. With the old token, the next request ends in an error.
          if (renewed?.jobId === jobId) token = renewed.token;
          isNew = true;
          continue;
        }
        isNew = false;
        if (status >= 500 || status === 429) throw new Error();
        if (!body || !response.headers.get('content-type')?.includes('event-stream')) {
          const problem = (await response.json().catch(() => ({}))) as { detail?: string };
          const message = problem.detail ?? `Leasehold is not at ${url}. Pass its "url".`;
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
            const { state, waiting_for: waitingFor, progress } = update;
            output = append(output, update);
            cursor = id;
            failures = 0;
            const now = JSON.stringify([id, state, waitingFor, progress]);
            if (update.more || now === shown) continue;
            shown = now;
            yield toWatchedJob(output, update);
            if (/succeeded|cancelled|dead/.test(state)) return;
          }
        }
      } catch (error) {
        // A lost connection is no error. The next request continues at the cursor.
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

/** Outside of a browser, a path alone would fail like a lost connection, and be tried for ever. */
function getAddress(url: string): URL {
  const page = (globalThis as { location?: { href: string } }).location?.href;
  if (!page && !/^https?:/.test(url)) throw new TypeError('Outside of a browser, pass the "url".');
  return new URL(`${url.replace(/\/$/, '')}/v1/watch`, page);
}

/** `fetch` throws a `TypeError` without a network, and then `refresh` is tried again. Its other errors end the watching. */
function toFinal(cause: unknown): never {
  if (cause instanceof TypeError) throw cause;
  throw Object.assign(new Error('"refresh" failed.', { cause }), { status: 401 });
}

type Output = Pick<WatchedJob, 'text' | 'texts' | 'streams' | 'truncated'>;

export const NO_OUTPUT: Output = { text: '', texts: {}, streams: {}, truncated: false };

export function toWatchedJob(output: Output, update: WatchUpdate): WatchedJob<never> {
  const { state, waiting_for: waitingFor, progress } = update;
  const result = (decode(update.result, update.result_types) ?? undefined) as never;
  return { state, waitingFor, progress, ...output, result };
}

/** Copies what changes, so that React notices. */
export function append(before: Output, { reset, chunks }: WatchUpdate): Output {
  let { text, texts, streams, truncated } = reset ? NO_OUTPUT : before;
  const added = new Map<string, unknown[]>();
  for (const { stream, value } of chunks) {
    if (value === undefined) truncated = true;
    else if (stream === 'text' && typeof value === 'string') text += value;
    else if (typeof value === 'string')
      texts = {
        ...texts,
        [stream]: (typeof texts[stream] === 'string' ? texts[stream] : '') + value,
      };
    else if (!added.get(stream)?.push(value)) added.set(stream, [value]);
  }
  for (const [name, values] of added) {
    const earlier: unknown = streams[name];
    streams = { ...streams, [name]: Array.isArray(earlier) ? earlier.concat(values) : values };
  }
  return { text, texts, streams, truncated };
}
