// The `prepare` script, which builds the package when an app installs it from a git URL. npm
// doesn't run `prepack` for that. This file runs on the user's own Node, so it is plain JavaScript.
//
// npm also runs `prepare` after each `npm ci` in this repository, where a build would waste time.
// It sets `npm_package_resolved` only when it reads this folder as a package. Under `npm pack` and
// `npm publish` it does that too, but then `prepack` has just built it.

import { spawnSync } from 'node:child_process';

const { npm_package_resolved: source, npm_command: command } = process.env;

if (source !== undefined && command !== 'pack' && command !== 'publish') {
  const build = ['infra/dev/with-setup.mjs', 'infra/package/build.ts'];
  process.exitCode = spawnSync(process.execPath, build, { stdio: 'inherit' }).status ?? 1;
}
