import { deepEqual, equal } from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { plainEnvironment } from '../../../repo/start/checkout.ts';
import { ROOT } from '../../../../infra/generate/source-files.ts';
import { readTemplate } from './template.ts';

/** What SAM doesn't copy, and what only a used checkout has. */
const NOT_COPIED = new Set(['.aws-sam', '.git', 'node_modules', '.leasehold', '.wrangler', 'dist']);

/**
 * Follows the steps of `sam build`: it copies the function's folder, installs without dev dependencies, and runs the esbuild that
 * it finds there.
 *
 * @param tarball stands for the published package
 * @returns the folder of the bundle, which all functions of the template share. It has no `node_modules` above it
 */
export async function samBuild(path: string, tarball?: string) {
  const { Globals, Resources } = readTemplate(path);
  const [metadata, ...others] = Object.values(Resources)
    .filter(({ Type }) => Type === 'AWS::Serverless::Function')
    .map(({ Metadata }) => Metadata);
  for (const other of others) deepEqual(other, metadata);
  equal(metadata?.['BuildMethod'], 'esbuild');

  const top = mkdtempSync(join(tmpdir(), 'leasehold-sam-'));
  const [scratch, artifacts] = [join(top, 'scratch'), join(top, 'artifacts')];
  const source = resolve(ROOT, dirname(path), (Globals.Function['CodeUri'] ?? '.') as string);
  cpSync(source, scratch, {
    recursive: true,
    filter: (file) => file === source || !NOT_COPIED.has(basename(file)),
  });
  if (tarball !== undefined) {
    const file = join(scratch, 'package.json');
    writeFileSync(
      file,
      readFileSync(file, 'utf8').replace(/(?<="leasehold": ")[^"]*/, `file:${tarball}`),
    );
  }
  const run = (command: string, args: readonly string[]) =>
    promisify(execFile)(command, args, { cwd: scratch, env: plainEnvironment() });
  await run('npm', [
    'install',
    '--omit=dev',
    '--no-save',
    '--no-audit',
    '--no-fund',
    '--prefer-offline',
  ]);
  await run(join(scratch, 'node_modules/.bin/esbuild'), [
    '--bundle',
    '--platform=node',
    `--outdir=${artifacts}`,
    ...Object.entries(metadata?.['BuildProperties'] as BuildProperties).flatMap(toArguments),
  ]);
  return { folder: artifacts, remove: () => rmSync(top, { recursive: true, force: true }) };
}

type BuildProperties = Readonly<Record<string, string | boolean | readonly string[]>>;

/** Translates a build property as SAM does: `MainFields: a` is `--main-fields=a`, and `Banner: [a]` is `--banner:a`. */
function toArguments([name, value]: [string, BuildProperties[string]]): readonly string[] {
  const flag = `-${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
  if (typeof value === 'boolean') return value ? [flag] : [];
  if (typeof value === 'string') return [`${flag}=${value}`];
  return name === 'EntryPoints' ? value : value.map((one) => `${flag}:${one}`);
}
