/** The browser's side of a chat. It imports only types from the SDK. `chat.ts` has the overview. */
import type { ChatTransport, UIMessage } from 'ai';

import { watch } from '../../shared/client/watch.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import { readTurn, toStream } from './turn.ts';
import type { Turn } from './turn.ts';

export interface OpenChatOptions {
  /** Sent with each request to the chat's URL, such as `authorization`. Cookies need nothing here. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Sends the requests to the chat's URL. Default: the global one. */
  readonly fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /** The address of Leasehold, from which the answers are read. Default: its path on the origin of the chat's URL. */
  readonly watchUrl?: string;
}

export interface OpenedChat<Message extends UIMessage = UIMessage> {
  /** The history when the chat was opened, without the running answer. */
  readonly messages: Message[];
  readonly transport: ChatTransport<Message>;
  /** Ends the running answer, and saves what it has said. The `stop` of `useChat` only stops reading, as it also runs on unmount. */
  readonly stop: () => Promise<void>;
}

/**
 * Opens a chat of `defineChat` for `useChat`. With `resume`, the page continues a running answer.
 *
 * @param url where your app calls `chat.serve`
 * @throws {Error} with the `status` and the text of a failed response, such as 403. `useChat` shows later ones as its `error`
 * @example
 * const { stop, ...opened } = await openChat(`/chat/${id}`);
 * useChat({ ...opened, resume: true });
 */
export async function openChat<Message extends UIMessage = UIMessage>(
  url: string,
  { headers, fetch: send = fetch, watchUrl }: OpenChatOptions = {},
): Promise<OpenedChat<Message>> {
  const call = async (method: string, input?: object): Promise<unknown> => {
    const body = input === undefined ? null : JSON.stringify(input);
    const response = await send(url, {
      method,
      headers: { ...headers, 'content-type': 'application/json' },
      body,
    });
    if (response.ok) return await response.json();
    throw Object.assign(new Error(await response.text()), { status: response.status });
  };
  const load = async () =>
    (await call('GET')) as { messages: Message[]; version: number; turn?: Turn };
  const { messages, turn, ...opened } = await load();
  /** The last one that this page knows. */
  let { version } = turn ?? opened;
  let toResume = turn;
  let sending: Promise<unknown> | undefined;

  async function* follow({ token, messageId }: Turn, signal: AbortSignal | undefined) {
    const address = watchUrl ?? (/^https?:/.test(url) ? new URL(token.path, url).href : undefined);
    const refresh = async () => (await load()).turn?.token ?? token;
    yield* readTurn(token.jobId, messageId, watch(token, { url: address, signal, refresh }));
    // React's strict mode aborts the first resume, and begins another.
    if (signal?.aborted !== true) toResume = undefined;
  }
  return {
    messages,
    transport: {
      sendMessages: async (request) => {
        toResume = undefined;
        sending = call('POST', { ...toInput(request.messages.at(-1)), version });
        const begun = (await sending) as Turn;
        ({ version } = begun);
        return toStream(follow(begun, request.abortSignal));
      },
      reconnectToStream: ({ abortSignal }) =>
        Promise.resolve(toResume ? toStream(follow(toResume, abortSignal)) : null),
    },
    stop: async () => {
      // `sendMessage` awaits a few promises before it calls the transport.
      await webTimer.sleep(0);
      await sending?.catch(() => undefined);
      await call('DELETE');
    },
  };
}

/** Of an answer, the server takes only the approvals. With the results of its tools, it could be too large to send. */
function toInput(message: UIMessage | undefined): object | undefined {
  if (message?.role !== 'assistant') return message;
  const parts = message.parts.flatMap((part) =>
    'approval' in part && part.state === 'approval-responded'
      ? [{ state: part.state, approval: part.approval }]
      : [],
  );
  return { ...message, parts };
}
