import * as fc from 'fast-check';
import { beforeEach, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import type { App } from '../../../functions/http/app.ts';
import { objectSchema } from '../../../functions/mcp/server.ts';
import { TOOLS } from '../../../functions/mcp/tools.ts';
import { MAX_POLL_MS } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { anyField, fieldOf } from '../support/fuzz-values.ts';
import { timerOf } from '../../support/timer-of.ts';

const CALLS = 800;
const TIMEOUT_MS = 120_000;

let fuzzed: App;
const app = await useApp();
beforeEach(() => {
  // Pauses take no time, so a claim that waits ends at once.
  let passedMs = 0;
  const { clock } = app.deps();
  fuzzed = createApp(
    app.deps({
      clock: { now: () => clock.now() + passedMs },
      timer: timerOf({
        sleep: async (ms, signal) => {
          if (ms > MAX_POLL_MS) return await webTimer.sleep(ms, signal); // a time-out
          passedMs += ms;
        },
      }),
    }),
  );
});

/** Arguments of a tool with odd values, and sometimes an unknown field. */
const toolCall = fc.constantFrom(...TOOLS).chain(({ name, input }) => {
  const { properties } = objectSchema(input);
  const fields = Object.keys(properties as Record<string, unknown>);
  return fc
    .tuple(
      fc.array(fieldOf([...fields, 'job_id']), { maxLength: 5 }),
      fc.oneof(
        { arbitrary: fc.constant([]), weight: 6 },
        { arbitrary: fc.tuple(anyField), weight: 1 },
      ),
    )
    .map(([known, others]) => ({ name, arguments: Object.fromEntries([...known, ...others]) }));
});

test(
  'every tool answers odd arguments in time and without an internal error',
  { timeout: TIMEOUT_MS },
  async () => {
    let taken = 0;
    const headers = {
      authorization: (await app.request('GET', '/')).headers.get('authorization') ?? '',
      'content-type': 'application/json',
    };
    await fc.assert(
      fc.property(toolCall, async (params) => {
        const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params };
        const response = await fuzzed.fetch(
          new Request('https://fuzz.test/mcp', {
            method: 'POST',
            headers,
            body: JSON.stringify(message),
          }),
        );
        const text = await response.text();
        // A message that cannot be written as JSON is refused before it is a call.
        if (response.status === 400 && text.includes('"code":"invalid_json"')) return;
        expect(response.status).toBe(200);
        const { result } = JSON.parse(text) as {
          readonly result?: {
            readonly isError?: boolean;
            readonly structuredContent: Readonly<Record<string, unknown>>;
          };
        };
        if (result === undefined) throw new Error(text);
        if (result.isError !== true) taken += 1;
        expect(['internal_error', 'database_error']).not.toContain(
          result.structuredContent['code'],
        );
      }),
      { numRuns: CALLS },
    );
    expect(taken).toBeGreaterThan(0);
  },
);
