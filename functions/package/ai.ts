/** `leasehold/ai`: makes the model calls and tool calls of the AI SDK steps of a job. */
export { durable, getStep } from '../ai.ts';
export type { Durable, DurableModelOptions, DurableToolOptions } from '../ai.ts';
