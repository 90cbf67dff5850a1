/** `assertions.slow.test.ts` compiles this file. */
import { expect, expectTypeOf, test } from 'vitest';

import type { PullContext, PullHandler, work } from '../../../functions/package/pull.ts';
import type { HandlerJob } from '../../../functions/package/index.ts';

test("a test can call a PullHandler without a history, and work's own job has one", () => {
  const handler: PullHandler = (job) => job.history?.entries.length ?? 0;
  expect(handler({} as HandlerJob<unknown>, {} as PullContext)).toBe(0);
  type Run = Parameters<typeof work>[2];
  expectTypeOf(handler).toExtend<Run>();
  expectTypeOf<Parameters<Run>[0]['history']>().not.toBeNullable();
});
