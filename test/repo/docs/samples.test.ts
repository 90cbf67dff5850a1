/** The TypeScript samples of the documentation compile against the package as it is. */
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { pages, samplesOf } from './support/pages.ts';

const SUPPORT = join(ROOT, 'test/repo/docs/support');
/** `// src/jobs.ts` in the first line names the file, so that other samples of the page can import it. */
const FILE_NAME = /^\/\/ ([\w./[\]-]+\.tsx?)\b/;

const folder = mkdtempSync(join(tmpdir(), 'leasehold-samples-'));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test('the TypeScript samples have no type errors', { timeout: 120_000 }, async () => {
  const samples = pages().flatMap((page) =>
    ['ts', 'tsx'].flatMap((kind) =>
      samplesOf(page, kind).map(({ line, text }) => ({
        path: join(page.path, FILE_NAME.exec(text)?.[1] ?? `line-${line}.${kind}`),
        // The lines have the same numbers as on the page. `export` keeps the names of a sample to itself.
        text: `${'\n'.repeat(line - 1)}${text}export {};\n`,
      })),
    ),
  );
  expect(samples.length).toBeGreaterThan(20);
  for (const [at, { path, text }] of samples.entries()) {
    // This project doesn't install these clients. The tests of their recipes do, and check their types.
    if (/from '(?:amqplib|@platformatic\/kafka)'/.test(text)) continue;
    mkdirSync(join(folder, dirname(path)), { recursive: true });
    // A page may show several versions of a file. The other samples import the first.
    const name = existsSync(join(folder, path)) ? path.replace(/\.tsx?$/, `.${at}$&`) : path;
    writeFileSync(join(folder, name), text, { flag: 'wx' });
  }
  symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
  const config = {
    extends: join(SUPPORT, 'tsconfig.json'),
    include: [
      '**/*.ts',
      '**/*.tsx',
      join(SUPPORT, '*.ts'),
      join(ROOT, 'functions/platforms/serverless/*.d.ts'),
    ],
    exclude: ['node_modules', join(SUPPORT, 'pages.ts')],
  };
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config));
  const report = await typeErrors();
  // Other folders have their own settings, and their own check.
  expect(report.split('\n').filter((line) => /^(?!\.\.|\s).*error TS/.test(line))).toEqual([]);
});

async function typeErrors(): Promise<string> {
  const tsc = join(ROOT, 'node_modules/.bin/tsc');
  return await new Promise((resolve) => {
    execFile(
      tsc,
      ['-p', folder, '--pretty', 'false', '--checkers', '1'],
      { cwd: folder },
      (_, stdout) => {
        resolve(stdout);
      },
    );
  });
}
