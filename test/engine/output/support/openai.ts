/** A server that speaks OpenAI's Responses API, with streaming. It stores nothing, so call it with `store: false`. */
import type { ServerResponse } from 'node:http';
import { json } from 'node:stream/consumers';

import { startLoopbackServer } from '../../../support/loopback-server.ts';
import type { Reply } from './anthropic.ts';

interface ModelRequest {
  readonly input: readonly { readonly role?: string }[];
}

/** As `startModelServer` of anthropic.ts. It plays no errors, and each reply needs a text. */
export async function startOpenAiServer(reply: (turn: number) => Reply) {
  const requests: ModelRequest[] = [];
  const server = await startLoopbackServer();
  server.serve((incoming, response) => {
    void json(incoming).then(async (body) => {
      const request = body as ModelRequest;
      requests.push(request);
      await respond(reply(getTurn(request)), response);
    });
  });
  return {
    url: server.url('/v1'),
    requests,
    turns: () => requests.map(getTurn),
    close: () => void server.close(),
  };
}

function getTurn({ input }: ModelRequest): number {
  return input.filter(({ role }) => role === 'assistant').length + 1;
}

async function respond(reply: Reply, response: ServerResponse): Promise<void> {
  const { text = '', calls = [], reasoning, source } = reply;
  const send = (name: string, data: object) => {
    const type = `response.${name}`;
    response.write(`event: ${type}\ndata: ${JSON.stringify({ type, ...data })}\n\n`);
  };
  let items = 0;
  const addItem = (fields: object) => {
    const item = { id: `item_${crypto.randomUUID()}`, ...fields };
    const output_index = items++;
    send('output_item.added', { output_index, item });
    return {
      send: (name: string, data: object) => send(name, { output_index, item_id: item.id, ...data }),
      end: (more: object = {}) =>
        send('output_item.done', { output_index, item: { ...item, status: 'completed', ...more } }),
    };
  };

  response.writeHead(200, { 'content-type': 'text/event-stream' });
  send('created', { response: { id: `resp_${crypto.randomUUID()}`, created_at: 1, model: 'gpt' } });
  if (reasoning !== undefined) {
    const thoughts = addItem({ type: 'reasoning' });
    thoughts.send('reasoning_summary_part.added', { summary_index: 0 });
    thoughts.send('reasoning_summary_text.delta', { summary_index: 0, delta: reasoning });
    thoughts.send('reasoning_summary_part.done', { summary_index: 0 });
    thoughts.end({ encrypted_content: 'sealed-thoughts' });
  }
  const message = addItem({ type: 'message', role: 'assistant' });
  if (source !== undefined) {
    const annotation = { type: 'url_citation', start_index: 0, end_index: 0, ...source };
    message.send('output_text.annotation.added', { annotation });
  }
  for (const [at, delta] of text.split(/(?<= )/).entries()) {
    if ((await reply.beforeWord?.(at)) !== undefined) return void response.end();
    message.send('output_text.delta', { delta });
  }
  message.end();
  for (const { name, input, id = `call_${crypto.randomUUID()}` } of calls) {
    const call = addItem({ type: 'function_call', call_id: id, name, arguments: '' });
    call.send('function_call_arguments.delta', { delta: JSON.stringify(input) });
    call.end({ arguments: JSON.stringify(input) });
  }
  send('completed', { response: { usage: { input_tokens: 10, output_tokens: 5 } } });
  response.end();
}
