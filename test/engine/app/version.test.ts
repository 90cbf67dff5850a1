/** What names a build. */
import { expect, test } from 'vitest';

import { identifyBuild } from '../../../functions/app/version.ts';

const getBuild = (variables: Record<string, string>, version?: string) =>
  identifyBuild({ jobs: [], version }, variables, undefined);

test.each([
  'VERCEL_GIT_COMMIT_SHA',
  'VERCEL_DEPLOYMENT_ID',
  'K_REVISION',
  'CLOUD_RUN_REVISION',
  'DENO_DEPLOYMENT_ID',
])('%s names a build, also beside a version that never changes', (name) => {
  const [first, again, second] = ['a', 'a', 'b'].map((id) => getBuild({ [name]: id }, '1.0.0'));
  expect([again === first, second === first]).toEqual([true, false]);
});

test('without a name, all processes of the same code are one build', () => {
  expect(getBuild({})).toBe(getBuild({}));
});
