/** The state shared by the models and tools of one attempt. See `durable.ts` for an overview. */
import type { ToolSet, UIMessageChunk } from 'ai';

import type { JobContext } from '../../shared/handlers/context.ts';
import { createAsyncScope } from '../../shared/lib/web-ports.ts';
import type { StepContext } from '../../shared/steps/types.ts';

export interface AgentContext extends Pick<
  JobContext,
  'step' | 'askPerson' | '~fail' | 'timeLeftMs'
> {
  /** @internal */
  readonly '~clock': JobContext['~clock'];
}

/**
 * A data part that a tool wrote to the chat, as stored in the tool's step. `order` holds the attempt's fencing token and a
 * counter, so a replay can sort the parts into the order they were written.
 */
export interface WrittenPart {
  readonly call: number;
  readonly order: readonly [number, number];
  readonly chunk: UIMessageChunk;
}

/** One run of a tool. Tracks the latest version of each part that the tool wrote, and the parts' total size. */
export interface ToolRun {
  readonly step: StepContext;
  readonly parts: Map<string | number, WrittenPart>;
  bytes: number;
}

/** Callbacks through which steps pass replayed parts and errors to a chat. See `answer.ts`. */
interface ChatHooks {
  readonly replay: (parts: readonly WrittenPart[]) => void;
  readonly showError: (error: unknown, step: StepContext) => void;
}

/** Tracks which tool, if any, the current code is running in. */
const currentTool = createAsyncScope<{ readonly ctx: AgentContext; readonly tool: ToolRun }>();

export class Agent {
  readonly ctx: AgentContext;
  readonly chat: ChatHooks | undefined;
  readonly modelSteps = new Set<string>();
  readonly tools: ToolSet = {};
  /**
   * Tool calls that a model requested but that haven't started yet. `input` is JSON. `name` gives the call's position, such as
   * `model 1.2` for the second call requested in the step `model 1`.
   */
  readonly openToolCalls: { readonly id: string; readonly input: string; readonly name: string }[] =
    [];
  /** The total size of the stored tool results. */
  resultBytes = 0;
  /**
   * How many consumers are reading the AI SDK's output stream. If nobody is, each model step streams the provider's raw text
   * itself.
   */
  readers = 0;
  partsRead = 0;
  /**
   * On replay, resolves once the stream's reader has received the model's stored response. Tools wait for this, so that their
   * output doesn't appear before the response that requested them.
   */
  replayRead: Promise<void> | undefined;
  hasSpoken = false;
  readonly #counts = new Map<string, number>();

  constructor(ctx: AgentContext, chat?: ChatHooks) {
    this.ctx = ctx;
    this.chat = chat;
  }

  /** The tool run that the caller is in, or undefined outside this agent's tools. */
  get tool(): ToolRun | undefined {
    const current = currentTool.get();
    return current?.ctx === this.ctx ? current.tool : undefined;
  }

  runTool(tool: ToolRun, run: () => unknown): Promise<unknown> {
    return currentTool.run({ ctx: this.ctx, tool }, run);
  }

  /** Increments the counter for `name` and returns its new value, starting at 1. */
  count(name: string): number {
    const times = (this.#counts.get(name) ?? 0) + 1;
    this.#counts.set(name, times);
    return times;
  }

  toUnique(name: string): string {
    const times = this.count(name);
    return times === 1 ? name : `${name}-${times}`;
  }
}

/** Adds the step's abort signal to `options`, so that the call is also aborted if the job is cancelled or times out. */
export function stoppable<Options extends { abortSignal?: AbortSignal }>(
  options: Options,
  { signal }: StepContext,
): Options {
  const { abortSignal: own } = options;
  return { ...options, abortSignal: own ? AbortSignal.any([own, signal]) : signal };
}
