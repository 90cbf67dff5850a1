import { expect, test, vi } from 'vitest';

interface Module {
  pokeSelf(runtime: object, poke: object, signal: AbortSignal): Promise<string>;
  pokeResponse(outcome: string): Response;
}

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const file: string = '../../../functions/cloudflare/runtime.ts';

test('a poke returns its outcome, and fails if code of the app answers instead', async () => {
  const { pokeSelf, pokeResponse } = (await import(file)) as Module;
  const fetch = vi.fn<() => Promise<Response>>();
  const send = () => pokeSelf({ self: () => ({ fetch }) }, {}, new AbortController().signal);
  fetch.mockResolvedValueOnce(pokeResponse('idle')).mockResolvedValueOnce(new Response('Sign in'));
  expect(await send()).toBe('idle');
  await expect(send()).rejects.toThrow('did not reach Leasehold');
});
