/**
 * Reads a turn's answer from its job. Used both in the browser and on the server. See `chat.ts` for an overview.
 *
 * The job writes the SDK's chunks to its `ui` stream, one per line (`answer.ts`). A retry can change that stream in two ways:
 * - It may repeat lines. We skip the repeats, because `useChat` must receive each chunk only once.
 * - It deletes the lines of any work that it reruns. `useChat` can't drop individual chunks, so we tell it to drop everything
 *   since the last `start-step`, and then resend the lines that still exist.
 */
import type { DynamicToolUIPart, FinishReason, ToolUIPart, UIMessage, UIMessageChunk } from 'ai';

import type { WatchedJob } from '../../shared/client/watch.ts';
import type { WatchToken } from '../../shared/output/tokens.ts';

export const UI_STREAM = 'ui';
const FAILED = 'The response could not be generated.';

type Part = UIMessage['parts'][number];

/** Identifies a turn's job and the message that the job writes. */
export interface Turn {
  readonly token: WatchToken;
  readonly messageId: string;
  /** The chat's version after this turn. */
  readonly version: number;
}

/**
 * The fields that Leasehold adds to each answer's `metadata`, next to your own.
 *
 * @experimental
 */
export interface ChatMetadata {
  /** The id of the last job that wrote to this message. */
  readonly turn: string;
  /** Set only if the answer is incomplete: `cancelled` if it was stopped, or `dead` if it failed. */
  readonly ended?: 'cancelled' | 'dead';
}

/**
 * The result of a turn's job. It includes the saved metadata, because `messageMetadata` may return a different value in each
 * attempt.
 */
export interface TurnResult {
  readonly finishReason: FinishReason;
  readonly metadata?: unknown;
}

/**
 * One line of the stream. `source` and `count` together identify the line, and numbers start at 1.
 * - `call` says which model call the line belongs to.
 * - `source` names a series of related lines, such as the updates to one data part.
 * - `count` is the line's position in that series.
 */
export type Line = [call: number, source: string, count: number, chunk: UIMessageChunk | Patch];

/**
 * A diff against the JSON of the previous chunk with the same `source`. To apply it, keep the first `start` and last `end`
 * characters, and put `text` between them.
 */
type Patch = [start: number, text: string, end: number];

export function toPatch(before: string, after: string): Patch {
  const most = Math.min(before.length, after.length);
  let [start, end] = [0, 0];
  while (start < most && before[start] === after[start]) start += 1;
  while (start + end < most && before.at(-1 - end) === after.at(-1 - end)) end += 1;
  return [start, after.slice(start, after.length - end), end];
}

export function toStartChunk(jobId: string, messageId: string): UIMessageChunk {
  return { type: 'start', messageId, messageMetadata: { turn: jobId } satisfies ChatMetadata };
}

export function isToolOutput(
  chunk: UIMessageChunk,
): chunk is Extract<UIMessageChunk, { type: `tool-output-${string}` }> {
  return chunk.type.startsWith('tool-output-');
}

export function isPreliminary(chunk: UIMessageChunk | Part): boolean {
  return 'preliminary' in chunk && chunk.preliminary === true;
}

export function isTransient(chunk: UIMessageChunk): boolean {
  return 'transient' in chunk && chunk.transient === true;
}

/**
 * Yields a turn's chunks, excluding the start chunk, until its job ends.
 *
 * @param last the last message in the history. A turn that follows approvals continues this message
 */
export async function* readTurn(
  updates: AsyncIterable<WatchedJob>,
  last: UIMessage | undefined,
): AsyncGenerator<UIMessageChunk, void> {
  const lines = new LineReader(last?.role === 'assistant' ? last.parts : []);
  for await (const { state, texts, truncated, result } of updates) {
    yield* lines.read(texts[UI_STREAM] ?? '');
    if (state === 'cancelled' || state === 'dead') yield* interrupt(state, lines.errorText);
    if (state !== 'succeeded') continue;
    const { finishReason, metadata } = (result ?? {}) as Partial<TurnResult>;
    if (truncated || finishReason === undefined)
      yield { type: 'error', errorText: 'This page is not up to date. Please reload.' };
    else yield { type: 'finish', finishReason, messageMetadata: metadata };
  }
}

export function* interrupt(
  ended: ChatMetadata['ended'],
  errorText = FAILED,
): Generator<UIMessageChunk> {
  // The `interrupted` reason stops `useChat` from automatically resending approvals.
  yield { type: 'finish', finishReason: 'interrupted', messageMetadata: { ended } };
  if (ended === 'dead') yield { type: 'error', errorText };
}

class LineReader {
  /** The text that the app's `onError` returned for the latest error. */
  errorText: string | undefined;
  /**
   * If this job continues an existing message, these are that message's parts after its last `step-start`. A retry can make us
   * send `reset-step` before our first model call. `useChat` then drops these parts too, so we keep them to resend.
   */
  readonly #earlier: readonly Part[];
  /** The complete lines received so far. */
  #text = '';
  #call = 0;
  /** The ids of all lines passed to `useChat`. `#inLastStep` holds only the lines since the last `start-step`. */
  readonly #passed = new Set<string>();
  readonly #inLastStep = new Set<string>();
  /**
   * The JSON of the latest chunk in each series of lines, keyed by the line's `source`. The next line in the series may be a diff
   * against this JSON.
   */
  readonly #bases = new Map<string, { readonly count: number; readonly json: string }>();

