/** `npm run check`: types, lint and format. It prints one line for each check, and the report of the tool for a failed one. */
import { exec } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { inParallel } from '../shared/lib/async.ts';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const BIN = join('node_modules', '.bin/');
/**
 * Each folder has its own compiler settings, because it may use different things. The tests are
 * only linted. `test/api/types/assertions.slow.test.ts` compiles those that assert a type.
 */
const TYPED_FOLDERS = [
  'shared',
  'functions',
  'functions/platforms/aws',
  'functions/platforms/node',
  'functions/dashboard/client',
  'infra',
  'docs/examples',
  'docs/examples/customer-webhooks',
  'docs/examples/tea-shop',
];

interface Check {
  readonly name: string;
  readonly command: string;
}

const CHECKS: readonly Check[] = [
  ...TYPED_FOLDERS.map((folder) => ({
    name: `types in ${folder}/`,
    // The default of four checkers needs twice the processor time, because each repeats much of the work.
    command: `tsc -p ${folder} --checkers 1`,
  })),
  { name: 'lint', command: 'oxlint' },
  { name: 'format', command: 'prettier --check --log-level warn .' },
];

// Two at a time, because none of the tools keeps all cores busy.
await inParallel(CHECKS, 2, async ({ name, command }) => {
  const report = await new Promise<string | undefined>((resolve) => {
    // In a shell, because the files in `.bin` are batch files on Windows.
    exec(`${BIN}${command}`, { cwd: ROOT }, (error, stdout) =>
      resolve(error ? `${stdout}${error.message}` : undefined),
    );
  });
  console.log(report === undefined ? `ok   ${name}` : `FAIL ${name}\n${report}`);
  if (report !== undefined) process.exitCode = 1;
});
