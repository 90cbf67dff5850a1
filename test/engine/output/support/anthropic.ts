/** A server that speaks Anthropic's Messages API, with and without streaming. The test says what the model answers. */
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';

export interface ModelRequest {
  readonly stream?: boolean;
  readonly messages: readonly { readonly role: string; readonly content: unknown }[];
}

export interface Reply {
  readonly text?: string;
  /** Where a stream splits the text. Default: after each space. */
  readonly splitAt?: RegExp;
  /** Only in a stream: thoughts before the text, and a page that the text cites. */
  readonly reasoning?: string;
  readonly source?: { readonly url: string; readonly title: string };
  readonly calls?: readonly {
    readonly name: string;
    readonly input: object;
    readonly id?: string;
  }[];
  /** Responds with this error instead. */
  readonly status?: number;
  readonly headers?: Readonly<Record<string, string>>;
  /** Runs before each word of a stream. `close` ends the response there, and `error` sends the API's event for an error. */
  readonly beforeWord?: (
    index: number,
  ) => Promise<'close' | 'error' | void> | 'close' | 'error' | void;
}

export interface ModelServer {
  /** For `baseURL`. */
  readonly url: string;
  readonly requests: ModelRequest[];
  /** The number of each request in its conversation, from 1. */
  turns(): number[];
  close(): void;
}

const USAGE = { input_tokens: 10, output_tokens: 5 };

export async function startModelServer(
  reply: (turn: number, request: ModelRequest) => Reply,
): Promise<ModelServer> {
  const requests: ModelRequest[] = [];
  const server = createServer((incoming, response) => {
    void json(incoming).then(async (body) => {
      const request = body as ModelRequest;
      requests.push(request);
      await respond(request, reply(getTurn(request), request), response);
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`,
    requests,
    turns: () => requests.map(getTurn),
    close: () => server.close().closeAllConnections(),
  };
}

function getTurn({ messages }: ModelRequest): number {
  return messages.filter(({ role }) => role === 'assistant').length + 1;
}

async function respond(
  request: ModelRequest,
  reply: Reply,
  response: ServerResponse,
): Promise<void> {
  const { text = '', calls = [], status, headers } = reply;
  const asJson = { 'content-type': 'application/json', ...headers };
  if (status !== undefined) {
    const error = { type: 'api_error', message: `The API said ${status}.` };
    return void response.writeHead(status, asJson).end(JSON.stringify({ type: 'error', error }));
  }
  // As with the real API, a repeated request gets other ids.
  const uses = calls.map((call) => ({
    type: 'tool_use',
    id: `toolu_${crypto.randomUUID()}`,
    ...call,
  }));
  const stop = { stop_reason: uses.length > 0 ? 'tool_use' : 'end_turn', stop_sequence: null };
  const message = {
    id: 'msg_1',
    type: 'message',
    role: 'assistant',
    model: 'claude',
    usage: USAGE,
  };
  if (request.stream !== true) {
    const content = [...(text ? [{ type: 'text', text }] : []), ...uses];
    return void response
      .writeHead(200, asJson)
      .end(JSON.stringify({ ...message, content, ...stop }));
  }

  const send = (type: string, data: object = {}) =>
    response.write(`event: ${type}\ndata: ${JSON.stringify({ type, ...data })}\n\n`);
  response.writeHead(200, { 'content-type': 'text/event-stream' });
  send('message_start', { message: { ...message, content: [] } });
  let index = 0;
  const sendDelta = (delta: object) => send('content_block_delta', { index, delta });
  if (reply.reasoning !== undefined) {
    send('content_block_start', { index, content_block: { type: 'thinking', thinking: '' } });
    sendDelta({ type: 'thinking_delta', thinking: reply.reasoning });
    sendDelta({ type: 'signature_delta', signature: 'sealed-thoughts' });
    send('content_block_stop', { index: index++ });
  }
  send('content_block_start', { index, content_block: { type: 'text', text: '' } });
  if (reply.source !== undefined) {
    const found = { type: 'web_search_result_location', cited_text: '', encrypted_index: '1' };
    sendDelta({ type: 'citations_delta', citation: { ...found, ...reply.source } });
  }
  for (const [at, word] of text.split(reply.splitAt ?? /(?<= )/).entries()) {
    const fault = await reply.beforeWord?.(at);
    if (fault === 'error')
      send('error', { error: { type: 'overloaded_error', message: 'Overloaded' } });
    if (fault !== undefined) return void response.end();
    sendDelta({ type: 'text_delta', text: word });
  }
  send('content_block_stop', { index: index++ });
  for (const { input, ...use } of uses) {
    send('content_block_start', { index, content_block: { ...use, input: {} } });
    sendDelta({ type: 'input_json_delta', partial_json: JSON.stringify(input) });
    send('content_block_stop', { index: index++ });
  }
  send('message_delta', { delta: stop, usage: USAGE });
  send('message_stop');
  response.end();
}
