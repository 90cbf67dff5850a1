/**
 * Collects the answer of one turn, and shows it to the page meanwhile. `turn.ts` reads it, and `chat.ts` has the overview.
 *
 * Each attempt collects all chunks, because the last one saves them. The page must get each once, and lose those of work that
 * runs again. So where a chunk is written depends on its origin:
 *
 *     origin               its line belongs to   a later attempt
 *     the model            the model's step      gets it from the stored answer, and does not show it
 *     `writer` in a tool   the tool's step       gets it from the tool's stored result, and does not show it
 *     the result of a tool the model's step      shows it again under the same name, because it comes after the step is stored
 *     `writer` elsewhere   no step               runs that code again, and shows it under the same name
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

/** Results of tools leave the other half of the job's stream to the words and the data parts. */
const MAX_SHOWN_RESULT_BYTES = MAX_STREAM_BYTES / 2;
const NOT_SHOWN = 'The tool ran, but its result is too large to show until you reload.';
/** They are stored in the tool's step, beside its result. */
const MAX_TOOL_DATA_BYTES = 1024 * 1024;

/** The options of the SDK's `toUIMessageStream`, without those that begin, end or save a message. */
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
  /** What tools have written in earlier attempts. */
  readonly #replayed: WrittenPart[] = [];
  /** The latest entry of each data part that has an id, so that a growing document is not kept a thousand times. */
  readonly #updates = new Map<string, Entry>();
  /** By source: the JSON that a patch refers to. */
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
    // The page must never get the provider's own words, also not while `answer` prepares.
    this.agent.readers += 1;
  }

  /** Reads the SDK's stream to its end, and returns all chunks of the answer. */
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
    // The app may go on changing its object, and the page gets only JSON.
    const chunk = JSON.parse(JSON.stringify(given)) as UIMessageChunk;
    const key = 'id' in chunk && !isTransient(chunk) ? `${chunk.type} ${chunk.id}` : undefined;
    const { tool } = this.agent;
    if (!isTransient(chunk)) this.#keep(chunk, key, tool);
    if (tool)
      this.#show(tool.step, this.#toSource(`${tool.step.name} ${key ?? chunk.type}`), chunk, true);
    // Updates are idempotent, and a replay may write fewer. So they get a source per attempt, and are not deduplicated.
    else this.#show(this.#ctx, key ? this.#toSource(key) : chunk.type, chunk);
  }

  /** The page shows this only if the turn dies. */
  showError(error: unknown, target: Target): void {
    const errorText = this.#options.onError?.(error);
    if (errorText !== undefined)
      this.#show(target, this.#toSource('error'), { type: 'error', errorText });
  }

  /** Does what `toUIMessageStream` does, but at once, so that the model's step is still open. */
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
      // The SDK's ids of approvals and parts are random, and would differ in the next attempt.
      if ('approvalId' in chunk)
        chunk.approvalId = `${this.#jobId}/${toNumber(this.#ids, chunk.approvalId)}`;
      if ('id' in chunk) chunk.id = String(toNumber(this.#ids, chunk.id ?? ''));
      yield chunk;
    }
    if (messageMetadata !== undefined) yield { type: 'message-metadata', messageMetadata };
  }

  /** @param step that of the model's call, unless an earlier attempt or turn has made it */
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
    // The page ends with the job, when the answer is saved.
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
    // Only within the tools of one call, because a replayed update may belong between any others.
    if (before?.call === entry.call && before.isOfTool && entry.isOfTool)
      before.chunk = entry.chunk;
    else {
      this.#entries.push(entry);
      if (key !== undefined) this.#updates.set(key, entry);
    }
  }

  #limit(chunk: UIMessageChunk): UIMessageChunk {
    if (chunk.type !== 'tool-output-available') return chunk;
    // The database counts the line as a JSON string.
    const bytes = this.#resultBytes + jsonTextBytes(JSON.stringify(chunk));
    if (bytes > MAX_SHOWN_RESULT_BYTES)
      return { type: 'tool-output-error', toolCallId: chunk.toolCallId, errorText: NOT_SHOWN };
    this.#resultBytes = bytes;
    return chunk;
  }

  /** Returns a short name that no other attempt uses. */
  #toSource(name: string): string {
    return `${this.#ctx.fencingToken}.${toNumber(this.#sources, name)}`;
  }

  /** @param asPatch writes only what differs from the source's last chunk. Whole versions of a document would fill the stream */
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
    // The first line break ends a line that a crash has cut.
    target.stream(`\n${JSON.stringify(line)}\n`, UI_STREAM);
  }

  /** A model repeats a signal URL in many deltas. Each gets a line of its own, where the reader of the stream could not find it. */
  #maskDelta(chunk: UIMessageChunk): UIMessageChunk {
    const mask = this.#mask;
    if (chunk.type === 'tool-input-delta')
      return { ...chunk, inputTextDelta: mask(chunk.toolCallId, chunk.inputTextDelta) };
    if ('data' in chunk && chunk.transient && typeof chunk.data === 'string')
      return { ...chunk, data: mask(chunk.type, chunk.data) };
    return 'delta' in chunk ? { ...chunk, delta: mask(chunk.type + chunk.id, chunk.delta) } : chunk;
  }
}

/** Puts the parts of finished tools where the page has them: in the order of their writing, and before those of this attempt. */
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
