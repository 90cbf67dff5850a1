/**
 * Reads the answer of one turn from its job, in the browser and on the server. `chat.ts` has the overview.
 *
 * The job writes the SDK's chunks to its stream `ui`, one on each line (`answer.ts`). Lines vanish when their work runs again, and
 * some come twice. `useChat` must get each chunk once, and can only take back its whole last step. So if a line of that step
 * vanishes, the reader takes the step back, and builds it again from the lines that are left.
 */
import type { DynamicToolUIPart, FinishReason, ToolUIPart, UIMessage, UIMessageChunk } from 'ai';

import type { WatchedJob } from '../../shared/client/watch.ts';
import type { WatchToken } from '../../shared/output/tokens.ts';

export const UI_STREAM = 'ui';
const FAILED = 'The response could not be generated.';

type Part = UIMessage['parts'][number];

/** One job, and the message that it writes. */
export interface Turn {
  readonly token: WatchToken;
  readonly messageId: string;
  /** That of the chat after this turn. */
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
  /** Only if the answer is incomplete: it was stopped, or has failed. */
  readonly ended?: 'cancelled' | 'dead';
}

/** The result of a turn's job. `metadata` is the saved one, since `messageMetadata` may return another in each attempt. */
export interface TurnResult {
  readonly finishReason: FinishReason;
  readonly metadata?: unknown;
}

/** `call` counts the model's calls from 1. `count` counts the lines of a source from 1, and both together name the line. */
export type Line = [call: number, source: string, count: number, chunk: UIMessageChunk | Patch];

/** The JSON of a chunk: so many characters from the start and the end of the source's last one, with a text between them. */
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
 * Yields the chunks of a turn after its start chunk, until its job has ended.
 *
 * @param last the last message of the history. After approvals, the turn continues it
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
  // With `interrupted`, useChat sends no approval again by itself.
  yield { type: 'finish', finishReason: 'interrupted', messageMetadata: { ended } };
  if (ended === 'dead') yield { type: 'error', errorText };
}

class LineReader {
  /** What the app's `onError` has made of the last error. */
  errorText: string | undefined;
  /** The last step of the message that this turn continues. It is the page's last step until the first call of the model. */
  readonly #earlier: readonly Part[];
  /** The whole lines so far. */
  #text = '';
  #call = 0;
  /** The names of the lines that the page has, and of those among them that are in its last step. */
  readonly #passed = new Set<string>();
  readonly #inLastStep = new Set<string>();
  /** By source: what its next patch refers to. */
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
    // `onData` cannot take a transient part back, so it gets one again only if that differs.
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

  /** Undefined if the line before a patch is missing. That happens only to preliminary results, and the final one is whole. */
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

/** Returns chunks from which `useChat` builds this part. A transport has no other way to give it a saved one. */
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

/** A crash may cut a long line. The next attempt writes it again. */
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
