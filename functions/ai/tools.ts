/** Turns each tool call into a step, optionally asking for approval on the dashboard first. See `durable.ts` for an overview. */
import type { ToolSet } from 'ai';

import { PermanentError } from '../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { parseJsonString, safeText, utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_NOTE_CHARS } from '../../shared/lib/limits.ts';
import { didYouMean } from '../../shared/lib/suggest.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { toStepValue } from '../../shared/steps/result.ts';
import type { StepContext } from '../../shared/steps/types.ts';
import { stoppable } from './agent.ts';
import type { Agent, ToolRun, WrittenPart } from './agent.ts';

/** About 250,000 tokens, which is more than most models accept. */
const MAX_RESULT_BYTES = 1024 * 1024;
/** The share of a job's 32 MiB that tool results may use. The rest is reserved for the model's answers. */
const MAX_TOTAL_BYTES = 24 * 1024 * 1024;
const EXCERPT_CHARS = 1500;

type ToolCallOptions = { toolCallId: string; abortSignal?: AbortSignal };
type Execute = (input: unknown, call: ToolCallOptions) => unknown;
type OnResult = (result: unknown) => void;

/** @experimental */
export interface DurableToolOptions<Tools> {
  /**
   * The tools that need a person's approval on the dashboard before each call. If the person declines, the model is told so.
   * To write the question yourself, map the tool's name to a function. It returns the question, or undefined to skip approval for
   * this call. It must return the same value in every attempt.
   *
   * @example ask: { refund: ({ cents }) => (cents > 500 ? `Refund ${cents / 100} euros?` : undefined) }
   */
  readonly ask?:
    | readonly (keyof Tools & string)[]
    | { readonly [Name in keyof Tools]?: (input: ToolInput<Tools[Name]>) => string | undefined };
  /** How long to wait for approval. If nobody answers in time, the call is declined. Default: no limit. */
  readonly askTimeout?: Duration;
  /**
   * How many times to try a tool that throws before passing its error to the model. Each retry is a new attempt of the job.
   * Default: 1.
   */
  readonly maxAttempts?: number;
}

type ToolInput<Tool> = Tool extends {
  execute?: ((input: infer Input, ...rest: never) => unknown) | undefined;
}
  ? Input
  : never;

/** See `Durable.tools`. */
export function wrapTools<Tools extends ToolSet>(
  agent: Agent,
  tools: Tools,
  { ask = [], askTimeout, maxAttempts = 1 }: DurableToolOptions<Tools> = {},
): Tools {
  const questions = toQuestions(ask, Object.keys(tools));
  const entries = Object.entries(tools).map(([toolName, tool]) => {
    const run = tool.execute as Execute | undefined;
    const runCall = async (input: unknown, call: ToolCallOptions, onResult?: OnResult) => {
      const name = agent.toUnique(
        safeText(`${toolName} for ${takeCallName(agent, call.toolCallId, input)}`, 200),
      );
      const question = questions.get(toolName)?.(input);
      if (question !== undefined) {
        // A deploy may have added this question in front of a tool call that has already finished.
        const options = {
          choices: ['yes', 'no'],
          inserted: true,
          ...(askTimeout && { timeout: askTimeout }),
        };
        const verdict = await agent.ctx.askPerson(`allow ${name}`, question, options);
        // Report the denial as an error, because an error bypasses the tool's `toModelOutput` and works with any result type.
        if (verdict?.answer !== 'yes')
          throw new Error('A person declined this call. Do not try it again.');
      }
      return await runStep(agent, name, maxAttempts, (step) =>
        getLast(run?.call(tool, input, Object.assign(stoppable(call, step), { step })), onResult),
      );
    };
    // Check whether the tool is a generator, which streams preliminary results. The SDK then expects `execute` to return an async
    // iterable immediately. We can't go by the tool's return value, because we call the tool later, or not at all on replay.
    const isGenerator = Object.prototype.toString.call(run) === '[object AsyncGeneratorFunction]';
    const execute: Execute = (input, call) =>
      isGenerator
        ? yieldResults((onResult) => runCall(input, call, onResult))
        : runCall(input, call);
    return [toolName, run === undefined ? tool : { ...tool, execute }];
  });
  Object.assign(agent.tools, tools);
  return Object.fromEntries(entries) as Tools;
}

/**
 * Returns the step that a tool call is running in.
 *
 * @experimental
 * @param call the second argument of the tool's `execute`
 * @throws {LeaseholdError} `invalid_request` if the tool wasn't wrapped with `ai.tools`
 * @example execute: ({ order }, call) => bank.refund(order, { idempotencyKey: getStep(call).idempotencyKey })
 */
export function getStep(call: { readonly toolCallId: string }): StepContext {
  const { step } = call as { step?: StepContext };
  if (step !== undefined) return step;
  throw new LeaseholdError(
    'invalid_request',
    'This tool is not set up to run as a step. Pass it to ai.tools() first.',
  );
}

/**
 * Names a tool call by its position in the model's response, such as `model 1.2`. The call's id isn't enough, because some
 * providers reuse ids. If two parallel conversations shared an id, a replay could swap their results and approvals.
 */
