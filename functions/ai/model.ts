/** The middleware that turns each model call into a step, and the reader of the SDK's output. See `durable.ts` for an overview. */
import * as sdk from 'ai';
import type { LanguageModel, TextStreamPart, ToolSet } from 'ai';

import type { LimitUse, LimitUses } from '../../shared/jobs/define-limit.ts';
import { PermanentError } from '../../shared/jobs/errors.ts';
import { waitAtMost } from '../../shared/lib/async.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { encode } from '../../shared/lib/values.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import type { StepContext } from '../../shared/steps/types.ts';
import { stoppable } from './agent.ts';
import type { Agent } from './agent.ts';
import { generateAnswer, streamAnswer } from './provider.ts';
import type { CallOptions, GenerateResult, Model, StreamPart } from './provider.ts';

/**
 * `#waitForReader` sends a ping through the SDK's stream and waits for it to come out. The app's transforms may buffer or drop
 * the ping, so we give up once the stream has been silent for this long.
 */
const READER_IDLE_MS = 1000;
/**
 * The key under which we attach a `StreamCall` to the SDK's `request` object. The SDK copies `request` into its `start-step`
 * part. That is how `readResult` knows which model call the following parts belong to.
 */
const CALL = Symbol('call');

/** @experimental */
export interface DurableModelOptions {
  /** The prefix of this model's step names, as in `model 1`. Each model in a job needs a different name. Default: `model`. */
  readonly name?: string;
  /**
   * Whether clients watching the job see the text from `streamText`. To show the text with your transforms applied, use
   * `ai.stream`. Default: true.
   */
  readonly stream?: boolean;
  /** A second model that is called immediately if the first fails before producing any output. Don't wrap it in `ai.model`. */
  readonly fallback?: LanguageModel;
  /**
   * Rate or concurrency limits that each model call waits for. Calls made inside a tool are exempt.
   * - Without a `cost`, a limit counts calls.
   * - With a `cost`, it counts tokens. The `cost` is your estimate. After the call, it is replaced by the real number of input
   *   and output tokens, or by the value that `actual` returns.
   * - A 429 that names a time pauses all work that uses the first listed limit with the same key, unless the `fallback` model
   *   succeeds.
   * - If you set a limit, a failed call is repeated only when the job is retried.
   *
   * @example ai.model(model, { limit: llm.for('large-model', { cost: 2000 }) })
   */
  readonly limit?: LimitUses<{ readonly inputTokens: number; readonly outputTokens: number }>;
}

/** The result of `streamText`. */
export interface StreamResult {
  readonly stream: AsyncIterable<{ readonly type: string }>;
}

/** The stored result of a streaming call's step. */
interface StreamedAnswer {
  readonly content: StreamPart[];
  /** The abort reason, if the app's own abort signal or timeout ended the call. */
  readonly abort?: { readonly name: string; readonly message: string };
}

/** See `Durable.model`. */
export function wrapModel(
  agent: Agent,
  model: LanguageModel,
  { name = 'model', stream = true, fallback, limit }: DurableModelOptions = {},
): Model {
  // Reject duplicate names. We can't number the models automatically, because a replay may create them in a different order.
  if (!agent.tool && agent.count(name) > 1) {
    const message = `Two models are named "${name}". Give each a unique name: ai.model(model, { name: 'reviewer' }).`;
    throw new LeaseholdError('invalid_request', message);
  }
  const { ctx } = agent;
  const first = toModel(model);
  const models = fallback === undefined ? [first] : [first, toModel(fallback)];
  const limits = [limit ?? []].flat().map(withUsage);
  return sdk.wrapLanguageModel({
    model: first,
    middleware: {
      specificationVersion: 'v4',
      // Don't create a step for a model call made inside a tool. Model steps are named by a counter (`model 1`, `model 2`). A
      // replay skips finished tools, so it wouldn't count this call, and every later step would get the wrong name.
      wrapGenerate: async ({ params, doGenerate }) => {
        if (agent.tool) return await doGenerate();
        return await runStep(agent, name, limits, params, (step) =>
          generateAnswer({
            ctx,
            models,
            isLimited: limits.length > 0,
            params: stoppable(params, step),
          }),
        );
      },
      wrapStream: async ({ params, doStream }) => {
        if (agent.tool) return await doStream();
        return await new StreamCall(agent, stream, limits).start(name, models, params);
      },
    },
  });
}

/**
 * Reads the SDK's output stream, and passes each part to `onPart` along with the model call it belongs to. A tool result belongs
 * to the call that requested it.
 *
 * @throws the first error in the stream
 */
