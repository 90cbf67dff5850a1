/** What names a deploy. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { identifyCode } from '../../../functions/app/version.ts';
import { readDeployId } from '../../../functions/platforms/aws/deploy-id.ts';

const getDeploy = (variables: Record<string, string>, version?: string) =>
  identifyCode({ jobs: [], version }, variables, undefined).deploy;

test.each(['VERCEL_GIT_COMMIT_SHA', 'VERCEL_DEPLOYMENT_ID', 'K_REVISION', 'DENO_DEPLOYMENT_ID'])(
  '%s names a deploy, also beside a version that never changes',
  (name) => {
    const [first, again, second] = ['a', 'a', 'b'].map((id) => getDeploy({ [name]: id }, '1.0.0'));
    expect([again === first, second === first]).toEqual([true, false]);
    expect(getDeploy({ [name]: 'a' })).toBe(getDeploy({ [name]: 'a' }));
  },
);

test('the version in package.json names none, so each process counts as one', () => {
  const variables = { npm_package_version: '1.0.0' };
  expect(getDeploy(variables)).not.toBe(getDeploy(variables));
});

test("on Lambda, the bundle does, unless the function's code may be in a folder", () => {
  const root = mkdtempSync(join(tmpdir(), 'leasehold-bundle-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  vi.stubEnv('LAMBDA_TASK_ROOT', root).stubEnv('AWS_LAMBDA_FUNCTION_VERSION', '$LATEST');
  const ids = ['charge', 'charge', 'pay'].map((text) => {
    writeFileSync(join(root, 'index.mjs'), text);
    return readDeployId();
  });
  expect(new Set(ids)).toEqual(new Set([ids[0], ids[2]]));
  expect(ids[2]).not.toBe(ids[0]);
  mkdirSync(join(root, 'node_modules'));
  expect(readDeployId()).toBeUndefined();
  vi.stubEnv('AWS_LAMBDA_FUNCTION_VERSION', '7');
  expect(readDeployId()).toBe('7');
});
