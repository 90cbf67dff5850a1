import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { openStateFolder, ROOT } from '../../../../infra/dev/state-folder.ts';

/** An error of the compiler. */
export interface TypeFault {
  /** The line of the source, from 0. */
  readonly line: number;
  /** The text from the place of the error to the end of the line. */
  readonly at: string;
  readonly message: string;
}

/** The settings that most apps have. */
const OPTIONS = {
  target: 'ES2024',
  lib: ['ES2024'],
  module: 'ESNext',
  moduleResolution: 'bundler',
  types: ['node'],
  strict: true,
  skipLibCheck: true,
  noEmit: true,
  allowImportingTsExtensions: true,
};

/**
 * Compiles the file of an app that has installed the package.
 *
 * @param subPaths the sub-paths that it imports, such as `node` for `leasehold/node`
 */
export async function compile(
  lines: readonly string[],
  subPaths: readonly string[],
): Promise<TypeFault[]> {
  const folder = mkdtempSync(join(openStateFolder().path, 'types-'));
  const entry = (name: string): string[] => [join(ROOT, 'functions/package', `${name}.ts`)];
  const paths = {
    leasehold: entry('index'),
    ...Object.fromEntries(subPaths.map((name) => [`leasehold/${name}`, entry(name)])),
  };
  try {
    writeFileSync(join(folder, 'app.ts'), lines.join('\n'));
    const config = { compilerOptions: { ...OPTIONS, paths }, files: ['app.ts'] };
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config));
    return faultsIn(await outputOf(['-p', folder, '--pretty', 'false', '--checkers', '1']), lines);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Compiles these files of the repository with the settings in `tsconfig`. Returns their errors, but
 * not the errors of other tests' helpers that they import.
 */
export async function compileFiles(tsconfig: string, files: readonly string[]): Promise<string[]> {
  const folder = mkdtempSync(join(openStateFolder().path, 'types-'));
  try {
    const config = {
      extends: join(ROOT, tsconfig),
      files: files.map((file) => join(ROOT, file)),
      include: [],
    };
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config));
    const output = await outputOf(['-p', folder, '--pretty', 'false', '--checkers', '1']);
    const isOfHelper = (error: string) =>
      error.startsWith('test/') && !files.some((file) => error.startsWith(file));
    return output.split(/\n(?! )/).filter((error) => error !== '' && !isOfHelper(error));
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function outputOf(args: readonly string[]): Promise<string> {
  return new Promise((resolve) => {
    execFile(join(ROOT, 'node_modules/.bin/tsc'), args, { cwd: ROOT }, (_error, stdout) =>
      resolve(stdout),
    );
  });
}

/** Each error begins with its place. Further lines explain it. */
function faultsIn(output: string, lines: readonly string[]): TypeFault[] {
  return output.split(/\n(?! )/).flatMap((text) => {
    const [, file = '', row, column, message = ''] =
      /^(\S+)\((\d+),(\d+)\): error TS\d+: (.*)$/s.exec(text.trim()) ?? [];
    if (message === '') return text.trim() === '' ? [] : [{ line: -1, at: '', message: text }];
    if (!file.endsWith('/app.ts')) return [{ line: -1, at: file, message }];
    const line = Number(row) - 1;
    return [{ line, at: lines[line]?.slice(Number(column) - 1) ?? '', message }];
  });
}
