/** The checks that need no database: types, lint and format. Each counts as one test of `npm test`. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** Each folder has its own compiler settings, because it may use different things. */
const TYPED_FOLDERS = [
  'shared',
  'functions',
  'functions/platforms/aws',
  'functions/platforms/node',
  'functions/board/client',
  'infra',
  'test',
  'test/browser',
  'test/acceptance/cloudflare/workers',
  'docs/examples',
  'docs/examples/tea-shop',
];

interface Check {
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
}

const CHECKS: readonly Check[] = [
  ...TYPED_FOLDERS.filter((folder) => existsSync(`${ROOT}/${folder}`)).map((folder) => ({
    name: `types in ${folder}/`,
    command: 'tsc',
    args: ['-p', folder],
  })),
  { name: 'lint', command: 'oxlint', args: [] },
  { name: 'format', command: 'prettier', args: ['--check', '--log-level', 'warn', '.'] },
];

export interface Tally {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
}

/** Runs every check and prints one line for each. Prints the report of the tool for a failed check. */
export async function runChecks(print: (text: string) => void): Promise<Tally> {
  let failed = 0;
  for (const { name, command, args } of CHECKS) {
    const report = await new Promise<string | undefined>((resolve) => {
      execFile(`${ROOT}/node_modules/.bin/${command}`, args, { cwd: ROOT }, (error, stdout) =>
        resolve(error ? `${stdout}${error.message}` : undefined),
      );
    });
    print(report === undefined ? `ok   ${name}` : `FAIL ${name}\n${report}`);
    if (report !== undefined) failed += 1;
  }
  return { passed: CHECKS.length - failed, failed, skipped: 0 };
}
