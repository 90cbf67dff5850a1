/**
 * Makes each model call and each tool call of the AI SDK a step. The app's code stays that of the SDK.
 *
 * After a crash or a wait, the handler runs again, and so does the SDK's loop. It gets the stored answers and results at once,
 * and continues where the job has stopped.
 *
 *     provider ─▶ step "model 1" ─▶ the SDK, with the app's transforms ─▶ readResult ─▶ the job's stream
 *     provider.ts   model.ts              └▶ step "find for model 1.1"      model.ts
 *                                                  tools.ts
 *
 * 1. The SDK gets each part at once, except `finish`, at which it starts tools. That waits until the answer is stored. So no
 *    tool runs for a call that the next attempt knows nothing of.
 * 2. An answer is stored with a hash of its messages, and serves no other ones.
 * 3. An answer is provisional. If the handler throws right after it, the next attempt asks again.
 * 4. What the user sees of an answer belongs to its step, so it vanishes if that step runs again.
 *
 * `agent.ts` has what the models and tools of one attempt share. `chat.ts` builds a chat on all this, and has its own overview.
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
   * Returns a model whose calls are steps. Calls count in their order, so give each conversation that runs in parallel its own,
   * with a `name`. Inside a tool, its calls are part of that tool's step.
   *
   * Before the first word, an error such as a 429 gets two more tries within the attempt. After those, or if the answer breaks off,
   * the job's retry repeats only that call. It also does so if your handler throws right after an answer. An error that no retry
   * mends, such as a wrong key, makes the job dead with `model_rejected`. So do other messages than in an earlier attempt, with
   * `request_changed`. Only `generateText` lets you catch these two.
   *
   * @throws {LeaseholdError} `invalid_request` if another model has this name
   */
  model(model: LanguageModel, options?: DurableModelOptions): Model;
  /**
   * Returns tools whose calls are steps. Their results must be JSON, or have the types of `Stored`. Of a result beyond 1 MiB, or
   * beyond 24 MiB in all, the model gets only the start. A crash during a call runs it again, so pass
   * `getStep(call).idempotencyKey` on. A tool must not use steps itself, so give a sub-agent plain tools. Preliminary results
   * pass if `execute` itself is an `async function*`.
   *
   * @throws {LeaseholdError} `invalid_request` if `ask` names no tool
   */
  tools<Tools extends ToolSet>(tools: Tools, options?: DurableToolOptions<NoInfer<Tools>>): Tools;
  /**
   * Reads a result of `streamText` to its end, and returns it. Those who watch the job see its words as your transforms have left
   * them, and not as the model has sent them. Meanwhile, results that you don't pass here show nothing.
   *
   * @throws the first error in the stream. An abort is none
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
