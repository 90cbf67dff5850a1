import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { ROOT } from '../../../infra/generate/source-files.ts';

const readPages = (folder: string) =>
  new Map(readdirSync(folder).map((name) => [name, readFileSync(join(folder, name), 'utf8')]));

test('the TypeScript reference is current: otherwise run "npm run typedoc"', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-typedoc-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  await promisify(execFile)(process.execPath, ['infra/site/typescript-reference.ts', folder], {
    cwd: ROOT,
  });
  expect(readPages(join(ROOT, 'docs/reference/typescript'))).toEqual(readPages(folder));
}, 600_000);
