/** The shop of the acceptance suite as a project that its owner can deploy, with the entry files that the emulators run. */
import { readFileSync } from 'node:fs';

import type { ShopSettings } from '../acceptance/app/shop.ts';
import { ENTRY } from '../support/lambda/host.ts';
import { FILES, PACKAGES } from '../support/vercel/host.ts';

export const HOSTS = ['cloudflare', 'lambda', 'vercel'] as const;
export type HostName = (typeof HOSTS)[number];

export const MAX_CONCURRENCY = 10;
/** The checks use only the path of a signal URL, so the app need not know its address before it has one. */
const LEASEHOLD_URL = 'https://shop.test/leasehold';

interface Project {
  readonly files: Readonly<Record<string, string>>;
  readonly packages: readonly string[];
  /** They read `DATABASE_URL` and `LEASEHOLD_AUTH_SECRET` from the shell. */
  readonly commands: readonly string[];
}

/** The version is in the name of each worker, and tells the checks which host they look at. */
export function getSettings(host: HostName): ShopSettings {
  const options = { version: `on-${host}` };
  return { maxConcurrency: MAX_CONCURRENCY, longTimeout: '2 min', needsSecret: true, options };
}

export function getProject(host: HostName): Project {
  const variables = { SHOP_SETTINGS: JSON.stringify(getSettings(host)), LEASEHOLD_URL };
  const project = { cloudflare, lambda, vercel }[host](variables);
  return { ...project, files: { ...project.files, 'shop.ts': read('../acceptance/app/shop.ts') } };
}

type Variables = Readonly<Record<string, string>>;
const SECRETS = ['DATABASE_URL', 'LEASEHOLD_AUTH_SECRET'];

function cloudflare(vars: Variables): Project {
  const config = {
    name: 'leasehold-accept',
    main: 'index.ts',
    compatibility_date: '2026-11-17',
    migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
    triggers: { crons: ['7 0-23 * * *'] },
    vars,
  };
  const entry = `import { env } from 'cloudflare:workers';
import { leasehold } from 'leasehold/cloudflare';
import { createShop } from './shop.ts';

export { LeaseholdTimer } from 'leasehold/cloudflare';

const shop = createShop(env);
const jobs = leasehold(shop.options);
export default jobs.worker({ fetch: (request) => shop.handle(request, jobs) });
`;
  return {
    files: { 'wrangler.json': JSON.stringify(config, null, 2), 'index.ts': entry },
    packages: [],
    commands: [
      'npx wrangler deploy',
      ...SECRETS.map((name) => `printf %s "$${name}" | npx wrangler secret put ${name}`),
    ],
  };
}

/** The template of the example app, in which one function serves both the shop and the API. */
function lambda(variables: Variables): Project {
  const more = Object.entries(variables).map(([name, value]) => `        ${name}: '${value}'\n`);
  const template = read('../../../docs/examples/aws-lambda/template.yaml')
    .replace('Variables:\n', `$&${more.join('')}`)
    .replace('Handler: app.signup', 'Handler: app.web')
    .replace(/ {2}Api:\n[^]*?\n\n/, '')
    .replace(/ {2}DashboardUrl:.*\n/, '');
  return {
    files: { 'app.ts': ENTRY, 'template.yaml': template },
    packages: ['@aws-sdk/client-lambda@3', '@aws-sdk/client-scheduler@3', 'esbuild@0.28'],
    commands: [
      'QUOTA=$(aws lambda get-account-settings --query AccountLimit.ConcurrentExecutions)  # below 25, the burst is smaller than we check',
      'sam build',
      'sam deploy --stack-name leasehold-accept --resolve-s3 --capabilities CAPABILITY_IAM --parameter-overrides "DatabaseUrl=$DATABASE_URL" "AuthSecret=$LEASEHOLD_AUTH_SECRET" "AccountConcurrency=$QUOTA"',
    ],
  };
}

/** With Queues, so without a cron. */
function vercel(variables: Variables): Project {
  const { 'app/probe/route.js': _, 'vercel.json': config, 'jobs.js': jobs, ...files } = FILES;
  const { functions } = JSON.parse(config) as { functions: object };
  return {
    files: {
      ...files,
      'jobs.js': jobs
        .replaceAll('process.env.WITH_QUEUES ? [vercelQueues] : []', '[vercelQueues]')
        .replace(
          'createShop(process.env)',
          `createShop({ ...process.env, SHOP_SETTINGS: '${variables['SHOP_SETTINGS']}' })`,
        ),
      'vercel.json': JSON.stringify({ framework: 'nextjs', functions }, null, 2),
    },
    packages: PACKAGES,
    commands: [
      'npx vercel link',
      ...SECRETS.map((name) => `printf %s "$${name}" | npx vercel env add ${name} production`),
      'openssl rand -hex 32 | npx vercel env add CRON_SECRET production',
      `printf ${LEASEHOLD_URL} | npx vercel env add LEASEHOLD_URL production`,
      'npx vercel deploy --prod',
    ],
  };
}

function read(path: string): string {
  return readFileSync(new URL(path, import.meta.url), 'utf8');
}
