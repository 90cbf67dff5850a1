/** `leasehold/chat`: connects the AI SDK's `useChat` to a chat defined with `leasehold/ai`. It runs in the browser. */
export { openChat } from '../ai/transport.ts';
export type { OpenChatOptions, OpenedChat } from '../ai/transport.ts';
export type { ChatMetadata } from '../ai/turn.ts';
