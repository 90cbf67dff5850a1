/**
 * Other tests write an app's files by hand, so they can't notice when new projects begin to look different. This one starts from
 * Cloudflare's own generator, whose newest version `.ci/run newest` runs each week.
 */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { installRecipe, LONG } from './support/recipe.ts';

/** Without `--no-auto-update`, it would fetch and run its own latest version. */
const CREATE =
  'npx create-cloudflare shop --type=hello-world --lang=ts --no-deploy --no-git --no-auto-update --accept-defaults';

test('init recognizes a project from "npm create cloudflare"', LONG, async () => {
  const app = await installRecipe({}, ['create-cloudflare@2.74.0']);
  await app.run('sh', ['-c', `${CREATE} </dev/null`], {
    CREATE_CLOUDFLARE_TELEMETRY_DISABLED: '1',
  });
  // `init` exits with 1 if it leaves an edit to the user, such as that of the Worker's entry.
  const init = app.start('sh', ['-c', 'cd shop && ../node_modules/.bin/leasehold init --yes'], {
    INIT_CWD: join(app.folder, 'shop'),
  });
  await init.exit;
  const [jobsFile = ''] = globSync('shop/src/jobs.*', { cwd: app.folder });
  if (jobsFile === '') throw new Error(`init wrote no jobs:\n${init.output()}`);
  expect(readFileSync(join(app.folder, jobsFile), 'utf8')).toContain('leasehold/cloudflare');
});
