/** What the models and tools of one attempt share. `durable.ts` has the overview. */
import type { ToolSet } from 'ai';

import type { JobContext } from '../../shared/handlers/context.ts';
import { createAsyncScope } from '../../shared/lib/web-ports.ts';
import type { StepContext } from '../../shared/steps/types.ts';

export type AgentContext = Pick<JobContext, 'step' | 'askPerson' | 'loop' | 'clock' | 'timeLeftMs'>;

/** The context whose tool has called the code that runs now. */
const currentTool = createAsyncScope<{ readonly ctx: AgentContext }>();

export class Agent {
  readonly ctx: AgentContext;
  readonly tools: ToolSet = {};
  /** What the models have asked for, and no tool has begun. `input` is JSON, and `name` is like `model 1.2`. */
  readonly openToolCalls: { readonly id: string; readonly input: string; readonly name: string }[] =
    [];
  /** The size of the stored results of tools. */
  resultBytes = 0;
  /** How many read the SDK's own stream. With none, the steps show the provider's words. */
  readers = 0;
  hasSpoken = false;
  readonly #counts = new Map<string, number>();

  constructor(ctx: AgentContext) {
    this.ctx = ctx;
  }

  get isInTool(): boolean {
    return currentTool.get()?.ctx === this.ctx;
  }

  runTool(run: () => unknown): Promise<unknown> {
    return currentTool.run({ ctx: this.ctx }, run);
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
