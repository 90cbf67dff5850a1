/** `npm run check`: types, lint and format. It prints one line for each check, and the report of the tool for a failed one. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';

import { inParallel } from '../shared/lib/async.ts';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
/** Each folder has its own compiler settings, because it may use different things. */
const TYPED_FOLDERS = [
  'shared',
  'functions',
  'functions/platforms/aws',
  'functions/platforms/node',
  'functions/dashboard/client',
  'infra',
  'test',
  'test/dashboard/browser',
  'test/hosts/cloudflare/workers',
  'docs/examples',
  'docs/examples/tea-shop',
];

interface Check {
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
}

const CHECKS: readonly Check[] = [
  ...TYPED_FOLDERS.map((folder) => ({
    name: `types in ${folder}/`,
    command: 'tsc',
    // The default of four checkers needs twice the processor time, because each repeats much of the work.
    args: ['-p', folder, '--checkers', '1'],
  })),
  { name: 'lint', command: 'oxlint', args: [] },
  { name: 'format', command: 'prettier', args: ['--check', '--log-level', 'warn', '.'] },
];

// Two at a time, because none of the tools keeps all cores busy.
await inParallel(CHECKS, 2, async ({ name, command, args }) => {
  const report = await new Promise<string | undefined>((resolve) => {
    execFile(`${ROOT}/node_modules/.bin/${command}`, args, { cwd: ROOT }, (error, stdout) =>
      resolve(error ? `${stdout}${error.message}` : undefined),
    );
  });
  console.log(report === undefined ? `ok   ${name}` : `FAIL ${name}\n${report}`);
  if (report !== undefined) process.exitCode = 1;
});
