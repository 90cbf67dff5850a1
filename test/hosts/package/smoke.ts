/**
 * Installs a tarball in an empty folder, and runs two job types under `leasehold dev`. That starts its own Postgres, unless
 * `DATABASE_URL` names one. The workflow runs this on macOS and Windows, so it uses nothing but Node and npm.
 *
 *     node test/hosts/package/smoke.ts dist/leasehold-1.0.0-rc.6.tgz
 */
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { chmodSync, copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const APP = `
import { writeFileSync } from 'node:fs';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';

const effects = [];
const mail = defineJob({
  type: 'mail',
  run: ({ payload }) => {
    effects.push('mail');
    return 'Sent to ' + payload.to;
  },
});
const order = defineJob({
  type: 'order',
  run: async ({ payload }, ctx) => {
    await ctx.step('charge', () => effects.push('charge'));
    await ctx.sleep('cool off', '1 s');
    return await ctx.call('confirm', mail, payload);
  },
});
const jobs = leasehold({ jobs: [order, mail] });
const worker = await jobs.start();
const result = await jobs.result(await jobs.enqueue(order, { to: 'Zoë' }));
await worker.stop();
writeFileSync('outcome.json', JSON.stringify({ result, effects }));
`;

const [tarball] = process.argv.slice(2);
assert(tarball, 'Give the path of the tarball. "npm run package" writes it to dist/.');

// Many home folders have a space in their name.
const folder = mkdtempSync(join(tmpdir(), 'leasehold smoke-'));
try {
  chmodSync(folder, 0o755); // Postgres may run as another user
  copyFileSync(tarball, join(folder, 'leasehold.tgz'));
  writeFileSync(join(folder, 'package.json'), '{ "private": true, "type": "module" }');
  writeFileSync(join(folder, 'app.js'), APP);
  run('npm install --no-audit --no-fund ./leasehold.tgz');
  run('npx leasehold dev -- node app.js');
  assert.deepEqual(JSON.parse(readFileSync(join(folder, 'outcome.json'), 'utf8')), {
    result: 'Sent to Zoë',
    effects: ['charge', 'mail'],
  });
  process.stdout.write(`Both jobs ran on ${process.platform} with Node ${process.version}.\n`);
} finally {
  // Windows keeps files locked for a moment after their process has ended.
  rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
}

/** It uses a shell, because `npm` and `npx` are batch files on Windows. */
function run(command: string): void {
  execSync(command, { cwd: folder, stdio: 'inherit', timeout: 300_000 });
}
