import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { expect, test } from 'vitest';

import { streamResponse, toBufferedResponse } from '../../../functions/platforms/aws/http.ts';

test.each([
  ['text', '{"name":"Zoë 山田"}', false],
  ['an empty body', null, false],
  ['bytes that are not text', Uint8Array.of(0x1f, 0x8b, 8, 0), true],
])('%s arrives unchanged', async (_name, body, isBase64Encoded) => {
  const answer = await toBufferedResponse(new Response(body));
  expect(answer.isBase64Encoded).toBe(isBase64Encoded);
  const bytes = Buffer.from(answer.body, isBase64Encoded ? 'base64' : 'utf8');
  expect(bytes).toEqual(Buffer.from(await new Response(body).arrayBuffer()));
});

test('each cookie arrives as its own header', async () => {
  const headers = new Headers({ 'x-a': '1' });
  headers.append('set-cookie', 'a=1; Expires=Tue, 01 Dec 2026 12:00:00 GMT');
  headers.append('set-cookie', 'b=2');
  expect(await toBufferedResponse(new Response(null, { status: 204, headers }))).toMatchObject({
    statusCode: 204,
    headers: { 'x-a': '1' },
    cookies: ['a=1; Expires=Tue, 01 Dec 2026 12:00:00 GMT', 'b=2'],
  });
});

test.each([
  [202, null, '\n'],
  [303, null, '\n'],
  [200, '', '\n'],
  [200, 'text', 'text'],
])('a stream is never empty: status %i with the body %j', async (status, body, sent) => {
  const stream = new PassThrough();
  const [received] = await Promise.all([
    text(stream),
    streamResponse(new Response(body, { status }), stream),
  ]);
  expect(received).toBe(sent);
});
