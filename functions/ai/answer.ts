/**
 * Collects the answer for one chat turn while streaming it to the browser. `turn.ts` reads that stream. See `chat.ts` for an
 * overview.
 *
 * Every attempt collects all the chunks, because the final attempt has to save the whole answer. The browser, however, must
 * receive each chunk only once, and must drop the chunks of any work that is rerun. Each chunk is one line in the job's stream,
 * and rerunning a step deletes that step's lines. So it matters which step a line belongs to:
 *
 *     the chunk comes from   its line belongs to   what a later attempt does
 *     the model              the model's step      reads the chunk from the stored answer, and doesn't stream it
 *     `writer` in a tool     the tool's step       reads the chunk from the tool's stored result, and doesn't stream it
 *     a tool's result        the model's step      streams the chunk again, because tool results arrive after that step is stored
 *     `writer` elsewhere     no step               reruns that code, and streams the chunk again
 *
 * A chunk that is streamed again normally keeps its `source` and `count` (see `Line`), so the browser can skip it.
 */
import * as sdk from 'ai';
import type {
  TextStreamPart,
  ToolSet,
  UIMessage,
  UIMessageChunk,
  UIMessageStreamOptions,
} from 'ai';

import type { JobContext } from '../../shared/handlers/context.ts';
import { PermanentError } from '../../shared/jobs/errors.ts';
import { jsonTextBytes } from '../../shared/lib/json.ts';
import { MAX_STREAM_BYTES } from '../../shared/lib/limits.ts';
import { createStreamMask, maskTokens } from '../../shared/lib/mask.ts';
import { currentStep } from '../../shared/steps/step-function.ts';
import { Agent } from './agent.ts';
import type { ToolRun, WrittenPart } from './agent.ts';
import { readResult } from './model.ts';
import type { StreamResult } from './model.ts';
import { isPreliminary, isToolOutput, isTransient, toPatch, UI_STREAM } from './turn.ts';
import type { Line } from './turn.ts';

/** Tool results may fill only half of the job's stream, which leaves the rest for text and data parts. */
const MAX_SHOWN_RESULT_BYTES = MAX_STREAM_BYTES / 2;
const NOT_SHOWN = 'The tool ran, but its result is too large to show until you reload.';
/** The size limit for a tool's data parts, which are stored in the tool's step along with its result. */
const MAX_TOOL_DATA_BYTES = 1024 * 1024;

/** The options for the SDK's `toUIMessageStream`, except the ones that start, finish or save a message. */
export type UiOptions<Message extends UIMessage = UIMessage> = Omit<
  UIMessageStreamOptions<Message>,
  | 'originalMessages'
  | 'generateMessageId'
  | `send${'Start' | 'Finish'}`
  | `on${'Step' | ''}${'End' | 'Finish'}`
>;

type Target = Pick<JobContext, 'stream'>;

interface Entry {
  readonly call: number;
  readonly isOfTool: boolean;
  chunk: UIMessageChunk;
}

export class AnswerWriter {
  readonly agent: Agent;
  readonly #ctx: JobContext;
  readonly #jobId: string;
  readonly #options: UiOptions;
  readonly #entries: Entry[] = [];
  /** The parts that tools wrote in earlier attempts. */
  readonly #replayed: WrittenPart[] = [];
  /**
   * The latest item in `#entries` for each data part that has an id. An update can then overwrite that item, so that we don't
   * keep every version of a growing document.
   */
  readonly #updates = new Map<string, Entry>();
  /** The JSON of the last chunk streamed for each `source` (see `Line`). The next chunk is sent as a diff against it. */
  readonly #shown = new Map<string, string>();
  readonly #sources = new Map<string, number>();
  readonly #ids = new Map<string, number>();
  readonly #invalidCalls = new Set<string>();
  readonly #mask = createStreamMask();
  #call = 0;
  #resultBytes = 0;
  #isClosed = false;

  constructor(ctx: JobContext, jobId: string, options: UiOptions) {
    this.#ctx = ctx;
    this.#jobId = jobId;
    this.#options = options;
    this.agent = new Agent(ctx, {
      replay: (parts) => this.#replayed.push(...parts),
      showError: (error, step) => this.showError(error, step),
    });
    // If nothing is reading the SDK's output, a model call streams the provider's raw text itself. That text must never reach the
    // browser. So register as a reader now, without waiting for the app's `answer` callback to return.
    this.agent.readers += 1;
  }

