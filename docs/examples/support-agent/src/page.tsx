import { useChat } from '@ai-sdk/react';
import { isToolUIPart } from 'ai';
import { lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from 'ai';
import { openChat } from 'leasehold/chat';
import { useState } from 'react';
import { createRoot } from 'react-dom/client';

import type { Message } from './tools.ts';
import { Letter, ToolCard } from './tool-card.tsx';

// The address holds the id of the chat, so a reload continues where it was.
const chatId = location.hash.slice(1) || (await (await fetch('/chats', { method: 'POST' })).text());
history.replaceState(null, '', `#${chatId}`);
onhashchange = () => location.reload();
const body = () => ({ model: localStorage.model });
const { stop, ...opened } = await openChat<Message>(`/chats/${chatId}`, { body });
const chats: { id: string; title: string }[] = await (await fetch('/chats')).json();
const others = chats.filter(({ id }) => id !== chatId);

function Chat() {
  const [title, setTitle] = useState(chats.find(({ id }) => id === chatId)?.title ?? 'New chat');
  const onData = (part: { type: string; data: unknown }) =>
    part.type === 'data-title' && setTitle(String(part.data));
  const chat = useChat({ ...opened, resume: true, sendAutomaticallyWhen, onData });
  const isBusy = chat.status === 'submitted' || chat.status === 'streaming';
  const card = { isBusy, answer: chat.addToolApprovalResponse };
  const last = chat.messages.at(-1)?.id;
  const example = last ? '' : 'The teapot of order 1042 arrived broken.';
  const send = (form: FormData) => {
    const photo = { type: 'file', mediaType: 'image/*', url: String(form.get('photo')) } as const;
    void chat.sendMessage({ text: String(form.get('text')), files: photo.url ? [photo] : [] });
  };
  return (
    <main>
      <nav aria-label="Earlier chats">
        {others.map((other) => (
          <a key={other.id} href={`#${other.id}`} children={other.title} />
        ))}
      </nav>
      <h2>{title}</h2>
      <label>
        Model
        <select defaultValue={body().model} onChange={(e) => (localStorage.model = e.target.value)}>
          <option>Fast</option>
          <option>Thorough</option>
        </select>
      </label>
      <section aria-label="Messages" tabIndex={0}>
        <div>
          {chat.messages.map(({ id, role, parts, metadata }) => (
            <article key={id} className={role}>
              {parts.map((part, index) => (
                <div key={index} className={part.type}>
                  {'text' in part && part.text}
                  {part.type === 'file' && <img src={part.url} alt="Your photo" />}
                  {part.type === 'source-url' && <a href={part.url}>{part.title ?? part.url}</a>}
                  {isToolUIPart(part) && <ToolCard part={part} isLast={id === last} {...card} />}
                </div>
              ))}
              {metadata?.model && <small>{`${metadata.model} · ${metadata.tokens} tokens`}</small>}
            </article>
          ))}
        </div>
      </section>
      <p role="status">{chat.error?.message ?? (isBusy && 'Answering …')}</p>
      <form action={send}>
        <input
          name="text"
          aria-label="Your message"
          placeholder="Write a message"
          required
          defaultValue={example}
        />
        <input name="photo" type="url" aria-label="Photo" placeholder="Add a link to a photo" />
        {isBusy && <input type="button" value="Stop" onClick={stop} />}
        {!isBusy && last && <input type="button" value="Retry" onClick={() => chat.regenerate()} />}
        <button disabled={isBusy}>Send</button>
      </form>
      <Letter messages={chat.messages} />
    </main>
  );
}

createRoot(document.querySelector('#root') as HTMLElement).render(<Chat />);
