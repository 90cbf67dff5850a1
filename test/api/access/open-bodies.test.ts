import { describe, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { MAX_OPEN_BODY_BYTES, OPEN_BODY_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import { timerOf } from '../../support/timer-of.ts';
import { ALL_ROUTES, useApp } from '../../support/app.ts';
import { OWN_PAGE } from '../support/dashboard-calls.ts';

const app = await useApp();

const CHUNK_BYTES = 4096;
/** Bytes that a stream produces before anything reads it. */
const READ_AHEAD_BYTES = 2 * CHUNK_BYTES;
const FORM = { 'content-type': 'application/x-www-form-urlencoded' };
const CHANGING = ALL_ROUTES.filter(({ method }) => method !== 'GET').map(({ method, path }) => ({
  method,
  path: path.replaceAll(/:[a-z]+/g, 'x'),
}));

/** Sends an endless body, and counts the bytes that the app reads. */
async function sendEndless(
  { method, path }: { readonly method: string; readonly path: string },
  headers: Readonly<Record<string, string>>,
): Promise<{ readonly status: number; readonly readBytes: number }> {
  let readBytes = 0;
  const body = new ReadableStream<Uint8Array>({
    pull: (controller) => {
      readBytes += CHUNK_BYTES;
      controller.enqueue(new Uint8Array(CHUNK_BYTES).fill(0x61));
    },
  });
  const init = { method, headers: { ...FORM, ...headers }, body, duplex: 'half' } as const;
  const { status } = await createApp(app.deps()).fetch(
    new Request(`https://leasehold.test${path}`, init),
  );
  return { status, readBytes };
}

describe('the body of a caller without a token', () => {
  test.each(CHANGING)('$method $path reads at most 16 KiB', async (route) => {
    const { status, readBytes } = await sendEndless(route, OWN_PAGE);
    const isSignIn = route.path === '/dashboard/sign-in';
    const others: Record<string, number> = {
      '/dashboard/sign-out': 303,
      '/dashboard/signal/x': 404,
    };
    expect(status).toBe(isSignIn ? 413 : (others[route.path] ?? 401));
    expect(readBytes).toBeLessThanOrEqual(
      isSignIn ? MAX_OPEN_BODY_BYTES + READ_AHEAD_BYTES : READ_AHEAD_BYTES,
    );
  });

  test('is not read when a sign-in comes from another site', async () => {
    const signIn = { method: 'POST', path: '/dashboard/sign-in' };
    const { status, readBytes } = await sendEndless(signIn, { 'sec-fetch-site': 'cross-site' });
    expect(status).toBe(403);
    expect(readBytes).toBeLessThanOrEqual(READ_AHEAD_BYTES);
  });

  test('can be as long as the limit', async () => {
    const post = async (bytes: number): Promise<number> => {
      const body = 'token='.padEnd(bytes, 'x');
      const init = { method: 'POST', headers: { ...FORM, ...OWN_PAGE }, body };
      const request = new Request('https://leasehold.test/dashboard/sign-in', init);
      return (await createApp(app.deps()).fetch(request)).status;
    };
    expect(await post(MAX_OPEN_BODY_BYTES)).toBe(400); // read, and no token is that long
    expect(await post(MAX_OPEN_BODY_BYTES + 1)).toBe(413);
  });

  test('is 408 when only a part of it arrives in time', async () => {
    const [begun, over] = [Promise.withResolvers<number>(), Promise.withResolvers<void>()];
    const sleep = async (milliseconds: number): Promise<void> => {
      begun.resolve(milliseconds);
      await over.promise;
    };
    let cancelled = false;
    const half = new ReadableStream<Uint8Array>({
      start: (controller) => controller.enqueue(new TextEncoder().encode('token=')),
      cancel: () => {
        cancelled = true;
      },
    });
    const headers = { ...FORM, ...OWN_PAGE };
    const init = { method: 'POST', headers, body: half, duplex: 'half' } as const;
    const answer = createApp(app.deps({ timer: timerOf({ sleep }) })).fetch(
      new Request('https://leasehold.test/dashboard/sign-in', init),
    );
    expect(await begun.promise).toBe(OPEN_BODY_TIMEOUT_MS);
    over.resolve();
    expect((await answer).status).toBe(408);
    expect(cancelled).toBe(true);
  });
});
