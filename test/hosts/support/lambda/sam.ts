/** Runs SAM's own command line. */
import { deepEqual } from 'node:assert/strict';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';

import { ROOT } from '../../../../infra/generate/source-files.ts';
import { plainEnvironment } from '../../../repo/start/checkout.ts';
import { findPeer } from '../../../support/peers.ts';
import { startProgram } from '../../../support/program.ts';

/** Rejects with SAM's output if it fails. */
export async function runSam(args: readonly string[], cwd: string): Promise<string> {
  // Otherwise SAM writes into your home folder, and asks PyPI for a newer version of itself.
  const settings = mkdtempSync(join(tmpdir(), 'leasehold-sam-settings-'));
  const metadata = { lastVersionCheck: Date.now() / 1000 };
  writeFileSync(join(settings, 'metadata.json'), JSON.stringify(metadata));
  const env = {
    ...plainEnvironment(),
    __SAM_CLI_APP_DIR: settings,
    PYTHONDONTWRITEBYTECODE: '', // without its cache, each start takes seconds longer
    SAM_CLI_TELEMETRY: '0',
    AWS_EC2_METADATA_DISABLED: 'true',
    AWS_DEFAULT_REGION: 'eu-west-1',
    npm_config_prefer_offline: 'true',
    npm_config_audit: 'false',
  };
  const sam = startProgram(join(findPeer('sam'), 'bin/sam'), args, { cwd, env });
  const exitCode = await sam.exit.finally(() => rmSync(settings, { recursive: true }));
  if (exitCode !== 0) throw new Error(`sam ${args.join(' ')} failed:\n${sam.output()}`);
  return sam.output();
}

/**
 * Runs `sam build` on a template.
 *
 * @param tarball stands for the published package, which the `package.json` beside the template names
 * @returns the folder of the bundle, which is the same for all functions of the template. It has no
 *   `node_modules` above it
 */
export async function samBuild(path: string, tarball?: string) {
  const top = mkdtempSync(join(tmpdir(), 'leasehold-sam-'));
  const remove = () => rmSync(top, { recursive: true, force: true });
  let source = resolve(ROOT, dirname(path));
  if (tarball !== undefined) {
    cpSync(source, join(top, 'source'), { recursive: true });
    source = join(top, 'source');
    const file = join(source, 'package.json');
    const manifest = readFileSync(file, 'utf8');
    writeFileSync(file, manifest.replace(/(?<="leasehold": ")[^"]*/, `file:${tarball}`));
  }
  const built = join(top, 'build');
  await runSam(['build', '--template', join(source, basename(path)), '--build-dir', built], top);

  const [folder = '', ...others] = readdirSync(built, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => join(built, name));
  for (const other of others) deepEqual(readdirSync(other), readdirSync(folder));
  return { folder, remove };
}
