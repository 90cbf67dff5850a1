/** Turns the updates of a watched job into snapshots. */
import type { ChildCounts, JobProgress } from '../jobs/job-status.ts';
import { decode } from '../lib/values.ts';
import type { WatchUpdate } from '../output/reader.ts';

/** A full snapshot of a job. Each snapshot replaces the previous one, so you can render it without merging. */
export interface WatchedJob<Result = unknown> {
  /** The job's state. No updates follow `succeeded`, `cancelled` or `dead`. */
  readonly state: WatchUpdate['state'];
  /**
   * What the job is waiting for, if it's pending. Examples are `question`, `signal`, `sleep` and `time` (the delay before a
   * retry).
   */
  readonly waitingFor: WatchUpdate['waiting_for'];
  /** The most recent value passed to `ctx.progress`. */
  readonly progress: JobProgress | null;
  /** How far the job's children are, while it waits for them in `ctx.join`. */
  readonly children?: ChildCounts | undefined;
  /** All strings passed to `ctx.stream(text)`, concatenated. If a step runs again, its earlier text is removed. */
  readonly text: string;
  /** The strings passed to `ctx.stream(text, name)`, concatenated and keyed by stream name. */
  readonly texts: Readonly<Partial<Record<string, string>>>;
  /** The non-string values passed to `ctx.stream(value, name)`, in their JSON form and keyed by stream name. */
  readonly streams: Readonly<Partial<Record<string, readonly unknown[]>>>;
  /** True if output was dropped, because the job streamed more than 4 MiB or a value that can't be stored. */
  readonly truncated: boolean;
  /** The return value of `run`. Undefined until the job has succeeded. */
  readonly result: Result | undefined;
}

type Output = Pick<WatchedJob, 'text' | 'texts' | 'streams' | 'truncated'>;

export const NO_OUTPUT: Output = { text: '', texts: {}, streams: {}, truncated: false };

export function toWatchedJob(output: Output, update: WatchUpdate): WatchedJob<never> {
  const { state, waiting_for: waitingFor, progress } = update;
  const result = (decode(update.result, update.result_types) ?? undefined) as never;
  return { state, waitingFor, progress, children: update.children ?? undefined, ...output, result };
}

/** Returns a text that changes whenever a watcher would see something new, apart from the output. */
export function describeStatus({ state, waiting_for, progress, children }: WatchUpdate): string {
  return JSON.stringify([state, waiting_for, progress, children]);
}

/** Applies an update to the output. Changed objects are copied rather than mutated, so that React re-renders. */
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
