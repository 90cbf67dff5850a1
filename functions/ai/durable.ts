/**
 * Turns each AI SDK model call and tool call into a step, while the app keeps writing ordinary SDK code.
 *
 * After a crash or a wait, the handler runs again, and so does the SDK's loop. The loop gets the stored answers and tool results
 * immediately, and then continues where the job left off.
 *
 *     provider ─▶ step "model 1" ─▶ the SDK, with the app's transforms ─▶ readResult ─▶ the job's stream
 *     provider.ts   model.ts              └▶ step "find for model 1.1"      model.ts
 *                                                  tools.ts
 *
 * 1. Each part is forwarded to the SDK immediately, except for `finish`, which makes the SDK start the tools. We hold `finish`
 *    until the answer is stored. Otherwise a tool could run, and after a crash the next attempt wouldn't know about that call.
 * 2. An answer is stored with a hash of the prompt's messages, and is replayed only for the same messages.
 * 3. An answer is provisional. If the handler throws right after receiving it, the next attempt calls the model again.
 * 4. An answer's streamed text belongs to its step, so the text disappears from the user's screen if that step is rerun.
 *
 * `agent.ts` holds the state shared by an attempt's models and tools. `chat.ts` builds a chat on top, and has its own overview.
 */
import type { LanguageModel, ToolSet } from 'ai';

import { Agent } from './agent.ts';
import type { AgentContext } from './agent.ts';
import { readResult, wrapModel } from './model.ts';
import type { DurableModelOptions, StreamResult } from './model.ts';
import type { Model } from './provider.ts';
import { wrapTools } from './tools.ts';
import type { DurableToolOptions } from './tools.ts';
import { checkSdkVersion } from './version.ts';

/** @experimental */
export interface Durable {
  /**
   * Wraps a model so that each call is a step. Calls are numbered in order, so conversations that run in parallel each need their own
   * wrapped model with a `name`. Calls made inside a tool are part of that tool's step.
   *
   * Failures are handled as follows:
   * - A call that fails before producing any output, for example with a 429, is retried twice within the same attempt.
   * - The job is retried if the call keeps failing, the answer is cut off, or your handler throws right after the answer. Only
   * that call is repeated.
   * - The job dies with `model_rejected` after an error that a retry can't fix, such as a wrong API key, and with
   * `request_changed` if the messages differ from an earlier attempt. You can catch these two errors only with `generateText`.
   *
   * @throws {LeaseholdError} `invalid_request` if another model already has the same `name`
   */
  model(model: LanguageModel, options?: DurableModelOptions): Model;
  /**
   * Wraps tools so that each tool call is a step. A call that is interrupted by a crash runs again, so pass
   * `getStep(call).idempotencyKey` to any service that the tool uses.
   * - Results must be JSON or use the types in `Stored`.
   * - If one result exceeds 1 MiB, or all together exceed 24 MiB, the model gets a truncated result.
   * - A tool must not use steps itself, so give a sub-agent unwrapped tools.
   * - Preliminary results are passed on if `execute` itself is an `async function*`.
   *
   * @throws {LeaseholdError} `invalid_request` if `ask` refers to an unknown tool
   */
  tools<Tools extends ToolSet>(tools: Tools, options?: DurableToolOptions<NoInfer<Tools>>): Tools;
  /**
   * Reads a `streamText` result to the end and returns it. Clients watching the job see the text with your transforms applied,
   * instead of the model's raw text. While this method is running, no other `streamText` result is shown to them unless you also
   * pass it to `ai.stream`.
   *
   * @throws the first error in the stream. An abort doesn't count as an error
   * @example const answer = await ai.stream(streamText({ model: ai.model(model), prompt, experimental_transform: redact }));
   */
  stream<Result extends StreamResult>(result: Result): Promise<Result>;
}

/**
 * Connects the AI SDK to a job. Call it once in the handler, or once in each iteration of a loop.
 *
 * @experimental
 * @example
 * run: async ({ payload }, ctx) => {
 *   const ai = durable(ctx);
 *   const answer = streamText({ model: ai.model(model), tools: ai.tools(tools, { ask: ['refund'] }), prompt: payload.question });
 *   return await answer.text;
 * }
 */
export function durable(ctx: AgentContext): Durable {
  checkSdkVersion();
  return toDurable(new Agent(ctx));
}

export function toDurable(agent: Agent): Durable {
  return {
    model: (model, options) => wrapModel(agent, model, options),
    tools: (tools, options) => wrapTools(agent, tools, options),
    stream: async (result) => {
      await readResult(agent, result, (part, call) => {
        if (part.type === 'text-delta') call?.show(part.text);
      });
      return result;
    },
  };
}
