import { expect, test } from 'vitest';
import * as z from 'zod';

import { createIds } from '../../../shared/lib/web-ports.ts';
import { ManualClock } from '../../support/manual-clock.ts';

test('ids ascend, even if thousands are created in one millisecond', () => {
  const ids = createIds(new ManualClock());
  const made = Array.from({ length: 5000 }, () => z.uuidv7().parse(ids.uuidv7()));
  expect(made).toEqual(made.toSorted());
});

test.each([
  ['keep their time', 10_000, 10_000],
  ['follow the clock', 10_001, 0],
])('ids %s if the clock is set back by %i ms', (_what, backMs, leadMs) => {
  const time = new ManualClock();
  const ids = createIds(time);
  ids.uuidv7();
  time.jump(-backMs);
  expect(Number.parseInt(ids.uuidv7().slice(0, 13).replace('-', ''), 16)).toBe(time.now() + leadMs);
});
