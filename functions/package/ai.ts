/** `leasehold/ai`: makes the model calls and tool calls of the AI SDK steps of a job, and serves a chat. */
export { defineChat } from '../ai/chat.ts';
export type { Chat, ChatOptions, ChatWriter } from '../ai/chat.ts';
export { durable } from '../ai/durable.ts';
export type { Durable } from '../ai/durable.ts';
export type { DurableModelOptions } from '../ai/model.ts';
export type { StoredChat } from '../ai/route.ts';
export { getStep } from '../ai/tools.ts';
export type { DurableToolOptions } from '../ai/tools.ts';
