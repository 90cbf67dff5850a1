/** A chat's page without a browser: the class on which `useChat` is built, with our transport. */
import { AbstractChat, isToolUIPart } from 'ai';
import type { ChatState, UIMessage } from 'ai';

import { openChat } from '../../../../functions/package/chat.ts';
import type { OpenChatOptions } from '../../../../functions/package/chat.ts';

class Page extends AbstractChat<UIMessage> {
  /** The text of each message. */
  get texts(): string[] {
    return this.messages.map(({ parts }) =>
      parts.map((part) => (part.type === 'text' ? part.text : '')).join(''),
    );
  }

  /** The calls of tools in the last message. */
  get calls() {
    return this.lastMessage?.parts.filter(isToolUIPart) ?? [];
  }

  /** Says yes to all that the last message asks, and waits for the answer. */
  async approve(): Promise<void> {
    for (const call of this.calls)
      if (call.state === 'approval-requested')
        await this.addToolApprovalResponse({ id: call.approval.id, approved: true });
    await this.sendMessage();
  }
}

export async function openPage(url: string, options?: OpenChatOptions) {
  const { messages, transport, stop, loadMessages } = await openChat(url, options);
  const state: ChatState<UIMessage> = {
    status: 'ready',
    error: undefined,
    messages,
    pushMessage: (message) => state.messages.push(message),
    popMessage: () => state.messages.pop(),
    replaceMessage: (at, message) => (state.messages[at] = message),
    snapshot: (value) => structuredClone(value),
  };
  const transients: unknown[] = [];
  const onData = (part: { data: unknown }) => 'transient' in part && transients.push(part.data);
  return Object.assign(new Page({ state, transport, onData }), {
    transients,
    catchUp: async () => void (state.messages = await loadMessages()),
    stopTurn: stop,
    /** What a reload would show. */
    loadMessages: async () => (await openChat(url, options)).messages,
  });
}
