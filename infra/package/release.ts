/**
 * `node infra/package/release.ts <tag>` prepares a checkout for `npm publish`, but doesn't publish it. The release workflow runs
 * this script for each tag.
 */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';

/** The docs carry these pre-release instructions, which we remove because they would be wrong in a published package. */
const UNPUBLISHED = /^> \*\*Not on npm yet\.\*\*.*\n\n/gm;
const FROM_CLONE = /^npm pack \.\.\/leasehold\nnpm i \S+/gm;

const [tag] = process.argv.slice(2);
const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: repository } = process.env;
const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as { version: string };
const { version } = manifest;

if (tag !== `v${version}`)
  stop(`package.json has version ${version}, so the tag must be v${version}.`);
if (!readFileSync('CHANGELOG.md', 'utf8').includes(`\n## [${version}]`))
  stop(`CHANGELOG.md has no section "## [${version}]".`);
// Without its stored database, no test would notice if this release's migrations changed later.
if (!existsSync(`test/engine/migrations/stored/${version}.sql.br`))
  stop(`${version} is not recorded. Run "npm run version", and commit the result.`);

for (const page of globSync(['README.md', 'docs/{*,*/*,examples/*/*}.md'])) {
  const text = readFileSync(page, 'utf8');
  writeFileSync(page, text.replace(UNPUBLISHED, '').replace(FROM_CLONE, 'npm i leasehold'));
}

// npm rejects provenance unless package.json specifies the repository that the package was built from.
if (server && repository) {
  const home = `${server}/${repository}`;
  const source = {
    repository: { type: 'git', url: `git+${home}.git` },
    bugs: { url: `${home}/issues` },
  };
  writeFileSync('package.json', `${JSON.stringify({ ...manifest, ...source }, null, 2)}\n`);
}
console.log(`Ready to publish ${version}.`);

function stop(message: string): never {
  console.error(message);
  process.exit(1);
}