  constructor(parts: readonly Part[]) {
    this.#earlier = parts.slice(parts.findLastIndex(({ type }) => type === 'step-start') + 1);
  }

  *read(text: string): Generator<UIMessageChunk> {
    const start = text.startsWith(this.#text) ? this.#text.length : 0;
    this.#text = text.slice(0, text.lastIndexOf('\n') + 1);
    const lines = this.#text.slice(start).split('\n').flatMap(parseLine);
    if (start === 0) yield* this.#startOver(new Set(lines.map(toName)));
    for (const line of lines) yield* this.#take(line);
  }

  *#startOver(left: ReadonlySet<string>): Generator<UIMessageChunk> {
    this.errorText = undefined;
    if ([...this.#inLastStep].every((name) => left.has(name))) return;
    for (const name of this.#inLastStep) this.#passed.delete(name);
    this.#inLastStep.clear();
    yield { type: 'reset-step' };
    if (this.#call === 0) yield* this.#earlier.flatMap(toChunks);
  }

  *#take(line: Line): Generator<UIMessageChunk> {
    const [call] = line;
    const chunk = this.#toChunk(line);
    if (chunk?.type === 'error') this.errorText = chunk.errorText;
    if (chunk === undefined || chunk.type === 'error') return;
    // A transient part goes to the app's `onData` callback and can't be taken back. Include its content in the deduplication key,
    // so that a retry delivers the part again only if it changed.
    const name =
      toName(line) + (isTransient(chunk) && chunk === line[3] ? JSON.stringify(chunk) : '');
    const hasResult = isToolOutput(chunk) && this.#passed.has(`${call} ${chunk.toolCallId} 1`);
    if (this.#passed.has(name) || (hasResult && isPreliminary(chunk))) return;
    if (call > this.#call) {
      this.#call = call;
      this.#inLastStep.clear();
      yield { type: 'start-step' };
    }
    this.#passed.add(name);
    if (!isTransient(chunk)) this.#inLastStep.add(name);
    if (chunk.type !== 'start-step') yield chunk;
  }

  /**
   * Returns the line's chunk. Returns undefined if the line is a patch, but the line that it builds on is missing. That only
   * happens with a tool's preliminary results, and is harmless because the final result is sent in full.
   */
  #toChunk([, source, count, chunk]: Line): UIMessageChunk | undefined {
    if (!Array.isArray(chunk)) return chunk;
    const base = count === 1 ? { count: 0, json: '' } : this.#bases.get(source);
    if (base?.count !== count - 1) return undefined;
    const [start, text, end] = chunk;
    const json = base.json.slice(0, start) + text + base.json.slice(base.json.length - end);
    this.#bases.set(source, { count, json });
    return JSON.parse(json) as UIMessageChunk;
  }
}

function toName([, source, count]: Line): string {
  return `${source} ${count}`;
}

/** Converts a saved part back into chunks, which are the only way for a transport to pass a part to `useChat`. */
export function toChunks(part: Part): UIMessageChunk[] {
  if (part.type === 'step-start') return [{ type: 'start-step' }];
  if ('toolCallId' in part) return toToolChunks(part);
  if (part.type !== 'text' && part.type !== 'reasoning') return [{ ...part } as UIMessageChunk];
  const { type, text: delta, state, ...rest } = part;
  const phases = state === 'streaming' ? ['start', 'delta'] : ['start', 'delta', 'end'];
  return phases.map(
    (phase) => ({ id: '', ...rest, type: `${type}-${phase}`, delta }) as UIMessageChunk,
  );
}

function toToolChunks(part: ToolUIPart | DynamicToolUIPart): UIMessageChunk[] {
  const { type, state, approval, callProviderMetadata: providerMetadata, ...rest } = part;
  const call = { toolName: type.slice('tool-'.length), dynamic: type === 'dynamic-tool', ...rest };
  const { id: approvalId, requestReason, descriptor, ...response } = approval ?? { id: '' };
  const ids = { approvalId, toolCallId: part.toolCallId };
  const isStreaming = state === 'input-streaming';
  return [
    { ...call, type: isStreaming ? 'tool-input-start' : 'tool-input-available', providerMetadata },
    isStreaming &&
      part.rawInput && { ...ids, type: 'tool-input-delta', inputTextDelta: part.rawInput },
    approval && {
      ...response,
      ...ids,
      type: 'tool-approval-request',
      reason: requestReason,
      approvalDescriptor: descriptor,
    },
    approval?.approved !== undefined && { ...response, ...ids, type: 'tool-approval-response' },
    state.startsWith('output-') && {
      ...call,
      type: `tool-${state}`,
      providerMetadata: 'resultProviderMetadata' in part ? part.resultProviderMetadata : undefined,
    },
  ].filter(Boolean) as UIMessageChunk[];
}

/** Parses a line, skipping it if a crash truncated it. The next attempt writes that line again. */
function parseLine(line: string): Line[] {
  try {
    return line === '' ? [] : [JSON.parse(line) as Line];
  } catch {
    return [];
  }
}

export function toStream<Value>(
  values: Iterator<Value> | AsyncIterator<Value>,
): ReadableStream<Value> {
  return new ReadableStream({
    pull: async (controller) => {
      const next = await values.next();
      if (next.done === true) controller.close();
      else controller.enqueue(next.value);
    },
    cancel: () => void values.return?.(),
  });
}
