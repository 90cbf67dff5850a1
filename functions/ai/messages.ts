/**
 * Adds the user's input and the model's answer to a chat's messages, and converts the messages into a prompt. See `chat.ts` for
 * an overview.
 */
import * as sdk from 'ai';
import type { ModelMessage, ToolSet, UIMessage, UIMessageChunk } from 'ai';

import { isPreliminary, toStream } from './turn.ts';
import type { ChatMetadata } from './turn.ts';

type Part = UIMessage['parts'][number];

/**
 * If the job that was answering a user's message died, an oversized part of the message or its answer may have been the cause. So
 * in later prompts, we limit each part of both to this length.
 */
const MAX_DEAD_PART_CHARS = 20_000;

export interface Approval {
  readonly id: string;
  readonly approved: boolean;
  readonly reason?: string | undefined;
}

/**
 * The only input accepted from the browser. It is either a user message, or the user's replies to the approval requests in the
 * message identified by `id`.
 */
export type TurnInput =
  UIMessage | { readonly id: string; readonly approvals: readonly Approval[] };

/** The payload of the job that answers one chat request. */
export interface TurnPayload {
  readonly chatId: string;
  /** The chat's version number before this request's input was saved. */
  readonly version: number;
  readonly input: TurnInput;
  /** The `context` that `access` returned. */
  readonly context?: unknown;
}

/**
 * How much to add to the chat's version for each of a request's two saves. For example, a chat at version 4 is saved as version 5
 * with the user's input, and then as version 6 with the answer.
 */
export const VERSION = { withInput: 1, withAnswer: 2 };

/**
 * Returns the id of the assistant message that the job writes its answer to. This is normally a new message with the job's id. If
 * the user is approving or denying tool calls, the job continues the message that asked for approval.
 */
export function getMessageId(jobId: string, input: TurnInput): string {
  return 'approvals' in input ? input.id : jobId;
}

/**
 * Adds the browser's input to the chat history, idempotently. If the history already has a message with that id, the user is
 * editing the message or regenerating its answer, so all later messages are dropped.
 */
export function addInput(history: readonly UIMessage[], input: TurnInput): UIMessage[] {
  const at = history.findIndex(({ id }) => id === input.id);
  if (!('approvals' in input)) return [...(at < 0 ? history : history.slice(0, at)), input];
  const respond = (part: Part): Part => {
    if (!sdk.isToolUIPart(part) || part.state !== 'approval-requested') return part;
    const given = input.approvals.find(({ id }) => id === part.approval.id);
    if (given === undefined) return part;
    return {
      ...part,
      state: 'approval-responded',
      approval: { ...part.approval, ...given },
    } as Part;
  };
  return history.map((message, index) =>
    index === at ? { ...message, parts: message.parts.map(respond) } : message,
  );
}

/** Adds the answer to the history. Uses the same SDK code as `useChat`, so that server and browser build the same message. */
export async function addAnswer(
  history: readonly UIMessage[],
  chunks: readonly UIMessageChunk[],
): Promise<UIMessage[]> {
  let messages = [...history];
  const stream = sdk.createUIMessageStream({
    originalMessages: messages,
    execute: ({ writer }) =>
      writer.merge(toStream(chunks.filter(({ type }) => type !== 'error').values())),
    onEnd: (end) => void (messages = end.messages),
  });
  await sdk.consumeStream({ stream });
  return messages;
}

/** Converts the history into a prompt, cleaning up anything from earlier turns that could make the provider reject it. */
export function toPrompt(
  history: readonly UIMessage[],
  tools: ToolSet = {},
): Promise<ModelMessage[]> {
  // An expired attachment URL in the history would make every later answer fail. We can't tell whether that is why an answer
  // failed, so we experiment:
  // - After an answer fails, the next prompt omits the older URL attachments.
  // - If that prompt succeeds, the following prompt includes the attachments again.
  // - If the failure then comes back, we omit the attachments for good.
  const death = history
    .filter(({ role }) => role === 'assistant')
    .findLast(
      (answer, at, all) =>
        isDead(answer) && (at === all.length - 1 || (!isDead(all[at - 1]) && isDead(all[at - 2]))),
    );
  const lastDeath = death ? history.indexOf(death) : -1;
  const messages = history.map((message, at) => {
    const isLast = at === history.length - 1;
    const answer = message.role === 'user' ? history[at + 1] : message;
    const hasDied = !isLast && isDead(answer);
    const isCandidate = (part: Part) =>
      hasDied || (at < lastDeath && part.type === 'file' && !part.url.startsWith('data:'));
    const parts = message.parts.flatMap((part) => closePart(part, isLast));
    return {
      ...message,
      parts: parts.map((part) => (isCandidate(part) ? shrinkPart(part) : part)),
    };
  });
  return sdk.convertToModelMessages(messages, { tools });
}

function isDead(message: UIMessage | undefined): boolean {
  return (
    message?.role === 'assistant' &&
    (message.metadata as ChatMetadata | undefined)?.ended === 'dead'
  );
}

/**
 * Drops incomplete reasoning and marks tool calls without a result as failed, because providers reject both. These parts are left
 * behind when the user stops an answer or ignores an approval request.
 */
function closePart(part: Part, isLast: boolean): Part[] {
  if (part.type === 'reasoning' && part.state === 'streaming') return [];
  if (!sdk.isToolUIPart(part) || (part.state.startsWith('output-') && !isPreliminary(part)))
    return [part];
  if (isLast && (part.state === 'approval-responded' || part.providerExecuted === true))
    return [part];
  if (part.providerExecuted === true) return [];
  const mayHaveRun = part.state.endsWith('-available') || part.approval?.approved === true;
  return [toFailedCall(part, mayHaveRun ? 'Stopped. It may have run.' : 'Not run.')];
}

function shrinkPart(part: Part): Part {
  if (part.type === 'file') return { type: 'text', text: '(An attachment was left out here.)' };
  if (JSON.stringify(part).length <= MAX_DEAD_PART_CHARS) return part;
  if (part.type === 'text')
    return { type: 'text', text: part.text.slice(0, MAX_DEAD_PART_CHARS).toWellFormed() };
  if (
    !sdk.isToolUIPart(part) ||
    part.state !== 'output-available' ||
    part.providerExecuted === true
  )
    return part;
  return toFailedCall(part, 'The tool ran, but its result was left out.');
}

function toFailedCall(part: Extract<Part, { toolCallId: string }>, errorText: string): Part {
  const { approval: _approval, output: _output, input = {}, ...call } = part;
  return { ...call, state: 'output-error', input, errorText } as Part;
}
