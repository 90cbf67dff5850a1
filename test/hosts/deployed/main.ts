/** `npm run accept`: checks the promises of the README against a real deployment. */
import { copyFileSync, existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';

import { isSecureUrl } from '../../../shared/lib/http.ts';
import { packedPackage } from '../package/support/packed-package.ts';
import { getProject, HOSTS } from './apps.ts';
import { CHECKS, connect } from './checks.ts';
import type { Finding } from './checks.ts';

const HELP = `Checks the promises of the README against a real deployment of the acceptance app.

  npm run accept -- --prepare <${HOSTS.join('|')}> <new folder>
      writes the app with this checkout's package, and prints how to deploy it

  npm run accept -- <url> [--short]
      adds about 130 jobs, in about five minutes. It needs the LEASEHOLD_AUTH_SECRET of the deployment.
      --short waits only for seconds, so it does not reach the host's timer or its limits of time`;
const WIDTH = Math.max(...CHECKS.map(({ promise }) => promise.length)) + 2;

try {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { prepare: { type: 'string' }, short: { type: 'boolean' }, help: { type: 'boolean' } },
  });
  const [target] = positionals;
  if (values.help) console.log(HELP);
  else if (target === undefined) throw new Error(HELP);
  else if (values.prepare !== undefined) await prepare(values.prepare, target);
  else await accept(target, values.short ?? false);
} catch (error) {
  console.error(describe(error));
  process.exitCode = 1;
}

async function prepare(name: string, path: string): Promise<void> {
  const host = HOSTS.find((one) => one === name);
  if (host === undefined) throw new Error(`--prepare takes ${HOSTS.join(', ')}, not "${name}".`);
  const folder = resolve(process.env['INIT_CWD'] ?? '.', path);
  if (existsSync(folder)) throw new Error(`${folder} exists. Name a new folder.`);
  console.log('Packing this checkout …');
  const tarball = await packedPackage();
  const { files, packages, commands } = getProject(host);
  const dependencies = Object.fromEntries(
    [...packages, 'leasehold@file:leasehold.tgz'].map((one) => one.split(/(?<=.)@/)),
  ) as object;
  const manifest = { name: 'leasehold-accept', private: true, type: 'module', dependencies };
  const all = { ...files, 'package.json': JSON.stringify(manifest, null, 2) };
  for (const [file, text] of Object.entries(all)) {
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), text);
  }
  copyFileSync(tarball, join(folder, 'leasehold.tgz'));
  console.log(`
Deploy the app. Its database must be new${host === 'cloudflare' ? ', and at Neon' : ''}:

  export DATABASE_URL='postgres://…' LEASEHOLD_AUTH_SECRET=$(openssl rand -hex 32)
  cd '${folder}'
  npm install
  npx leasehold migrate
  ${commands.join('\n  ')}

Then come back here, in the same shell, and run: npm run accept -- <the app's URL>
Delete the deployment afterwards. It wakes its database once an hour.`);
}

async function accept(address: string, isShort: boolean): Promise<void> {
  const url = URL.parse(address);
  if (url === null || !isSecureUrl(url)) throw new Error('The URL must begin with https://.');
  const secret = process.env['LEASEHOLD_AUTH_SECRET'];
  if (!secret) throw new Error('Set LEASEHOLD_AUTH_SECRET to the secret of the deployment.');
  console.log(`Running a first job at ${url.origin} …`);
  const shop = await connect(url.origin, secret, isShort);
  console.log(
    `The host is ${shop.host}.\n\n${' '.repeat(7)}${'the README says'.padEnd(WIDTH)}we saw`,
  );
  const findings: Finding[] = [];
  for (const [at, { promise, run }] of CHECKS.entries()) {
    process.stdout.write(`${`${at + 1}/${CHECKS.length}`.padEnd(7)}${promise.padEnd(WIDTH)}`);
    const finding = await run(shop).catch((error) => ({ holds: false, seen: describe(error) }));
    const verdict = finding.holds === undefined ? 'not checked' : finding.holds ? 'holds' : 'FAILS';
    console.log(`${verdict}: ${finding.seen}`);
    findings.push(finding);
  }
  const count = (holds?: boolean) => findings.filter((one) => one.holds === holds).length;
  console.log(`\n${count(true)} hold, ${count(false)} fail, ${count()} not checked.`);
  if (count(false) > 0) process.exitCode = 1;
}

/** `fetch` hides its reason in `cause`. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}
