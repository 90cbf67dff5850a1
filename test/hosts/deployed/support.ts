/** Runs `npm run accept` without an account. The commands that would need one get answers in the real tools' words. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'vitest';

import { asAdmin, testServer } from '../../support/server.ts';
import { ONE_THREAD, PUBLISHED_BEFORE } from '../package/support/app.ts';
import { accept } from './accept.ts';
import type { Options } from './accept.ts';
import { cloudflare, WRANGLER } from './cloudflare.ts';
import { createShell } from './host.ts';
import type { Shell } from './host.ts';
import { lambda } from './lambda.ts';
import { vercel } from './vercel.ts';

export const HOSTS = { cloudflare, lambda, vercel };
export const NEW_ACCOUNT_QUOTA = 10;
const NPM = {
  ...ONE_THREAD,
  npm_config_before: PUBLISHED_BEFORE,
  npm_config_prefer_offline: 'true',
};

export type Trial = Awaited<ReturnType<typeof createTrial>>;

/** An empty database, a folder and an account. */
export async function createTrial(
  hostName: keyof typeof HOSTS,
  onEnd: TestContext['onTestFinished'],
) {
  const database = `test_${randomBytes(6).toString('hex')}`;
  await asAdmin(`create database ${database}`);
  onEnd(async () => {
    await asAdmin(`drop database ${database} with (force)`);
  });
  const databaseUrl = `${(await testServer()).url}/${database}`;
  const folder = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold-accept-'));
  onEnd(() => rmSync(folder, { recursive: true, force: true }));
  const read = (file: string) => readFileSync(join(folder, file), 'utf8');
  const account = createAccount(read);
  const real = createShell(folder);
  const exec: Shell['exec'] = async (command, more) =>
    account.answer(command, more) ??
    (await real.exec(command, {
      ...more,
      env: { ...(command[0] === 'npm' && NPM), ...more?.env },
    }));
  const shell = { ...real, exec };
  const run = async (options: Partial<Options> = {}) => {
    let output = '';
    const isOk = await accept({
      hostName,
      host: HOSTS[hostName],
      shell,
      databaseUrl,
      reportFolder: folder,
      print: (text) => (output += `${text}\n`),
      confirm: async () => true,
      ...options,
    });
    return { isOk, output };
  };
  return { databaseUrl, folder, shell, account, read, run };
}

