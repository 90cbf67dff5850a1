/** Returns a stream that proxies must not cache or buffer. */
export function streamAnswer(body: ReadableStream<Uint8Array>, polls = false): Response {
  return new Response(body, {
    headers: {
      'content-type': 'text/event-stream; charset=utf-8',
      'cache-control': 'no-store, no-transform',
      'x-accel-buffering': 'no',
      ...(polls ? { 'leasehold-feed': 'polls' } : {}),
    },
  });
}
