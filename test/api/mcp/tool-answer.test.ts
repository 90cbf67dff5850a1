import { expect, test } from 'vitest';

import { toToolResult } from '../../../functions/mcp/tool.ts';
import { getJob } from '../../../functions/mcp/tools.ts';
import { MAX_AGENT_TEXT_BYTES } from '../../../shared/lib/limits.ts';

test('a long answer to an agent is sent once, and not repeated as text', () => {
  const bodyOf = (bytes: number) => ({ payload: 'x'.repeat(bytes - '{"payload":""}'.length) });
  const fits = toToolResult(getJob, { status: 200, body: bodyOf(MAX_AGENT_TEXT_BYTES) });
  expect(fits.content).toEqual([{ type: 'text', text: JSON.stringify(fits.structuredContent) }]);
  const long = toToolResult(getJob, { status: 200, body: bodyOf(MAX_AGENT_TEXT_BYTES + 1) });
  expect(long.structuredContent).toEqual(bodyOf(MAX_AGENT_TEXT_BYTES + 1));
  expect(JSON.stringify(long.content).length).toBeLessThan(200);
});
