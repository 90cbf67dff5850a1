/**
 * Makes each model call and each tool call of the AI SDK a step. The app's code stays that of the SDK.
 *
 * After a crash or a wait, the handler runs again, and so does the SDK's loop. It gets the stored answers and results at once,
 * and continues where the job has stopped. The SDK sees an answer only when it is stored. Otherwise a tool could start for a call
 * that the next attempt knows nothing of. The user sees the words earlier, through the job's stream.
 */
import { APICallError, gateway, wrapLanguageModel } from 'ai';
import type { LanguageModel, LanguageModelMiddleware, ToolSet } from 'ai';

import type { JobContext } from '../shared/jobs/context.ts';
import { PermanentError, RetryAfter, TransientError } from '../shared/jobs/errors.ts';
import { LeaseholdError } from '../shared/lib/errors.ts';
import { parseRetryAfter } from '../shared/lib/http.ts';
import { parseJsonString, safeText } from '../shared/lib/json.ts';
import { MAX_NOTE_CHARS } from '../shared/lib/limits.ts';
import { didYouMean } from '../shared/lib/suggest.ts';
import type { Duration } from '../shared/lib/time.ts';
import type { StepContext } from '../shared/steps/types.ts';

type Model = ReturnType<typeof wrapLanguageModel>;
type CallOptions = Parameters<Model['doStream']>[0];
type GenerateResult = Awaited<ReturnType<Model['doGenerate']>>;
type StreamPart =
  Awaited<ReturnType<Model['doStream']>>['stream'] extends ReadableStream<infer Part>
    ? Part
    : never;
type Execute = (input: unknown, call: { toolCallId: string; abortSignal?: AbortSignal }) => unknown;

export interface DurableModelOptions {
  /** Begins the names of its steps, such as `model 1`. Default: `model`. Each model of a job needs another name. */
  readonly name?: string;
  /** Whether those who watch the job see the words of `streamText`. Default: true. */
  readonly stream?: boolean;
}

export interface DurableToolOptions<Tools> {
  /**
   * The tools that run only after a person has said yes on the board. If the answer is no, the model is told so. With a
   * function, you word the question, or return undefined for a call that needs none. It must return the same in each attempt.
   *
   * @example ask: { refund: ({ cents }) => (cents > 500 ? `Refund ${cents / 100} euros?` : undefined) }
   */
  readonly ask?:
    | readonly (keyof Tools & string)[]
    | { readonly [Name in keyof Tools]?: (input: ToolInput<Tools[Name]>) => string | undefined };
  /** How long a question stays open. No answer means no. Default: no limit. */
  readonly askTimeout?: Duration;
  /** How often a tool that throws is tried before the model is told of its error. Each try is an attempt of the job. Default: 1. */
  readonly attempts?: number;
}

type ToolInput<Tool> = Tool extends {
  execute?: ((input: infer Input, ...rest: never) => unknown) | undefined;
}
  ? Input
  : never;

export interface Durable {
  /**
   * Returns a model whose calls are steps. Calls count in their order, so give each conversation that runs in parallel its own,
   * with a `name`.
   *
   * An error that a retry may mend, such as a 429 or a broken stream, ends the attempt, and the job's retry repeats only that
   * call. Any other, such as a wrong key, makes the job dead with the code `model_rejected`. Only `generateText` lets you catch it.
   *
   * @throws {LeaseholdError} `invalid_request` if another model has this name
   */
  model(model: LanguageModel, options?: DurableModelOptions): Model;
  /**
   * Returns tools whose calls are steps. Their results must be JSON, or have the types of `Stored`. A crash during a call runs it
   * again, so pass `getStep(call).idempotencyKey` on. A tool must not use steps itself.
   *
   * @throws {LeaseholdError} `invalid_request` if `ask` names no tool
   */
  tools<Tools extends ToolSet>(tools: Tools, options?: DurableToolOptions<NoInfer<Tools>>): Tools;
}

type Context = Pick<JobContext, 'step' | 'askPerson' | 'loop' | 'clock'>;

/**
 * Connects the AI SDK to a job. Call it once in the handler, or once in each round of a loop.
 *
 * @example
 * run: async ({ payload }, ctx) => {
 *   const ai = durable(ctx);
 *   const answer = streamText({ model: ai.model(model), tools: ai.tools(tools, { ask: ['refund'] }), prompt: payload.question });
 *   return await answer.text;
 * }
 */