function takeCallName({ openToolCalls }: Agent, id: string, input: unknown): string {
  const candidates = openToolCalls.filter((call) => call.id === id);
  const hasInput = (call: { readonly input: string }): boolean => {
    const parsed = parseJsonString(call.input);
    return parsed.ok && toKey(parsed.value) === toKey(input);
  };
  // Fall back to the first candidate if no input matches, because the tool's schema may have transformed the input.
  const call = (candidates.length > 1 && candidates.find(hasInput)) || candidates[0];
  if (call !== undefined) openToolCalls.splice(openToolCalls.indexOf(call), 1);
  // Fall back to the tool call's id, which is all we know if the model requested the call in an earlier job.
  return call?.name ?? id;
}

/** Returns a canonical string for the value that doesn't depend on key order. */
function toKey(value: unknown): string {
  if (typeof value !== 'object' || value === null) return String(value);
  const entries = Object.entries(value).map(([name, one]) => `${name}:${toKey(one)}`);
  return `{${entries.sort().join()}}`;
}

/**
 * Runs a tool call as a step. An oversized result is stored as the step's final error, so that the job continues and the tool
 * isn't rerun. In a chat, the step also stores the tool's data parts along with the result or error.
 */
async function runStep(
  agent: Agent,
  name: string,
  maxAttempts: number,
  run: (step: StepContext) => Promise<unknown>,
): Promise<unknown> {
  const { ctx, chat } = agent;
  const toJson = (value: unknown): string => toStepValue(name, value).result ?? '';
  /** Stays undefined if the tool already ran in an earlier attempt. */
  let tool: ToolRun | undefined;
  const getParts = () => (tool?.parts.size ? { '~parts': [...tool.parts.values()] } : {});
  const replay = (outcome: unknown): void => {
    if (!tool) chat?.replay((outcome as { '~parts'?: WrittenPart[] })['~parts'] ?? []);
  };
  const work = async (step: StepContext): Promise<unknown> => {
    tool = { step, parts: new Map(), bytes: 0 };
    await agent.replayRead;
    const output = await agent.runTool(tool, () => run(step));
    const json = toJson(output);
    const bytes = utf8Bytes(json);
    agent.resultBytes += tool.bytes;
    if (bytes > Math.min(MAX_RESULT_BYTES, MAX_TOTAL_BYTES - agent.resultBytes)) {
      const message = `The tool ran, but its result of ${bytes} bytes is too large. It begins: ${json.slice(0, EXCERPT_CHARS)}`;
      throw new PermanentError(message, { code: 'tool_result_too_large' });
    }
    agent.resultBytes += bytes;
    return chat ? { output, ...getParts() } : output;
  };
  const stored = await ctx
    .step(name, work, { maxAttempts, '~errorFields': getParts })
    .catch((error: unknown) => {
      replay(error);
      throw error;
    });
  replay(stored);
  if (!tool) agent.resultBytes += utf8Bytes(toJson(stored));
  return chat ? (stored as { output: unknown }).output : stored;
}

type Question = (input: unknown) => string | undefined;

/** Maps tool names to approval questions. Throws for an unknown name, because a typo would let a tool run without approval. */
function toQuestions(ask: object, names: readonly string[]): Map<string, Question | undefined> {
  const questions = new Map<string, Question | undefined>(
    Array.isArray(ask)
      ? ask.map((name: string) => [name, (input) => askAbout(name, input)])
      : Object.entries(ask),
  );
  const unknown = [...questions.keys()].find((name) => !names.includes(name));
  if (unknown === undefined) return questions;
  const message = `"ask" refers to "${unknown}", which is not a tool.${didYouMean(unknown, names)}`;
  throw new LeaseholdError('invalid_request', message);
}

/** Builds the default question. Warns if the input will be truncated, so that nobody unknowingly approves input they can't see. */
function askAbout(tool: string, input: unknown): string {
  const question = `Allow ${tool} with ${JSON.stringify(input)}?`;
  if (question.length <= MAX_NOTE_CHARS) return question;
  return `The input of ${tool} is too long to show in full. ${question}`;
}

/** Returns the tool's final result, which is the only one we store. A generator's results are each passed to `onResult`. */
async function getLast(returned: unknown, onResult?: OnResult): Promise<unknown> {
  if (!(Symbol.asyncIterator in Object(returned))) return await returned;
  let last: unknown;
  for await (last of returned as AsyncIterable<unknown>) onResult?.(last);
  return last;
}

/** Yields a running tool's results, or the stored result on replay. Doesn't finish until the step has been stored. */
async function* yieldResults(run: (onResult: OnResult) => Promise<unknown>): AsyncGenerator {
  const results: unknown[] = [];
  let [hasRun, hasEnded] = [false, false];
  let wake: (() => void) | undefined;
  const stored = run((result) => {
    hasRun = true;
    results.push(result);
    wake?.();
  });
  void Promise.allSettled([stored]).then(() => {
    hasEnded = true;
    wake?.();
  });
  for (;;) {
    if (results.length > 0) yield results.shift();
    else if (hasEnded) break;
    else await new Promise<void>((resolve) => (wake = resolve));
  }
  const last = await stored;
  if (!hasRun) yield last;
}
