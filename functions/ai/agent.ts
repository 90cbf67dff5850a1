/** What the models and tools of one attempt share. `durable.ts` has the overview. */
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

/** A data part as the step of its tool stores it. `order` is the attempt's fencing token, and a counter. */
export interface WrittenPart {
  readonly call: number;
  readonly order: readonly [number, number];
  readonly chunk: UIMessageChunk;
}

/** One run of a tool, with the latest version of each part that it has written, and their size. */
export interface ToolRun {
  readonly step: StepContext;
  readonly parts: Map<string | number, WrittenPart>;
  bytes: number;
}

/** What a chat learns from its steps. See `answer.ts`. */
interface ChatHooks {
  readonly replay: (parts: readonly WrittenPart[]) => void;
  readonly showError: (error: unknown, step: StepContext) => void;
}

/** The tool that has called the code that runs now. */
const currentTool = createAsyncScope<{ readonly ctx: AgentContext; readonly tool: ToolRun }>();

export class Agent {
  readonly ctx: AgentContext;
  readonly chat: ChatHooks | undefined;
  readonly modelSteps = new Set<string>();
  readonly tools: ToolSet = {};
  /** What the models have asked for, and no tool has begun. `input` is JSON, and `name` is like `model 1.2`. */
  readonly openToolCalls: { readonly id: string; readonly input: string; readonly name: string }[] =
    [];
  /** The size of the stored results of tools. */
  resultBytes = 0;
  /** How many read the SDK's own stream. With none, the steps show the provider's words. */
  readers = 0;
  partsRead = 0;
  /** Resolves when the reader has the last replayed answer. A tool's data parts must not overtake it. */
  replayRead: Promise<void> | undefined;
  hasSpoken = false;
  readonly #counts = new Map<string, number>();

  constructor(ctx: AgentContext, chat?: ChatHooks) {
    this.ctx = ctx;
    this.chat = chat;
  }

  /** Undefined outside of this agent's tools. */
  get tool(): ToolRun | undefined {
    const current = currentTool.get();
    return current?.ctx === this.ctx ? current.tool : undefined;
  }

  runTool(tool: ToolRun, run: () => unknown): Promise<unknown> {
    return currentTool.run({ ctx: this.ctx, tool }, run);
  }

  /** Returns how often this name was counted, from 1. */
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

/** The call also ends when the job is cancelled, or its time is up. */
export function stoppable<Options extends { abortSignal?: AbortSignal }>(
  options: Options,
  { signal }: StepContext,
): Options {
  const { abortSignal: own } = options;
  return { ...options, abortSignal: own ? AbortSignal.any([own, signal]) : signal };
}
