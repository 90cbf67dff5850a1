/** The browser's side of a chat. It imports only types from the SDK. `chat.ts` has the overview. */
import type { ChatRequestOptions, ChatTransport, UIMessage, UIMessageChunk } from 'ai';

import { watch } from '../../shared/client/watch.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import { interrupt, readTurn, toChunks, toStartChunk, toStream } from './turn.ts';
import type { ChatMetadata, Turn } from './turn.ts';

/** A value, or a function that is called for each request to get the value. */
type Resolvable<Value> = Value | (() => Value | PromiseLike<Value>);

/** @experimental */
export interface OpenChatOptions {
  /** Sent with each request to the chat's URL, such as `authorization`. Cookies need nothing here. */
  readonly headers?: Resolvable<Readonly<Record<string, string>> | Headers>;
  /** Sent with each message, approval and `regenerate`, for the chat's `body` schema. The `body` of `sendMessage` adds to it. */
  readonly body?: Resolvable<object>;
  /** Sends the requests to the chat's URL. Default: the global one. */
  readonly fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /** The address of Leasehold, from which the answers are read. Default: its path on the origin of the chat's URL. */
  readonly watchUrl?: string;
}

/** @experimental */
export interface OpenedChat<Message extends UIMessage = UIMessage> {
  /** The history when the chat was opened, without the running answer. */
  readonly messages: Message[];
  readonly transport: ChatTransport<Message>;
  /** Ends the running answer, and saves the text so far. `useChat`'s own `stop` only stops reading, because it also runs on unmount. */
  readonly stop: () => Promise<void>;
  /**
   * Loads the history again. `resumeStream` alone brings the last answer, but not the messages that another tab has sent.
   *
   * @example chat.setMessages(await loadMessages()); await chat.resumeStream();
   */
  readonly loadMessages: () => Promise<Message[]>;
}

/**
 * Opens a chat of `defineChat` for `useChat`. With `resume`, the page continues a running answer.
 *
 * @experimental
 * @param url where your app calls `chat.serve`
 * @throws {Error} with the `status` and the text of a failed response, such as 403. `useChat` shows later ones as its `error`
 * @example
 * const { stop, ...opened } = await openChat(`/chat/${id}`);
 * useChat({ ...opened, resume: true });
 */
export async function openChat<Message extends UIMessage = UIMessage>(
  url: string,
  options: OpenChatOptions = {},
): Promise<OpenedChat<Message>> {
  type State = { messages: Message[]; version: number; turn?: Turn };
  const call = createCaller(url, options);
  /** The version up to which this page has all messages of the user. Only with the latest may it replace one. */
  let version = 0;
  /** The version whose last answer this page has in full. */
  let shownVersion = 0;
  let sending: Promise<Turn> | undefined;
  let sentId: string | undefined;

  async function loadMessages(): Promise<Message[]> {
    const state = await call<State>('GET');
    ({ version } = state.turn ?? state);
    shownVersion = state.version;
    return state.messages;
  }

  async function* follow(
    turn: Turn,
    last: Message | undefined,
    request: ChatRequestOptions & { abortSignal?: AbortSignal | undefined },
  ) {
    const { token, messageId } = turn;
    const { headers, abortSignal: signal } = request;
    const address =
      options.watchUrl ?? (/^https?:/.test(url) ? new URL(token.path, url).href : undefined);
    const refresh = () =>
      call<Turn['token']>('GET', { headers, query: `turn=${token.jobId}` }).catch(toRefreshError);
    yield toStartChunk(token.jobId, messageId);
    for await (const chunk of readTurn(watch(token, { url: address, signal, refresh }), last)) {
      if (chunk.type === 'finish') shownVersion = turn.version;
      yield chunk;
    }
  }

  /** The SDK builds a resumed message from nothing, so it first gets what is saved of it. */
  async function* resume(
    state: State,
    request: Parameters<typeof follow>[2],
  ): AsyncGenerator<UIMessageChunk> {
    const last = state.messages.at(-1);
    if (last?.role === 'assistant') {
      yield { type: 'start', messageId: last.id, messageMetadata: last.metadata };
      yield* last.parts.flatMap(toChunks);
    }
    if (state.turn) return yield* follow(state.turn, last, request);
    shownVersion = state.version;
    const { ended } = Object(last?.metadata) as ChatMetadata;
    yield* ended ? interrupt(ended) : [{ type: 'finish' } as const];
  }

  return {
    messages: await loadMessages(),
    loadMessages,
    transport: {
      resumeStreamIsReplay: true,
      sendMessages: async (request) => {
        const last = request.messages.at(-1);
        sentId = last?.id;
        sending = resolve(options.body).then((body) =>
          call<Turn>('POST', {
            headers: request.headers,
            input: { ...toInput(last), version, body: { ...body, ...request.body } },
          }),
        );
        const begun = await sending;
        [version, sentId] = [begun.version, undefined];
        return toStream(follow(begun, last, request));
      },
      reconnectToStream: async (request) => {
        const before = sending;
        const state = await call<State>('GET', { headers: request.headers, query: 'resume' });
        // The page has sent a message meanwhile, and reads its answer already.
        if (sending !== before) return null;
        // The turn is this page's own, and only the response to its request was lost.
        if (state.messages.some(({ id }) => id === sentId))
          [version, sentId] = [(state.turn ?? state).version, undefined];
        const hasMissed =
          state.version !== shownVersion && state.messages.at(-1)?.role === 'assistant';
        return state.turn || hasMissed ? toStream(resume(state, request)) : null;
      },
    },
    stop: async () => {
      // `sendMessage` awaits a few promises before it calls the transport.
      await webTimer.sleep(0);
      await sending?.catch(() => undefined);
      await call('DELETE');
    },
  };
}

function createCaller(url: string, { headers: common, fetch: send = fetch }: OpenChatOptions) {
  type RequestParts = { headers?: ChatRequestOptions['headers']; query?: string; input?: object };
  return async <Result>(
    method: string,
    { headers: own, query, input }: RequestParts = {},
  ): Promise<Result> => {
    const headers: Record<string, string> = {};
    for (const given of [await resolve(common), own, { 'content-type': 'application/json' }])
      new Headers(given).forEach((value, name) => (headers[name] = value));
    const address = query ? `${url}${url.includes('?') ? '&' : '?'}${query}` : url;
    const response = await send(address, {
      method,
      headers,
      body: input ? JSON.stringify(input) : null,
    });
    if (response.ok) return (await response.json()) as Result;
    throw Object.assign(new Error(await response.text()), { status: response.status });
  };
}

async function resolve<Value>(value: Resolvable<Value>): Promise<Value> {
  return typeof value === 'function' ? await (value as () => PromiseLike<Value>)() : value;
}

/** `watch` asks again after a `TypeError`. A server that restarts or is busy has not ended the access. */
function toRefreshError(error: Error & { status?: number }): never {
  const { status = 0, message } = error;
  throw status >= 500 || status === 429 ? new TypeError(message) : error;
}

/** Of an answer, the server takes only the approvals. With the results of its tools, it could be too large to send. */
function toInput(message: UIMessage | undefined): object | undefined {
  if (message?.role !== 'assistant') return message;
  const parts = message.parts.flatMap((part) =>
    'approval' in part && part.state === 'approval-responded'
      ? [{ state: part.state, approval: part.approval }]
      : [],
  );
  return { id: message.id, role: message.role, parts };
}