export async function readResult(
  agent: Agent,
  result: StreamResult,
  onPart: (part: TextStreamPart<ToolSet>, call: StreamCall | undefined) => void,
): Promise<void> {
  let call: StreamCall | undefined;
  agent.readers += 1;
  try {
    for await (const part of result.stream as AsyncIterable<TextStreamPart<ToolSet>>) {
      if (part.type === 'error') throw part.error;
      if (part.type === 'start-step')
        call = (part.request as { [CALL]?: () => StreamCall })[CALL]?.();
      onPart(part, call);
      call?.onRead(part.type);
    }
  } catch (error) {
    if (call?.abort === undefined || error !== call.abort) throw error;
  } finally {
    agent.readers -= 1;
  }
  // Wait for the step too, because after an abort the SDK's stream ends before the step does.
  await call?.ended;
}

/** A single model call made by `streamText`. */
class StreamCall {
  /** The call's step. Undefined on replay, when an earlier attempt already stored and streamed the answer. */
  step: StepContext | undefined;
  /** The error used to replay a stored abort. */
  abort: Error | undefined;
  ended: Promise<void> | undefined;
  readonly #agent: Agent;
  readonly #isShown: boolean;
  readonly #limits: readonly LimitUse[];
  /** Controls the stream that the SDK reads from. Undefined once the SDK has stopped reading. */
  #sdk: ReadableStreamDefaultController<StreamPart> | undefined;
  #gap: string;
  #onCaughtUp: (() => void) | undefined;

  constructor(agent: Agent, isShown: boolean, limits: readonly LimitUse[]) {
    this.#limits = limits;
    this.#agent = agent;
    this.#isShown = isShown;
    this.#gap = agent.hasSpoken ? '\n\n' : '';
  }