function createAccount(read: (file: string) => string) {
  /** By kind and name, such as `worker shop`. Each holds its settings. */
  const things = new Map<string, Record<string, string>>();
  const plan = { isFree: false };
  const get = (key: string, error = `No ${key}.`) => things.get(key) ?? fail(error);
  const add = (key: string) => (things.has(key) ? fail(`${key} exists.`) : things.set(key, {}));
  const remove = (key: string, error = `No ${key}.`) => things.delete(key) || fail(error);
  const names = (kind: string) =>
    [...things.keys()].flatMap((key) =>
      key.startsWith(`${kind} `) ? key.slice(kind.length + 1) : [],
    );
  const toId = (name: string) => name.replaceAll('-', '_');
  const toName = (id: string) => id.replaceAll('_', '-');
  const noProject = 'Error: Project not found. (404)';

  /** By a pattern for the start of the command. Each gets the pattern's group, and returns the output as text or as an object. */
  const commands: Record<string, (name: string, more: Parameters<Shell['exec']>[1]) => unknown> = {
    'wrangler whoami': () => ({ accounts: [{ id: 'a1', name: 'Ada' }] }),
    'wrangler deploy --config=(\\S+)': (file) => {
      const { name, limits } = JSON.parse(read(file)) as { name: string; limits?: object };
      if (limits && plan.isFree)
        fail('CPU limits are not supported for the Free plan. [code: 100328]');
      things.set(`worker ${name}`, JSON.parse(read('secrets.json')) as Record<string, string>);
      return `Deployed ${name} triggers\n  https://${name}.ada.workers.dev\nCurrent Version ID: 1`;
    },
    'wrangler delete (\\S+)': (name) => remove(`worker ${name}`, 'Not found. [code: 10090]'),
    'wrangler hyperdrive list': () =>
      names('hyperdrive')
        .map((name) => `│ ${toId(name)} │ ${name} │`)
        .join('\n'),
    'wrangler hyperdrive create (\\S+)': (name) => {
      add(`hyperdrive ${name}`);
      return `Created new Hyperdrive PostgreSQL config: ${toId(name)}`;
    },
    'wrangler hyperdrive update (\\S+)': (id) => get(`hyperdrive ${toName(id)}`),
    'wrangler hyperdrive delete (\\S+)': (id) => remove(`hyperdrive ${toName(id)}`),

    '(sam --version|sam build|aws --version|aws cloudformation wait)': () => '',
    'aws sts': () => ({ Account: '123456789012' }),
    'aws configure get region': () => 'eu-west-1',
    'aws lambda get-account-settings': () => NEW_ACCOUNT_QUOTA,
    'aws s3api list-buckets': () => names('bucket'),
    'aws s3 mb s3://(\\S+)': (name) => add(`bucket ${name}`),
    'aws s3 rb s3://(\\S+)': (name) => remove(`bucket ${name}`),
    'sam deploy --stack-name=(\\S+)': (name) => {
      get(`bucket ${name}`);
      if (things.get(`stack ${name}`)?.['StackStatus'] === 'ROLLBACK_COMPLETE')
        fail('The stack is in ROLLBACK_COMPLETE state and can not be updated.');
      return things.set(`stack ${name}`, { StackStatus: 'CREATE_COMPLETE' });
    },
    'aws cloudformation describe-stacks --stack-name=(\\S+)': (name) => {
      const stack = get(`stack ${name}`, `Stack with id ${name} does not exist`);
      const Outputs = ['Api', 'Front'].map((key) => ({
        OutputKey: key,
        OutputValue: `https://${key}.test/`,
      }));
      return { Stacks: [{ ...stack, Outputs }] };
    },
    'aws cloudformation delete-stack --stack-name=(\\S+)': (name) => things.delete(`stack ${name}`),

    'vercel whoami': () => ({ team: { id: 'team_1' } }),
    'vercel api /v9/projects/(\\S+) .*DELETE': (name) => remove(`project ${name}`, noProject),
    'vercel api /v9/projects/(\\S+) .*PATCH': (id, more) =>
      Object.assign(get(`project ${id}`, noProject), { settings: more?.input }),
    'vercel api /v9/projects/(\\S+)/domains': (id) => ({ domains: [{ name: `${id}.vercel.app` }] }),
    'vercel api /v9/projects/(\\S+)': (id) => ({ ...get(`project ${id}`, noProject), id }),
    'vercel api /v11/projects': (_, more) => {
      const { name } = JSON.parse(more?.input ?? '') as { name: string };
      add(`project ${name}`);
      return { id: name };
    },
    'vercel api /v10/projects/(\\S+)/env\\?upsert=true': (id, more) => {
      const { key, value } = JSON.parse(more?.input ?? '') as { key: string; value: string };
      return Object.assign(get(`project ${id}`), { [key]: value });
    },
    'vercel deploy': (_, more) =>
      Object.assign(get(`project ${more?.env?.['VERCEL_PROJECT_ID']}`), {
        config: read('vercel.json'),
      }),
  };

  /** Returns undefined if the command is not one of a host's tools. */
  const answer = (...[command, more]: Parameters<Shell['exec']>): string | undefined => {
    const line = command.join(' ').replace(`${process.execPath} ${WRANGLER}`, 'wrangler');
    for (const [pattern, handle] of Object.entries(commands)) {
      const match = new RegExp(`^${pattern}`).exec(line);
      if (match === null) continue;
      const output = handle(match[1] ?? '', more);
      return typeof output === 'string' ? output : JSON.stringify(output);
    }
    // A test must never reach the account of whoever runs it.
    return /^(?:wrangler|sam|aws|vercel) /.test(line) ? fail(`Unknown: ${line}`) : undefined;
  };
  return { things, plan, get, answer };
}

function fail(message: string): never {
  throw new Error(message);
}
