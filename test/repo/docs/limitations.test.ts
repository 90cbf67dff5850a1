/** People read the limitations while they compare us with other queues, and give up on a long list. */
import { expect, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';

test('the limitations fit on two screens: put a caveat into the guide of its feature', () => {
  const words = readIfPresent('docs/limitations.md')?.match(/\S+/g);
  expect(words?.length).toBeLessThanOrEqual(900);
});
