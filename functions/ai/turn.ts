/**
 * Reads the answer of one turn from its job, in the browser and on the server. `chat.ts` has the overview.
 *
 * The job writes the SDK's chunks to its stream `ui`, one on each line. Lines vanish when a step runs again, and the result of a
 * tool may come twice. `useChat` must get each chunk once, and can only take back its last step.
 */
import type { FinishReason, UIMessageChunk } from 'ai';

import type { WatchedJob } from '../../shared/client/watch.ts';
import type { WatchToken } from '../../shared/output/tokens.ts';

export const UI_STREAM = 'ui';

/** One job, and the message that it writes. */
export interface Turn {
  readonly token: WatchToken;
  readonly messageId: string;
  /** That of the chat after this turn. */
  readonly version: number;
}

/** The `metadata` of each answer. */
export interface ChatMetadata {
  /** The id of the last job that has written to it. */
  readonly turn: string;
  /** Only if the answer is incomplete: it was stopped, or has failed. */
  readonly ended?: 'cancelled' | 'dead';
}

/**
 * `call` counts the model's calls from 1. `run` is the fencing token of the attempt that has made this call. It is null for a
 * result of a tool that an earlier attempt or job has asked for.
 */
export type Line = [call: number, run: string | null, chunk: UIMessageChunk];

export function toStartChunk(jobId: string, messageId: string): UIMessageChunk {
  return { type: 'start', messageId, messageMetadata: { turn: jobId } satisfies ChatMetadata };
}

export function isToolOutput(
  chunk: UIMessageChunk,
): chunk is Extract<UIMessageChunk, { type: `tool-output-${string}` }> {
  return chunk.type.startsWith('tool-output-');
}

/** Yields the chunks of a turn, from its start until its job has ended. */
export async function* readTurn(
  jobId: string,
  messageId: string,
  updates: AsyncIterable<WatchedJob>,
): AsyncGenerator<UIMessageChunk, void> {
  const lines = new LineReader();
  yield toStartChunk(jobId, messageId);
  for await (const { state, texts, truncated, result } of updates) {
    yield* lines.read(texts[UI_STREAM] ?? '');
    // With `interrupted`, useChat sends no approval again by itself.
    if (state === 'cancelled' || state === 'dead')
      yield { type: 'finish', finishReason: 'interrupted', messageMetadata: { ended: state } };
    if (state === 'dead') yield { type: 'error', errorText: 'The answer has failed.' };
    if (state !== 'succeeded') continue;
    if (truncated || result === undefined)
      yield { type: 'error', errorText: 'This page is not up to date. Please reload.' };
    else yield { type: 'finish', finishReason: result as FinishReason };
  }
}

class LineReader {
  /** The whole lines so far. */
  #text = '';
  /** By call and run: how many lines that text has, and how many were passed on. */
  readonly #found = new Map<string, number>();
  readonly #passed = new Map<string, number>();
  /** By call and id: the tool calls whose result was passed on. */
  readonly #results = new Set<string>();
  /** The step that the page shows last. It has no key once it is taken back. */
  #last: { readonly call: number; key: string | undefined } = { call: 0, key: undefined };

  *read(text: string): Generator<UIMessageChunk> {
    const start = text.startsWith(this.#text) ? this.#text.length : 0;
    if (start === 0) this.#found.clear();
    this.#text = text.slice(0, text.lastIndexOf('\n') + 1);
    for (const line of this.#text.slice(start).split('\n').flatMap(parseLine))
      yield* this.#take(line);
    if (this.#last.key !== undefined && !this.#found.has(this.#last.key)) yield this.#takeBack();
  }

  *#take([call, run, chunk]: Line): Generator<UIMessageChunk> {
    const key = `${call} ${run}`;
    const count = (this.#found.get(key) ?? 0) + 1;
    this.#found.set(key, count);
    const result = isToolOutput(chunk) ? `${call} ${chunk.toolCallId}` : '';
    if (run === null ? this.#results.has(result) : count <= (this.#passed.get(key) ?? 0)) return;
    this.#passed.set(key, count);
    this.#results.add(result);
    const isStart = chunk.type === 'start-step';
    yield isStart && call === this.#last.call ? this.#takeBack() : chunk;
    if (isStart) this.#last = { call, key };
  }

  #takeBack(): UIMessageChunk {
    this.#last.key = undefined;
    for (const result of this.#results)
      if (result.startsWith(`${this.#last.call} `)) this.#results.delete(result);
    return { type: 'reset-step' };
  }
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
