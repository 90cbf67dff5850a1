/** `npm run accept`: deploys a test app to a real account, and checks the promises of the docs there. */
import { mkdtempSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { parseArgs } from 'node:util';

import { openStateFolder } from '../../../infra/dev/state-folder.ts';
import { accept } from './accept.ts';
import { cloudflare } from './cloudflare.ts';
import { createShell } from './host.ts';
import type { Shell } from './host.ts';
import { lambda } from './lambda.ts';
import { vercel } from './vercel.ts';

const HOSTS = new Map(Object.entries({ cloudflare, lambda, vercel }));
const HELP = `Deploys a test app to your account, checks it, and writes a report. It asks before it changes anything.

  npm run accept -- <${[...HOSTS.keys()].join('|')}> [options]

  --hyperdrive  on Cloudflare, connect through Hyperdrive instead of Neon's HTTP driver
  --short       wait only for seconds, which skips the cron, the host's timer and its time limits
  --remove      remove what the run with this database has created
  --yes         don't ask

It needs an empty Postgres database, and asks for its URL unless DATABASE_URL is set.
docs/internals/releasing.md says how to log in.`;

try {
  const flag = { type: 'boolean', default: false } as const;
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { hyperdrive: flag, short: flag, remove: flag, yes: flag, help: flag },
  });
  const [hostName = ''] = positionals;
  const host = HOSTS.get(hostName);
  if (values.help) console.log(HELP);
  else if (host === undefined || positionals.length > 1) throw new Error(HELP);
  else if (values.hyperdrive && host !== cloudflare)
    throw new Error('--hyperdrive only works with cloudflare.');
  else {
    const needsNeon = host === cloudflare && !values.hyperdrive && !values.remove;
    const hasSucceeded = await accept({
      ...values,
      hostName,
      host,
      databaseUrl: await getDatabaseUrl(needsNeon),
      shell: openShell(),
      reportFolder: openStateFolder().path,
      print: console.log,
      confirm: async () => values.yes || /^y(?:es)?$/i.test(await prompt('Continue? [y/N] ')),
    });
    if (!hasSucceeded) process.exitCode = 1;
  }
} catch (error) {
  console.error((error as Error).message);
  process.exitCode = 1;
}

async function getDatabaseUrl(needsNeon: boolean): Promise<string> {
  const text = process.env['DATABASE_URL'] || (await prompt('DATABASE_URL (hidden): ', true));
  const url = URL.parse(text);
  if (url === null || !/^postgres(?:ql)?:$/.test(url.protocol))
    throw new Error('DATABASE_URL must be the postgres:// URL of the test database.');
  if (needsNeon && !url.hostname.endsWith('.neon.tech'))
    throw new Error('A Worker can only reach Neon directly. For this database, add --hyperdrive.');
  return text;
}

/** Returns an empty answer if the input ends first. */
async function prompt(question: string, isHidden = false): Promise<string> {
  if (process.stdin.readableEnded) return '';
  // In terminal mode, readline echoes only to its `output`, and we give it none.
  const lines = createInterface({ input: process.stdin, terminal: isHidden });
  process.stdout.write(question);
  const answer = await new Promise<string>((resolve) => {
    lines.once('line', resolve).once('close', () => resolve(''));
  });
  lines.close();
  console.log();
  return answer.trim();
}

/** The folder holds secrets during a deployment, so it is removed after Ctrl-C too. */
function openShell(): Shell {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-accept-'));
  const exiting = new AbortController();
  process.on('exit', () => {
    exiting.abort();
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  return createShell(folder, exiting.signal);
}
