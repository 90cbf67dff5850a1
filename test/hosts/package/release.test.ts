/** What a tag publishes. The steps are those of the workflow, up to `npm publish`. */
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { parse } from 'yaml';

import { readManifest } from '../../../infra/dev/state-folder.ts';
import { copyCheckout } from '../../repo/start/checkout.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';

interface Job {
  readonly needs?: readonly string[];
  readonly permissions?: object;
  readonly steps: readonly { readonly run?: string }[];
}

const { jobs } = parse(readIfPresent('.github/workflows/ci.yml') ?? '') as {
  jobs: Record<string, Job>;
};
const { publish, ...others } = jobs;
const commands = publish?.steps.flatMap(({ run }) => run ?? []) ?? [];
const checkout = copyCheckout();
afterAll(() => checkout.remove());
const read = (path: string) => readFileSync(join(checkout.path, path), 'utf8');
const TAG = `v${readManifest().version}`;
// Between releases, this version may have no record yet.
const RECORD = join(checkout.path, `test/engine/migrations/stored/${TAG.slice(1)}.sql.br`);
writeFileSync(RECORD, '');

function run(command: string, tag = TAG) {
  const github = {
    GITHUB_SERVER_URL: 'https://github.com',
    GITHUB_REPOSITORY: 'someone/leasehold',
  };
  const env = { ...process.env, ...github, GITHUB_REF_NAME: tag };
  return spawnSync('sh', ['-c', command], { cwd: checkout.path, env, encoding: 'utf8' });
}
const prepare = (tag?: string) =>
  run(commands.find((one) => one.includes('release.ts')) ?? 'false', tag);

test('only a tag publishes, after all other jobs, with provenance and without a token', () => {
  expect(publish).toMatchObject({
    if: "github.event_name == 'push' && github.ref_type == 'tag'",
    needs: Object.keys(others),
    permissions: { 'id-token': 'write' },
  });
  expect(commands.at(-1)).toContain('npm publish --provenance');
  expect(JSON.stringify(publish)).not.toMatch(/secrets\.|_authToken/);
});

test('a release that has not recorded itself is refused', () => {
  rmSync(RECORD);
  const { status, stderr } = prepare();
  writeFileSync(RECORD, '');
  expect([status, stderr]).toEqual([1, expect.stringContaining('is not recorded')]);
});

test('a tag of another version is refused, and so is a version without a changelog', () => {
  expect(prepare('v9.9.9')).toMatchObject({
    status: 1,
    stderr: expect.stringContaining(TAG) as string,
  });
  const changelog = read('CHANGELOG.md');
  writeFileSync(join(checkout.path, 'CHANGELOG.md'), '# Changelog\n\n## [Unreleased]\n');
  expect(prepare()).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('CHANGELOG') as string,
  });
  writeFileSync(join(checkout.path, 'CHANGELOG.md'), changelog);
});

test('the package has each page of llms.txt and the skill, and no longer says that it is unpublished', () => {
  expect(prepare().status).toBe(0);
  expect(read('package.json')).toContain('git+https://github.com/someone/leasehold.git');
  expect(read('package.json')).toContain('https://github.com/someone/leasehold/issues');
  const { stdout } = run('npm pack --dry-run --ignore-scripts --json');
  const [{ files }] = JSON.parse(stdout) as [{ files: { path: string }[] }];
  const paths = files.map(({ path }) => path);
  const listed = [...read('docs/llms.txt').matchAll(/\]\((.+?)\)/g)].map(
    ([, path]) => `docs/${path}`,
  );
  expect(listed).toContain('docs/skills/leasehold/SKILL.md');
  expect(paths).toEqual(expect.arrayContaining(['docs/llms.txt', ...listed]));
  expect(paths.filter((path) => /^(?:test|infra\/site)\//.test(path))).toEqual([]);
  const pages = paths.filter((path) => path.endsWith('.md'));
  expect(pages.filter((path) => /not on npm|npm pack \.\./i.test(read(path)))).toEqual([]);
  expect(read('README.md')).toContain('```sh\nnpm i leasehold\n');
});