  /**
   * Starts the call, and resolves once the provider responds. Resolving earlier would start the SDK's `firstChunkMs` timeout too
   * soon.
   */
  async start(
    name: string,
    models: readonly Model[],
    params: CallOptions,
  ): Promise<{ stream: ReadableStream<StreamPart>; request: object }> {
    const stream = new ReadableStream<StreamPart>({
      start: (controller) => void (this.#sdk = controller),
      cancel: () => (this.#sdk = undefined),
    });
    await new Promise<void>((resolve, reject) => {
      const ask = (step: StepContext) => this.#ask(step, models, params, resolve);
      this.ended = runStep(this.#agent, name, this.#limits, params, ask)
        .then((answer) => (resolve(), this.#finish(answer)))
        // Fail the attempt directly. `streamText` would swallow the error, and the job would succeed with a partial answer.
        .catch(this.#agent.ctx['~fail'])
        // Reached only if the context doesn't support steps.
        .catch(reject);
    });
    return { stream, request: { body: undefined, [CALL]: () => this } };
  }

  /** Appends text to the job's output stream. */
  show(words: string): void {
    if (!this.#isShown || words === '') return;
    this.step?.stream(this.#gap + words);
    this.#gap = '';
    this.#agent.hasSpoken = true;
  }

  onRead(type: string): void {
    this.#agent.partsRead += 1;
    if (type === 'ping' || type === 'abort') this.#onCaughtUp?.();
  }

  async #ask(
    step: StepContext,
    models: readonly Model[],
    params: CallOptions,
    onResponse: () => void,
  ): Promise<StreamedAnswer> {
    this.step = step;
    this.#agent.modelSteps.add(step.name);
    const content: StreamPart[] = [];
    // Stream the model's raw text only if `readResult` isn't running, because `readResult` streams the text after the app's
    // transforms. Decide once, up front, so that we don't switch to raw text if `readResult` fails mid-answer.
    const showsWords = this.#agent.readers === 0;
    try {
      const request = {
        ctx: this.#agent.ctx,
        models,
        isLimited: this.#limits.length > 0,
        params: stoppable(params, step),
      };
      await streamAnswer(request, onResponse, (part) => {
        if (part.type !== 'raw') append(content, part);
        if (part.type !== 'finish') this.#pass(part, showsWords);
      });
    } catch (error) {
      if (step.signal.aborted) throw error;
      if (params.abortSignal?.aborted !== true) {
        this.#agent.chat?.showError(error, step);
        throw error;
      }
      const { name = 'AbortError', message = '' } = Object(
        params.abortSignal.reason,
      ) as Partial<Error>;
      return { content, abort: { name, message } };
    }
    await this.#waitForReader();
    return { content };
  }

  async #finish({ content, abort }: StreamedAnswer): Promise<void> {
    const isReplay = this.step === undefined;
    const callsTools = content.some(({ type }) => type === 'tool-call');
    for (const part of content) {
      if (isReplay && part.type === 'finish' && callsTools && this.#agent.chat)
        this.#agent.replayRead = this.#waitForReader();
      if (isReplay || part.type === 'finish') this.#pass(part, true);
    }
    if (abort === undefined || !isReplay) return this.#sdk?.close();
    // The app aborted the original call, but its abort signal won't fire again in a replay. Raise the stored abort error, so that
    // the handler takes the same path as before.
    await this.#waitForReader();
    this.abort = new DOMException(abort.message, abort.name);
    this.#sdk?.error(this.abort);
  }

  #pass(part: StreamPart, showsWords: boolean): void {
    if (showsWords && this.#agent.readers === 0 && part.type === 'text-delta')
      this.show(part.delta);
    this.#sdk?.enqueue(part);
  }

  /**
   * Waits until `readResult` has handled all parts so far, by sending a ping through the SDK's stream and waiting for it to come
   * out. If the step were stored before then, a crash could lose parts for good, because a replay doesn't stream them again.
   */
  async #waitForReader(): Promise<void> {
    if (this.#agent.readers === 0 || this.#sdk === undefined) return;
    const caughtUp = new Promise<void>((resolve) => (this.#onCaughtUp = resolve));
    this.#sdk.enqueue({ type: 'ping' });
    for (let before = -1; before < this.#agent.partsRead;) {
      before = this.#agent.partsRead;
      if ((await waitAtMost(webTimer, READER_IDLE_MS, () => caughtUp)).kind === 'value') return;
    }
  }
}

/**
 * Adds an `actual` callback to a limit, which replaces the call's estimated cost with the tokens that the model really used. The
 * estimate stands if the provider reports no usage.
 */
function withUsage(use: LimitUse): LimitUse<{ answer: StreamedAnswer | GenerateResult }> {
  if ((use.cost ?? use.actual) === undefined) return { ...use, actual: undefined };
  return {
    ...use,
    actual: ({ answer }) => {
      const end =
        'usage' in answer ? answer : answer.content.find((part) => part.type === 'finish');
      const [inputTokens, outputTokens] = [
        end?.usage.inputTokens.total,
        end?.usage.outputTokens.total,
      ];
      if (inputTokens === undefined || outputTokens === undefined) return undefined;
      return use.actual ? use.actual({ inputTokens, outputTokens }) : inputTokens + outputTokens;
    },
  };
}

/** Returns the stored answer for these messages, or calls the model if there is none yet. */
async function runStep<Answer extends StreamedAnswer | GenerateResult>(
  agent: Agent,
  modelName: string,
  limit: readonly LimitUse[],
  params: CallOptions,
  ask: (step: StepContext) => Promise<Answer>,
): Promise<Answer> {
  const name = `${modelName} ${agent.count(`${modelName} `)}`;
  const hash = hashMessages(params);
  const work = async (step: StepContext) => ({ hash, answer: await ask(step) });
  // The cast is safe because the SDK's result types contain only values that a step stores unchanged.
  const stored = (await agent.ctx.step(name, work, {
    provisional: true,
    ...(limit.length > 0 && { limit }),
  })) as {
    hash: string;
    answer: Answer;
  };
  if (stored.hash !== hash) {
    const message = `Step "${name}" received different messages in an earlier attempt. Read any data that can change inside a step, and use a separate model for each parallel conversation.`;
    throw new PermanentError(message, { code: 'request_changed' });
  }
  const calls = [...stored.answer.content].filter((part) => part.type === 'tool-call');
  for (const [at, { toolCallId: id, input }] of calls.entries())
    agent.openToolCalls.push({ id, input, name: `${name}.${at + 1}` });
  return stored.answer;
}

/**
 * Hashes the prompt's messages. System instructions and tool definitions are excluded, so that the job doesn't die if they
 * contain the current date or change in a deployment.
 *
 * The hash is 32-bit FNV-1a plus the length, so it only catches accidental changes. We avoid `crypto.subtle` because it is async.
 * The step scheduler can't see async work outside a step, so it would think that the handler is idle.
 */
function hashMessages({ prompt }: CallOptions): string {
  // Sort tool results, because after approvals the SDK lists them in the order that the tools happened to finish.
  const texts = prompt.flatMap((message) => {
    if (message.role === 'system') return [];
    const parts = message.content.map((part) => encode(part, '$', 'reject', Infinity)[0] ?? '');
    return [message.role, ...(message.role === 'tool' ? parts.sort() : parts)];
  });
  let [hash, length] = [0x811c9dc5, 0];
  for (const text of texts) {
    length += text.length;
    for (let at = 0; at < text.length; at += 1)
      hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  }
  return `${length}:${hash >>> 0}`;
}

/** Appends a part, merging consecutive deltas to keep the stored step small. */
function append(parts: StreamPart[], part: StreamPart): void {
  const last = parts.at(-1);
  const joins = 'delta' in part && last?.type === part.type && last.id === part.id;
  if (joins && part.providerMetadata === undefined) last.delta += part.delta;
  else parts.push({ ...part });
}

/** Resolves a model id such as `openai/gpt-5` the way the SDK does, and adapts models that use an older specification. */
function toModel(model: LanguageModel): Model {
  const provider = globalThis.AI_SDK_DEFAULT_PROVIDER ?? sdk.gateway;
  return sdk.wrapLanguageModel({
    model: typeof model === 'string' ? provider.languageModel(model) : model,
    middleware: {},
  });
}
