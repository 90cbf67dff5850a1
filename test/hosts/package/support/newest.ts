/** With `TEST_NEWEST=1`, tests install what a new user would get today, instead of the versions that they name. */
import { execFileSync } from 'node:child_process';

export const IS_NEWEST = Boolean(process.env['TEST_NEWEST']);

/**
 * Returns what to install for a package such as `next@16.5.3`. With `TEST_NEWEST`, that is its latest version. A version with
 * an equals sign, as in `typescript@=5.9.3`, always stays.
 */
export function toWanted(spec: string): string {
  const [, name = '', version = ''] = /^(.+)@[~^]?(\d.*)$/.exec(spec) ?? [];
  if (!IS_NEWEST || name === '') return spec;
  // A beta of the next major version is ahead of `latest`, so it moves on to the newest beta instead.
  const isAhead = version.includes('-') && parseInt(version) > parseInt(readLatest(name));
  return `${name}@${isAhead ? `>=${version}` : 'latest'}`;
}

function readLatest(spec: string): string {
  const name = spec.replace(/.*@npm:/, '');
  return execFileSync('npm', ['view', name, 'dist-tags.latest'], { encoding: 'utf8' });
}
