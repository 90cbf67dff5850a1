import { useChat } from '@ai-sdk/react';
import { isToolUIPart } from 'ai';
import { lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from 'ai';
import { openChat } from 'leasehold/chat';
import { createRoot } from 'react-dom/client';

import { ToolCard } from './tool-card.tsx';

// The address holds the id of the chat, so a reload continues where it was.
if (!location.hash)
  location.replace(`#${await (await fetch('/chats', { method: 'POST' })).text()}`);
const { stop, ...opened } = await openChat(`/chats/${location.hash.slice(1)}`);

function Chat() {
  const chat = useChat({ ...opened, resume: true, sendAutomaticallyWhen });
  const isBusy = chat.status === 'submitted' || chat.status === 'streaming';
  const card = { isBusy, answer: chat.addToolApprovalResponse };
  const lastId = chat.messages.at(-1)?.id;
  const example = chat.messages.length > 0 ? '' : 'The teapot of order 1042 arrived broken.';
  return (
    <form action={(form) => void chat.sendMessage({ text: String(form.get('text')) })}>
      {chat.messages.map(({ id, role, parts }) => (
        <article key={id} className={role}>
          {parts.map((part, index) => (
            <div key={index} className={part.type}>
              {'text' in part && part.text}
              {part.type === 'source-url' && <a href={part.url}>{part.title ?? part.url}</a>}
              {isToolUIPart(part) && <ToolCard part={part} isLast={id === lastId} {...card} />}
            </div>
          ))}
        </article>
      ))}
      <p role="status">{chat.error?.message ?? (isBusy && 'Answering …')}</p>
      <input name="text" aria-label="Your message" required defaultValue={example} />
      <button disabled={isBusy}>Send</button>
      {isBusy && <input type="button" value="Stop" onClick={stop} />}
      {!isBusy && !example && (
        <input type="button" value="Retry" onClick={() => chat.regenerate()} />
      )}
    </form>
  );
}

createRoot(document.querySelector('#root') as HTMLElement).render(<Chat />);
