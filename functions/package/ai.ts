/** `leasehold/ai`: runs the AI SDK's model and tool calls as durable steps, and provides the server side of a chat. */
export { defineChat } from '../ai/chat.ts';
export type { Chat, ChatOptions, ChatWriter, TurnInfo } from '../ai/chat.ts';
export { durable } from '../ai/durable.ts';
export type { Durable } from '../ai/durable.ts';
export type { DurableModelOptions, StreamResult } from '../ai/model.ts';
export type { ChatJobs, ChatKey, StoredChat } from '../ai/route.ts';
export { getStep } from '../ai/tools.ts';
export type { DurableToolOptions } from '../ai/tools.ts';
export type { AgentContext } from '../ai/agent.ts';
export type { UiOptions } from '../ai/answer.ts';
export type { Approval, TurnInput, TurnPayload } from '../ai/messages.ts';
