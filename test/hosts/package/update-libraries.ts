/**
 * Updates the database libraries in `package.json` to their newest versions. `.ci/run newest` runs this in a copy of the
 * project, with `TEST_NEWEST=1`.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

import { toWanted } from './support/newest.ts';

type Versions = Readonly<Record<string, string>>;

const LIBRARY =
  /^(?:@(?:prisma|mikro-orm|neondatabase)\/|(?:pg|postgres|drizzle-orm|kysely|knex|typeorm|sequelize)\b)/;

const { dependencies, devDependencies } = JSON.parse(readFileSync('package.json', 'utf8')) as {
  dependencies: Versions;
  devDependencies: Versions;
};
const wanted = Object.entries({ ...dependencies, ...devDependencies })
  .filter(([name]) => LIBRARY.test(name) && !name.endsWith('-oldest'))
  .map(([name, version]) => toWanted(`${name}@${version}`));
process.stdout.write(`Installing ${wanted.join(' ')}\n`);
// One library's range for another must not hold that one back, because an app would install only one of them.
const flags = ['--prefer-online', '--force', '--no-audit', '--no-fund', '--loglevel=error'];
execFileSync('npm', ['install', ...flags, ...wanted], { stdio: 'inherit' });
