/** Two Workers, deployed with this checkout's wrangler. The front wakes the worker through the binding `LEASEHOLD_TIMER`. */
import { fileURLToPath } from 'node:url';

import type { Run } from './database.ts';
import { advise, allow, FREE_SUBREQUESTS, MAX_CONCURRENCY, VARIABLES } from './host.ts';
import type { Host, Shell } from './host.ts';

export const WRANGLER = fileURLToPath(import.meta.resolve('wrangler'));
const QUIET = { WRANGLER_SEND_METRICS: 'false', WRANGLER_WRITE_LOGS: 'false' };
const NO_SUCH_WORKER = /\[code: (?:10007|10090)\]/;
const NO_LIMITS_ON_FREE_PLAN = /\[code: 100328\]/;

export const cloudflare: Host = {
  packages: [],

  findAccount: async ({ exec }) => {
    const user = await exec([process.execPath, WRANGLER, 'whoami', '--json'], { env: QUIET }).catch(
      advise('Log in with "npx wrangler login".'),
    );
    const { accounts } = JSON.parse(user) as { accounts: { id: string; name: string }[] };
    const wanted = process.env['CLOUDFLARE_ACCOUNT_ID'];
    const [account, another] = accounts.filter(({ id }) => !wanted || id === wanted);
    if (account !== undefined && another === undefined) return account.id;
    const choices = accounts.map(({ id, name }) => `${id} (${name})`).join(', ');
    throw new Error(`Set CLOUDFLARE_ACCOUNT_ID to one of your accounts: ${choices}.`);
  },

  list: ({ name, hyperdrive }) => [
    `the Worker ${name}, with its Durable Objects, secrets and hourly trigger`,
    `the Worker ${name}-front, with its secrets`,
    ...(hyperdrive ? [`the Hyperdrive configuration ${name}`] : []),
  ],

  deploy: async (shell, run, databaseUrl) => {
    const id = run.hyperdrive ? await saveHyperdrive(shell, run, databaseUrl) : undefined;
    const deployWorker = async (role: 'worker' | 'front', own: object): Promise<string> => {
      const config = {
        main: `${role}.ts`,
        compatibility_date: '2026-11-17',
        workers_dev: true,
        vars: { ...VARIABLES, ROLE: role },
        ...(run.hyperdrive && { hyperdrive: [{ binding: 'HYPERDRIVE', id }] }),
        ...own,
      };
      shell.write({
        [`${role}.ts`]: getEntry(role, run),
        [`${role}.json`]: JSON.stringify(config),
        'secrets.json': JSON.stringify({
          LEASEHOLD_AUTH_SECRET: run.secret,
          ...(!run.hyperdrive && { DATABASE_URL: databaseUrl }),
        }),
      });
      const args = ['deploy', `--config=${role}.json`, '--secrets-file=secrets.json'];
      const output = await wrangler(shell, run, args);
      const url = /^ +(https:\/\/\S+\.workers\.dev)$/m.exec(output)?.[1];
      if (url === undefined) throw new Error(`wrangler printed no workers.dev URL.\n${output}`);
      return url;
    };
    const url = await deployWorker('worker', {
      name: run.name,
      migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
      triggers: { crons: ['7 0-23 * * *'] },
    });
    const timer = { name: 'LEASEHOLD_TIMER', class_name: 'LeaseholdTimer', script_name: run.name };
    const front = {
      name: `${run.name}-front`,
      durable_objects: { bindings: [timer] },
      // A check spends the front's subrequests on the worker's URL. Without this flag, Cloudflare answers those with error 1042.
      compatibility_flags: ['global_fetch_strictly_public'],
    };
    // That check must reach the limit, so a paid account gets the free plan's. A free account has it already, and can't set one.
    const limited = { ...front, limits: { subrequests: FREE_SUBREQUESTS } };
    const frontUrl =
      (await deployWorker('front', limited).catch(allow(NO_LIMITS_ON_FREE_PLAN))) ??
      (await deployWorker('front', front));
    return { url, frontUrl, concurrency: MAX_CONCURRENCY };
  },

  remove: async (shell, run) => {
    // The front goes first, because it is bound to the worker.
    for (const name of [`${run.name}-front`, run.name])
      await wrangler(shell, run, ['delete', name, '--force']).catch(allow(NO_SUCH_WORKER));
    const id = run.hyperdrive ? await findHyperdrive(shell, run) : undefined;
    if (id !== undefined) await wrangler(shell, run, ['hyperdrive', 'delete', id]);
  },
};

function getEntry(role: string, { hyperdrive }: Run): string {
  return `import { env, exports } from 'cloudflare:workers';
import { leasehold } from 'leasehold/cloudflare';
${hyperdrive ? "import { hyperdrive } from 'leasehold/hyperdrive';" : ''}
import { createShop } from './shop.ts';
${role === 'worker' ? "export { LeaseholdTimer } from 'leasehold/cloudflare';" : ''}

const shop = createShop(env, (request) => exports.default({ props: {} }).fetch(request));
const jobs = leasehold({ ...shop.options, ${hyperdrive ? 'database: (env) => hyperdrive(env.HYPERDRIVE)' : ''} });
export default jobs.worker({ fetch: (request) => shop.handle(request, jobs) });
`;
}

/** Leaves the cache on, as users do, so that the checks fail if Leasehold's statements don't bypass it. */
async function saveHyperdrive(shell: Shell, run: Run, databaseUrl: string): Promise<string> {
  const existing = await findHyperdrive(shell, run);
  const args = existing === undefined ? ['create', run.name] : ['update', existing];
  // wrangler takes the password only as an argument. So we add that argument inside its process, where `ps` doesn't see it.
  shell.write({ 'argument.cjs': 'process.argv.push(process.env.SECRET_ARGUMENT);' });
  const output = await wrangler(shell, run, ['hyperdrive', ...args], {
    NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} --require=./argument.cjs`,
    SECRET_ARGUMENT: `--connection-string=${databaseUrl}`,
  });
  const id = existing ?? /config: (\w+)/.exec(output)?.[1];
  if (id === undefined) throw new Error(`wrangler printed no id for Hyperdrive.\n${output}`);
  return id;
}

async function findHyperdrive(shell: Shell, run: Run): Promise<string | undefined> {
  const table = await wrangler(shell, run, ['hyperdrive', 'list']);
  return new RegExp(`^│ (\\w+) +│ ${run.name} +│`, 'm').exec(table)?.[1];
}

function wrangler({ exec }: Shell, run: Run, args: string[], more = {}): Promise<string> {
  const env = { ...QUIET, CLOUDFLARE_ACCOUNT_ID: run.account, ...more };
  return exec([process.execPath, WRANGLER, ...args], { env });
}