export function durable(ctx: Context): Durable {
  const counts = new Map<string, number>();
  const count = (name: string): number =>
    counts.set(name, (counts.get(name) ?? 0) + 1).get(name) ?? 0;
  const unique = (name: string): string => {
    const times = count(name);
    return times === 1 ? name : `${name}-${times}`;
  };
  const toolCalls = createToolCallNames();
  let hasSpoken = false;

  const createMiddleware = (name: string, isShown: boolean): LanguageModelMiddleware => {
    const call = async <Value extends StreamPart[] | Pick<GenerateResult, 'content'>>(
      run: (step: StepContext) => Promise<Value>,
    ) => {
      const stepName = `${name} ${count(`${name} `)}`;
      const attempt = (step: StepContext) =>
        run(step).catch((error: unknown) => Promise.reject(toJobError(error, ctx.clock.now())));
      // The SDK's types have nothing that a step would change.
      const answer = (await ctx.step(stepName, attempt)) as Value;
      toolCalls.add(stepName, Array.isArray(answer) ? answer : answer.content);
      return answer;
    };
    return {
      specificationVersion: 'v4',
      wrapGenerate: ({ model, params }) =>
        call(async (step) => {
          // The raw request and response would repeat the whole conversation in each step.
          const {
            request: _,
            response,
            ...answer
          } = await model.doGenerate(stoppable(params, step));
          const { body: _body, headers: _headers, ...metadata } = response ?? {};
          return { ...answer, response: metadata };
        }),
      wrapStream: async ({ model, params }) => {
        const parts = await call(async (step) => {
          let gap = hasSpoken ? '\n\n' : '';
          const { stream } = await model.doStream(stoppable(params, step));
          return await readParts(stream, (words) => {
            if (isShown) step.stream(gap + words);
            gap = '';
          });
        }).catch((error: unknown) => endJob(ctx, unique(`${name} failed`), error));
        hasSpoken ||=
          isShown && parts.some((part) => part.type === 'text-delta' && part.delta !== '');
        return { stream: toStream(parts) };
      },
    };
  };

  return {
    model: (model, { name = 'model', stream = true } = {}) => {
      // Numbers would follow the order of these calls, which may differ in the next attempt.
      if (count(name) > 1) {
        const message = `Two models are named "${name}". Give each its own: ai.model(model, { name: 'reviewer' }).`;
        throw new LeaseholdError('invalid_request', message);
      }
      return wrapLanguageModel({
        model: typeof model === 'string' ? findModel(model) : model,
        middleware: createMiddleware(name, stream),
      });
    },
    tools: (tools, { ask = [], askTimeout, attempts = 1 } = {}) => {
      const questions = toQuestions(ask, Object.keys(tools));
      const entries = Object.entries(tools).map(([toolName, tool]) => {
        const run = tool.execute as Execute | undefined;
        const execute: Execute = async (input, call) => {
          const name = unique(
            safeText(`${toolName} for ${toolCalls.take(call.toolCallId, input)}`, 200),
          );
          const question = questions.get(toolName)?.(input);
          if (question !== undefined) {
            const options = { choices: ['yes', 'no'], ...(askTimeout && { timeout: askTimeout }) };
            const verdict = await ctx.askPerson(`allow ${name}`, question, options);
            // As an error, it passes the tool's `toModelOutput`, and fits any type of result.
            if (verdict?.answer !== 'yes')
              throw new Error('A person has declined this call. Do not try it again.');
          }
          const work = (step: StepContext) =>
            getLast(run?.call(tool, input, Object.assign(stoppable(call, step), { step })));
          return await ctx.step(name, work, { attempts });
        };
        return [toolName, run === undefined ? tool : { ...tool, execute }];
      });
      return Object.fromEntries(entries) as typeof tools;
    },
  };
}

/**
 * Returns the step in which a tool runs.
 *
 * @param call the second argument of the tool's `execute`
 * @throws {LeaseholdError} `invalid_request` if the tool has not passed through `ai.tools`
 * @example execute: ({ order }, call) => bank.refund(order, { idempotencyKey: getStep(call).idempotencyKey })
 */
export function getStep(call: { readonly toolCallId: string }): StepContext {
  const { step } = call as { step?: StepContext };
  if (step !== undefined) return step;
  throw new LeaseholdError('invalid_request', 'This tool is no step. Pass it to ai.tools() first.');
}

/**
 * Names a tool call after the answer that has asked for it. Its id is not enough: some providers use the same one in each answer,
 * and conversations that run in parallel would then swap their results and approvals in the next attempt.
 */
function createToolCallNames() {
  const open: { readonly id: string; readonly input: string; readonly name: string }[] = [];
  return {
    add(
      stepName: string,
      parts: readonly (StreamPart | GenerateResult['content'][number])[],
    ): void {
      const calls = parts.filter((part) => part.type === 'tool-call');
      for (const [at, { toolCallId: id, input }] of calls.entries()) {
        const parsed = parseJsonString(input);
        const name = `${stepName}.${at + 1}`;
        open.push({ id, input: parsed.ok ? toKey(parsed.value) : input, name });
      }
    },
    /** The tool's schema may have changed the input. If the model is no step, only the id is known. */
    take(id: string, input: unknown): string {
      const candidates = open.filter((call) => call.id === id);
      const key = candidates.length > 1 && toKey(input);
      const call = candidates.find((one) => one.input === key) ?? candidates[0];
      if (call !== undefined) open.splice(open.indexOf(call), 1);
      return call?.name ?? id;
    },
  };
}

