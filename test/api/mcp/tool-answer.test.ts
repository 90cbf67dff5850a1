import * as fc from 'fast-check';
import { expect, test } from 'vitest';

import { fitAnswer } from '../../../functions/mcp/fit.ts';
import { toToolResult } from '../../../functions/mcp/tool.ts';
import { WORKER_TOOLS } from '../../../functions/mcp/worker-tools.ts';
import { MAX_AGENT_TEXT_BYTES } from '../../../shared/lib/limits.ts';

test('a worker that cannot read jobs gets its whole task, and a long one only once', () => {
  const claim = (bytes: number) => {
    const body = { claim_id: 'c', jobs: [{ payload: 'x'.repeat(bytes) }] };
    return toToolResult(WORKER_TOOLS[0], { status: 200, body }, { scopes: new Set(['work']) });
  };
  const fits = claim(MAX_AGENT_TEXT_BYTES - 100);
  expect(fits.content).toEqual([{ type: 'text', text: JSON.stringify(fits.structuredContent) }]);
  const long = claim(MAX_AGENT_TEXT_BYTES);
  expect(long.structuredContent.job.payload).toHaveLength(MAX_AGENT_TEXT_BYTES);
  expect(JSON.stringify(long.content).length).toBeLessThan(200);
});

test('an answer of any shape is made to fit, and says so', async () => {
  const text = fc.nat(60_000).map((length) => 'x'.repeat(length));
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 2 },
      text,
      fc.nat(3000).map((length) => Array.from({ length }, (_, n) => ({ n, code: 'timeout' }))),
      fc.array(tie('value'), { maxLength: 4 }),
      fc.record({ message: tie('value'), payload: tie('value') }),
    ),
  }));
  await fc.assert(
    fc.property(value, (part) => {
      const answer = { id: 'a', part };
      const fitted = fitAnswer(answer);
      expect(JSON.stringify(fitted).length).toBeLessThanOrEqual(47_000);
      expect(fitted['id']).toBe('a');
      expect('too_long' in fitted).toBe(fitted !== answer);
    }),
    { numRuns: 30, seed: 1 },
  );
});
