/** The steps of `npm run accept`, which are the same on every host. */
import { randomBytes } from 'node:crypto';
import { copyFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { readManifest } from '../../../infra/dev/state-folder.ts';
import { createRedactor } from '../../../shared/database/errors.ts';
import { toPgUrl } from '../../../shared/database/pg-url.ts';
import { packedPackage } from '../package/support/packed-package.ts';
import { SHOP_PACKAGES } from '../support/host.ts';
import { CHECKS, connect } from './checks.ts';
import type { Check, Shop } from './checks.ts';
import { checkTimeline, dropRun, findRun, requireNoOtherTables, saveRun } from './database.ts';
import type { Run } from './database.ts';
import { readSource, toSecondRelease } from './host.ts';
import type { Host, Shell } from './host.ts';

export interface Options {
  readonly hostName: string;
  readonly host: Host;
  readonly shell: Shell;
  readonly databaseUrl: string;
  readonly reportFolder: string;
  readonly remove?: boolean;
  readonly hyperdrive?: boolean;
  readonly short?: boolean;
  /** Default: all checks. */
  readonly checks?: readonly Check[];
  print(text: string): void;
  confirm(): Promise<boolean>;
}

/** Deploys and checks the app, or removes it. Returns whether everything succeeded, and prints the reason if not. */
export async function accept(given: Options): Promise<boolean> {
  const { hostName, host, shell, databaseUrl, hyperdrive = false } = given;
  let secret = randomBytes(32).toString('hex');
  const hideUrl = createRedactor(databaseUrl);
  // Line by line, because the redactor shortens long texts.
  const redact = (text: string) =>
    text.replaceAll(secret, '[redacted]').split('\n').map(hideUrl).join('\n');
  const options = { ...given, print: (text: string) => given.print(redact(text)) };
  try {
    options.print('Checking the login and the database …');
    const account = await host.findAccount(shell);
    const earlier = await findRun(databaseUrl);
    secret = earlier?.secret ?? secret;
    // In another account, we would find nothing to remove, and then drop the only record of what exists.
    if (earlier && (earlier.host !== hostName || earlier.account !== account))
      throw new Error(
        `This database belongs to a run on ${earlier.host}, in the account ${earlier.account}. Repeat or remove that run there, or use another database.`,
      );
    if (options.remove) return await remove(options, earlier);
    if (earlier && earlier.hyperdrive !== hyperdrive)
      throw new Error(
        `This database belongs to a run ${hyperdrive ? 'without' : 'with'} --hyperdrive. Remove that run first, or use another database.`,
      );
    await requireNoOtherTables(databaseUrl);
    const name = `leasehold-accept-${randomBytes(6).toString('hex')}`;
    const run = earlier ?? { host: hostName, account, name, hyperdrive, secret };
    if (!(await ask(options, run, earlier ? 'creates or updates' : 'creates'))) return false;
    await saveRun(databaseUrl, run, earlier === undefined);
    return await deployAndCheck(options, run, redact);
  } catch (error) {
    options.print(describe(error));
    return false;
  }
}

async function ask({ host, databaseUrl, print, confirm }: Options, run: Run, verb: string) {
  const { hostname, pathname } = new URL(databaseUrl);
  print(`\nIn the account ${run.account}, this ${verb}:`);
  for (const line of host.list(run)) print(`  - ${line}`);
  print(`and in the database ${hostname}${pathname}:`);
  print('  - the schemas leasehold and leasehold_accept, with everything in them\n');
  const isConfirmed = await confirm();
  if (!isConfirmed) print('Nothing was changed.');
  return isConfirmed;
}

async function remove(options: Options, run: Run | undefined): Promise<boolean> {
  const { host, shell, databaseUrl, print } = options;
  if (run === undefined) {
    print('This database has no record of a run, so there is nothing to remove.');
    return true;
  }
  if (!(await ask(options, run, 'removes'))) return false;
  print('Removing the app …');
  await host.remove(shell, run);
  print('Dropping the schemas …');
  await dropRun(databaseUrl);
  print('Everything is removed.');
  return true;
}

async function deployAndCheck(options: Options, run: Run, redact: (text: string) => string) {
  const { host, shell, databaseUrl, print, short = false, checks = CHECKS } = options;
  const variant = `${run.host}${run.hyperdrive ? '-hyperdrive' : ''}`;
  const file = join(options.reportFolder, `accept-${variant}.txt`);
  let text = `Leasehold ${readManifest().version} on ${variant}${short ? ' (short)' : ''}, as ${run.name}, ${new Date().toISOString()}\n\n`;
  // Saved after each line, so that an interrupted run has a report too.
  const report = (line: string): void => {
    print(line);
    writeFileSync(file, redact((text += `${line}\n`)));
  };
  try {
    report('Packing and installing this checkout …');
    await install(shell, host);
    report('Migrating …');
    const env = { DATABASE_URL: databaseUrl };
    await shell.exec(['node_modules/.bin/leasehold', 'migrate'], { env });
    const timeline = await checkTimeline(databaseUrl);
    if (timeline) report(timeline);
    report('Deploying, which can take a few minutes …');
    const deploy = (release: string) => {
      shell.write({ 'deployed/release.ts': release });
      return host.deploy(shell, run, toPgUrl(databaseUrl));
    };
    const first = readSource('release.ts');
    const deployment = await deploy(first);
    const deployAgain = async () => {
      report('Deploying a second version …');
      return await connect(await deploy(toSecondRelease(first)), run, short);
    };
    report(`Running a first job at ${deployment.url} …`);
    const shop = { ...(await connect(deployment, run, short)), deployAgain };
    return await runChecks(checks, shop, report);
  } catch (error) {
    // We can only redact the secrets that we know, so a tool's own output stays out of the report.
    const [summary, ...output] = describe(error).split('\n');
    report(`FAILED: ${summary}`);
    print([...output, 'After you have fixed this, run the same command again.'].join('\n'));
    return false;
  } finally {
    print(`\nThe report is in ${file}`);
    print(`To remove what this run created: npm run accept -- ${run.host} --remove`);
  }
}

async function install(shell: Shell, { packages }: Host): Promise<void> {
  const all = [
    ...packages,
    ...SHOP_PACKAGES,
    'pg@8',
    '@neondatabase/serverless@1',
    'leasehold@file:leasehold.tgz',
  ];
  const dependencies = Object.fromEntries(all.map((one) => one.split(/(?<=.)@/))) as object;
  const manifest = { name: 'leasehold-accept', private: true, type: 'module', dependencies };
  shell.write({
    'package.json': JSON.stringify(manifest),
    // The hosts' entry files import `shop.ts`.
    'shop.ts': "export * from './deployed/app.ts';",
    'deployed/app.ts': readSource('app.ts'),
    'acceptance/app/shop.ts': readSource('../acceptance/app/shop.ts'),
  });
  copyFileSync(await packedPackage(), join(shell.folder, 'leasehold.tgz'));
  // A lockfile could name a private registry, which the host's build can't reach.
  await shell.exec(['npm', 'install', '--no-package-lock', '--no-audit', '--no-fund']);
}

async function runChecks(
  all: readonly Check[],
  shop: Shop,
  report: (line: string) => void,
): Promise<boolean> {
  const checks = all.filter(({ host = shop.host }) => host === shop.host);
  const width = Math.max(...checks.map(({ promise }) => promise.length)) + 2;
  const counts = { holds: 0, FAILS: 0, 'not checked': 0 };
  report(`\n${' '.repeat(7)}${'the docs say'.padEnd(width)}we saw`);
  for (const [at, { promise, run }] of checks.entries()) {
    const finding = await run(shop).catch((error) => ({ holds: false, seen: describe(error) }));
    const verdict = finding.holds === undefined ? 'not checked' : finding.holds ? 'holds' : 'FAILS';
    counts[verdict] += 1;
    const position = `${at + 1}/${checks.length}`;
    report(`${position.padEnd(7)}${promise.padEnd(width)}${verdict}: ${finding.seen}`);
  }
  report(`\n${counts.holds} hold, ${counts.FAILS} fail, ${counts['not checked']} not checked.`);
  return counts.FAILS === 0;
}

/** `fetch` hides its reason in `cause`. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}
