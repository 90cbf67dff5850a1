import { gzipSync } from 'node:zlib';
import { expect, test } from 'vitest';

import { buildBoard } from '../../infra/build-board.ts';

/** What the board may add to the code of a deployment, compressed. */
const MAX_BOARD_BYTES = 150_000;

test(`the board builds, and has at most ${MAX_BOARD_BYTES} bytes when compressed`, async () => {
  expect(gzipSync(await buildBoard(), { level: 9 }).length).toBeLessThanOrEqual(MAX_BOARD_BYTES);
});