/** The same for the same value, in whatever order its keys are. */
function toKey(value: unknown): string {
  if (typeof value !== 'object' || value === null) return String(value);
  const entries = Object.entries(value).map(([name, one]) => `${name}:${toKey(one)}`);
  return `{${entries.sort().join()}}`;
}

/** The call also ends when the job is cancelled, or its time is up. */
function stoppable<Options extends Pick<CallOptions, 'abortSignal'>>(
  options: Options,
  { signal }: StepContext,
): Options {
  const { abortSignal: own } = options;
  return { ...options, abortSignal: own ? AbortSignal.any([own, signal]) : signal };
}

/** Reads a whole answer, and joins its pieces, so that the step stays small. A stream reports errors as parts, not by throwing. */
async function readParts(
  stream: ReadableStream<StreamPart>,
  onWords: (words: string) => void,
): Promise<StreamPart[]> {
  const parts: StreamPart[] = [];
  for await (const part of stream) {
    if (part.type === 'error') throw part.error;
    if (part.type === 'raw' || part.type === 'ping') continue;
    if (part.type === 'text-delta' && part.delta !== '') onWords(part.delta);
    const last = parts.at(-1);
    const joins = 'delta' in part && last?.type === part.type && last.id === part.id;
    if (joins && part.providerMetadata === undefined) last.delta += part.delta;
    else parts.push({ ...part });
  }
  const end = parts.findLast((part) => part.type === 'finish')?.finishReason;
  // When the connection closes early, the provider's package may add a `finish` of its own, without a reason from the model.
  if (!end || /error|interrupted/.test(end.unified) || (end.unified === 'other' && !end.raw))
    throw new TransientError('model_unavailable', 'The answer of the model broke off.');
  return parts;
}

function toStream(parts: readonly StreamPart[]): ReadableStream<StreamPart> {
  return new ReadableStream({
    start: (controller) => {
      for (const part of parts) controller.enqueue(part);
      controller.close();
    },
  });
}

/** Says whether a retry can help. It keeps only the message, because the SDK's error holds the whole prompt. */
function toJobError(error: unknown, nowMs: number): unknown {
  const { message = 'The model has failed.', isRetryable } = Object(error) as Partial<APICallError>;
  if (error instanceof Error && isRetryable === undefined) return error;
  if (isRetryable === false) return new PermanentError('model_rejected', message);
  const header = APICallError.isInstance(error) ? error.responseHeaders?.['retry-after'] : null;
  const seconds = parseRetryAfter(header ?? null, nowMs);
  return seconds === undefined
    ? new TransientError('model_unavailable', message)
    : new RetryAfter(`${seconds} s`, message, { code: 'model_unavailable' });
}

/**
 * `streamText` would swallow the final error of a step, and the job would succeed with half an answer. An error in a round of a
 * loop ends the attempt without passing through the handler.
 */
async function endJob(ctx: Context, name: string, error: unknown): Promise<never> {
  const { code, message } = error as PermanentError;
  await ctx.loop(name, 0, () => Promise.reject(new PermanentError(code, message)));
  throw error;
}

/** As the SDK does for a text such as `openai/gpt-5`. */
function findModel(id: string): Exclude<LanguageModel, string> {
  return (globalThis.AI_SDK_DEFAULT_PROVIDER ?? gateway).languageModel(id);
}

type Question = (input: unknown) => string | undefined;

/** A misspelt name would let a tool run without its approval. */
function toQuestions(ask: object, names: readonly string[]): Map<string, Question | undefined> {
  const questions = new Map<string, Question | undefined>(
    Array.isArray(ask)
      ? ask.map((name: string) => [name, (input) => askAbout(name, input)])
      : Object.entries(ask),
  );
  const unknown = [...questions.keys()].find((name) => !names.includes(name));
  if (unknown === undefined) return questions;
  const message = `"ask" names "${unknown}", which is no tool.${didYouMean(unknown, names)}`;
  throw new LeaseholdError('invalid_request', message);
}

/** A person must not allow what they could not read. */
function askAbout(tool: string, input: unknown): string {
  const question = `Allow ${tool} with ${JSON.stringify(input)}?`;
  if (question.length <= MAX_NOTE_CHARS) return question;
  return `The input of ${tool} is too long to show in full. ${question}`;
}

/** A tool may yield results on its way, and only the last one counts. */
async function getLast(returned: unknown): Promise<unknown> {
  if (!(Symbol.asyncIterator in Object(returned))) return await returned;
  let last: unknown;
  for await (last of returned as AsyncIterable<unknown>);
  return last;
}