  /** Reads the SDK's stream to the end and returns all of the answer's chunks. */
  async read(result: StreamResult): Promise<UIMessageChunk[]> {
    await readResult(this.agent, result, (part, call) => {
      if (part.type === 'start-step') this.#call += 1;
      if (this.#call > 0 && call === undefined)
        throw new PermanentError('"answer" must pass ai.model(model) to streamText.', {
          code: 'config_invalid',
        });
      for (const chunk of this.#toChunks(part)) this.#add(chunk, call?.step);
    });
    this.#isClosed = true;
    return withReplayed(this.#entries, this.#replayed);
  }

  /** See `ChatWriter`. */
  write(given: UIMessageChunk): void {
    if (!/^(data|source)-/.test(given.type))
      throw new PermanentError(
        `"writer" accepts only data parts and sources, not "${given.type}".`,
        {
          code: 'config_invalid',
        },
      );
    if (this.#isClosed) return;
    // Copy the chunk through JSON, because the app may keep mutating its object and the browser only receives JSON anyway.
    const chunk = JSON.parse(JSON.stringify(given)) as UIMessageChunk;
    const key = 'id' in chunk && !isTransient(chunk) ? `${chunk.type} ${chunk.id}` : undefined;
    const { tool } = this.agent;
    if (!isTransient(chunk)) this.#keep(chunk, key, tool);
    if (tool)
      this.#show(tool.step, this.#toSource(`${tool.step.name} ${key ?? chunk.type}`), chunk, true);
    // If the part has an id, give it a `source` that is unique to this attempt, because the browser skips any line whose `source`
    // and `count` it has already seen. Say attempt 1 sends three updates, and attempt 2 sends only two. If both used the same
    // source, the browser would skip those two. With a unique source, it may apply an update twice, which is harmless.
    else this.#show(this.#ctx, key ? this.#toSource(key) : chunk.type, chunk);
  }

  /** Writes an error chunk to the stream. The browser displays it only if the turn's job dies. */
  showError(error: unknown, target: Target): void {
    const errorText = this.#options.onError?.(error);
    if (errorText !== undefined)
      this.#show(target, this.#toSource('error'), { type: 'error', errorText });
  }

  /**
   * Converts a stream part to UI chunks. Unlike the SDK's `toUIMessageStream`, this is synchronous, so the chunks are ready
   * before the model call's step ends.
   */
  *#toChunks(part: TextStreamPart<ToolSet>): Generator<UIMessageChunk> {
    if (part.type === 'ping') return;
    const { messageMetadata: getMetadata, ...options } = this.#options;
    const messageMetadata = getMetadata?.({ part }) ?? undefined;
    if (part.type === 'tool-call' && part.invalid) this.#invalidCalls.add(part.toolCallId);
    const isReported =
      part.type === 'tool-error' &&
      !part.providerExecuted &&
      this.#invalidCalls.delete(part.toolCallId);
    const { tools } = this.agent;
    const chunk =
      !isReported &&
      sdk.toUIMessageChunk(part, { sendSources: true, ...options, tools, sendStart: false });
    if (chunk) {
      // Replace the SDK's approval ids and part ids, which are random and would differ in the next attempt.
      if ('approvalId' in chunk)
        chunk.approvalId = `${this.#jobId}/${toNumber(this.#ids, chunk.approvalId)}`;
      if ('id' in chunk) chunk.id = String(toNumber(this.#ids, chunk.id ?? ''));
      yield chunk;
    }
    if (messageMetadata !== undefined) yield { type: 'message-metadata', messageMetadata };
  }

  /** @param step the model call's step, or undefined if the call was made in an earlier attempt or turn */
  #add(chunk: UIMessageChunk, step: Target | undefined): void {
    const [call, target] = [this.#call, step ?? this.#ctx];
    if (isToolOutput(chunk)) {
      const source = `${call} ${chunk.toolCallId}`;
      this.#collect({ call, chunk, isOfTool: !('providerExecuted' in chunk) }, source);
      if (isPreliminary(chunk)) this.#show(target, this.#toSource(source), chunk, true);
      else this.#show(target, source, this.#limit(chunk));
      return;
    }
    this.#collect({ call, chunk, isOfTool: false });
    // Don't stream finish or abort chunks. The browser's stream should end when the job does, after the answer is saved.
    if (chunk.type.startsWith('finish') || chunk.type === 'abort') return;
    if (step || chunk.type === 'message-metadata')
      this.#show(target, this.#toSource('model'), chunk);
  }

  #keep(chunk: UIMessageChunk, key: string | undefined, tool: ToolRun | undefined): void {
    const call = this.#call;
    const step = currentStep.get()?.name;
    if (tool) {
      const slot = key ?? tool.parts.size;
      const order = [Number(this.#ctx.fencingToken), this.agent.count('/part')] as const;
      const before = tool.parts.get(slot);
      const bytes = tool.bytes + jsonTextBytes(chunk) - (before ? jsonTextBytes(before.chunk) : 0);
      if (bytes > MAX_TOOL_DATA_BYTES)
        throw new PermanentError(
          "A tool's data parts are limited to 1 MiB. Store larger data in your own table.",
          { code: 'tool_result_too_large' },
        );
      tool.bytes = bytes;
      tool.parts.set(slot, { call, order, ...before, chunk });
    } else if (step !== undefined && !this.agent.modelSteps.has(step)) {
      const message = `A retry would skip step "${step}" and lose this part. Return the data from the step, and write the part afterward.`;
      throw new PermanentError(message, { code: 'invalid_step' });
    }
    this.#collect({ call, chunk, isOfTool: tool !== undefined }, key);
  }

  #collect(entry: Entry, key?: string): void {
    const before = key === undefined ? undefined : this.#updates.get(key);
    // Replace the part's previous version only if both versions come from tools that the same model call requested. Otherwise
    // keep both, because `withReplayed` may have to insert an earlier attempt's update between them.
    if (before?.call === entry.call && before.isOfTool && entry.isOfTool)
      before.chunk = entry.chunk;
    else {
      this.#entries.push(entry);
      if (key !== undefined) this.#updates.set(key, entry);
    }
  }

  #limit(chunk: UIMessageChunk): UIMessageChunk {
    if (chunk.type !== 'tool-output-available') return chunk;
    // Measure the chunk the way the database will. It treats the chunk's JSON as a string, so the size includes a second round of
    // escaping.
    const bytes = this.#resultBytes + jsonTextBytes(JSON.stringify(chunk));
    if (bytes > MAX_SHOWN_RESULT_BYTES)
      return { type: 'tool-output-error', toolCallId: chunk.toolCallId, errorText: NOT_SHOWN };
    this.#resultBytes = bytes;
    return chunk;
  }

  /**
   * Returns a short id for a series of lines (`source` in `Line`). It includes the fencing token, so it is unique to this
   * attempt.
   */
  #toSource(name: string): string {
    return `${this.#ctx.fencingToken}.${toNumber(this.#sources, name)}`;
  }

  /**
   * @param asPatch write only the difference from the source's previous chunk, because full copies of a changing document would
   * fill up the stream
   */
  #show(target: Target, source: string, chunk: UIMessageChunk, asPatch = false): void {
    const line: Line = [
      this.#call,
      source,
      this.agent.count(`/line ${source}`),
      this.#maskDelta(chunk),
    ];
    if (asPatch) {
      const json = maskTokens(JSON.stringify(line[3]));
      line[3] = toPatch(this.#shown.get(source) ?? '', json);
      this.#shown.set(source, json);
    }
    // The leading newline terminates any partial line left by a crash.
    target.stream(`\n${JSON.stringify(line)}\n`, UI_STREAM);
  }

  /**
   * Masks secret tokens, such as those in signal URLs, before they are written to the stream. A model may spread a token over
   * many deltas, and each delta gets its own line. Code that reads those lines later couldn't recognize the token, so we have to
   * mask it here.
   */
  #maskDelta(chunk: UIMessageChunk): UIMessageChunk {
    const mask = this.#mask;
    if (chunk.type === 'tool-input-delta')
      return { ...chunk, inputTextDelta: mask(chunk.toolCallId, chunk.inputTextDelta) };
    if ('data' in chunk && chunk.transient && typeof chunk.data === 'string')
      return { ...chunk, data: mask(chunk.type, chunk.data) };
    return 'delta' in chunk ? { ...chunk, delta: mask(chunk.type + chunk.id, chunk.delta) } : chunk;
  }
}

/**
 * Merges this attempt's chunks with the parts that tools wrote in earlier attempts, in the order that the browser shows them. The
 * old parts keep their original order. Within each model call, they come before any new parts from tools.
 */
function withReplayed(
  entries: readonly Entry[],
  replayed: readonly WrittenPart[],
): UIMessageChunk[] {
  const left = replayed.toSorted(({ order: a }, { order: b }) => a[0] - b[0] || a[1] - b[1]);
  const chunks: UIMessageChunk[] = [];
  for (const { call, isOfTool, chunk } of entries) {
    while (left[0] && left[0].call <= (isOfTool ? call : call - 1))
      chunks.push((left.shift() as WrittenPart).chunk);
    chunks.push(chunk);
  }
  return [...chunks, ...left.map(({ chunk }) => chunk)];
}

function toNumber(numbers: Map<string, number>, name: string): number {
  const number = numbers.get(name) ?? numbers.size;
  numbers.set(name, number);
  return number;
}
