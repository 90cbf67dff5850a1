/**
 * What `leasehold dev` must know about Cloudflare's tools: wrangler, cf and the Vite plugins.
 *
 * A Worker can't read the environment of its process. Its tool takes the variables from files such as `.dev.vars`, which may name
 * the production database. So our variables take another route:
 * 1. `toWorkerEnvironment` packs them into one environment variable, which no `.env` file overrides.
 * 2. Each of the app's Node processes preloads miniflare-variables.cjs. All the tools run Workers through Miniflare, so that file
 *    puts our variables into Miniflare's options.
 * 3. The preload can miss, for example if a script replaces NODE_OPTIONS, or if a tool bundles Miniflare. So we also tell
 *    Miniflare that workerd is our guard, a script that explains the problem and fails. Only a process in which the preload has
 *    changed Miniflare's options starts the real workerd.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { CF_CONFIG, DISPOSABLE, USUAL_NAME } from './app-database.ts';
import type { AppDatabase } from './app-database.ts';
import { findManager, findVersion, isBefore } from './app-packages.ts';
import { readText } from './text-files.ts';
import { readWranglerConfigs } from './wrangler-config.ts';
import type { WranglerConfig } from './wrangler-config.ts';

/** What miniflare-variables.cjs gets, as JSON. */
interface Handover {
  /** The variables for every Worker. */
  readonly variables: Readonly<Record<string, string>>;
  /** How to recognize other names of the app's database. If omitted, they are left unchanged. */
  readonly redirect?: {
    /** The URLs that `dev` replaced, without their credentials. */
    readonly replaced: readonly string[];
    /** The URLs that `dev` has promised to leave unchanged, without their credentials. */
    readonly others: readonly string[];
    readonly usualName: string;
    readonly disposable: string;
  };
  /** The path of the guard. */
  readonly guard?: string;
  /** The user's own MINIFLARE_WORKERD_PATH, as on NixOS. */
  readonly workerd?: string | undefined;
}

const GUARD = 'workerd-guard';
const GUARD_MESSAGE = `The variables of "leasehold dev" did not reach this Worker. It was not started, because it could connect to the database in your .dev.vars.
If your script sets NODE_OPTIONS, keep ours: NODE_OPTIONS="$NODE_OPTIONS --your-flag". Run the tool with Node, not with "bun --bun".
If the tool has its own copy of Miniflare built in, run it without "leasehold dev", and put a local DATABASE_URL into .dev.vars.`;

/**
 * Returns the environment variables that carry our variables to the app's Workers.
 *
 * @param env the command's environment, including our variables
 * @param local if `dev` chose the database: the app's own settings, and the folder to write the guard to
 */
export function toWorkerEnvironment(
  env: NodeJS.ProcessEnv,
  local?: { readonly own: AppDatabase | undefined; readonly stateFolder: string },
): Record<string, string> {
  const names = [
    ...Object.keys(env).filter((name) => env[name] === env['DATABASE_URL']),
    ...(local?.own?.names.map(({ name }) => name) ?? []),
    'LEASEHOLD_DEV',
    'LEASEHOLD_DEV_TOKEN',
    'LEASEHOLD_URL',
  ];
  const variables = Object.fromEntries(
    names.flatMap((name) => (env[name] ? [[name, env[name]] as const] : [])),
  );
  const pack = (handover: Handover) => ({ LEASEHOLD_DEV_WORKERS: JSON.stringify(handover) });
  if (local === undefined) return pack({ variables });

  const guard = join(local.stateFolder, GUARD);
  // The guard reads its input first, or Miniflare would fail with EPIPE. Windows can't run it, which also stops the Worker.
  const script = `#!/bin/sh\ncat >/dev/null\necho '${GUARD_MESSAGE}' >&2\nexit 1\n`;
  if (readText(guard) !== script) writeFileSync(guard, script, { mode: 0o700 });
  // Under another `leasehold dev`, MINIFLARE_WORKERD_PATH is that run's guard.
  const outer = JSON.parse(env['LEASEHOLD_DEV_WORKERS'] || '{}') as Partial<Handover>;
  const workerd = outer.guard ? outer.workerd : env['MINIFLARE_WORKERD_PATH'];
  const redirect = {
    replaced: withoutCredentials(local.own?.urls ?? []),
    others: withoutCredentials(local.own?.others.map(({ url }) => url) ?? []),
    usualName: USUAL_NAME.source,
    disposable: DISPOSABLE.source,
  };
  return { ...pack({ variables, redirect, guard, workerd }), MINIFLARE_WORKERD_PATH: guard };
}

function withoutCredentials(urls: readonly string[]): string[] {
  return urls.flatMap((text) => {
    const url = URL.parse(text);
    return url ? `${url.protocol}//${url.host}${url.pathname}` : [];
  });
}

/**
 * The timer (a Durable Object) learns its role from `ctx.id.name`. In older wrangler versions, the runtime leaves that name out,
 * or forgets it when an alarm wakes an evicted object.
 */
export const OLDEST_WRANGLER = '4.120';

/**
 * Checks the version of the app's wrangler, for `init` and `dev`. Returns the problem and its remedy, or undefined if the version
 * is recent enough or unknown.
 */
export function checkWrangler(folder: string): string | undefined {
  const version = findVersion(folder, 'wrangler');
  if (version === undefined || !isBefore(version, OLDEST_WRANGLER)) return undefined;
  const remedy = `To update it, run "${findManager({ folder })} add -D wrangler@4".`;
  return `Leasehold needs wrangler ${OLDEST_WRANGLER} or later, but this app has ${version}. ${remedy}`;
}

/**
 * Returns advice if the app's configuration makes the dashboard unreachable. In single-page application mode, Cloudflare serves
 * the app's page to browsers without calling the Worker, unless `run_worker_first` covers the path.
 */
export function checkSinglePage(folder: string): string | undefined {
  const code = readText(join(folder, CF_CONFIG));
  const file =
    code.includes(SINGLE_PAGE) && !CF_WORKER_FIRST.test(code)
      ? CF_CONFIG
      : readWranglerConfigs(folder).find(({ stages }) => stages.some(hidesDashboard))?.file;
  if (file === undefined) return undefined;
  const key = file === CF_CONFIG ? 'runWorkerFirst' : '"run_worker_first"';
  return `your single-page app hides the dashboard. Add to "assets" in ${file}: ${key}: ["/leasehold", "/leasehold/*"], plus your own API paths`;
}

const SINGLE_PAGE = 'single-page-application';
const CF_WORKER_FIRST = /runWorkerFirst\W*(?:true|[^\]]*(?:\/leasehold|['"]\/\*['"]))/;

function hidesDashboard({ assets }: WranglerConfig): boolean {
  if (assets?.not_found_handling !== SINGLE_PAGE) return false;
  const first = assets.run_worker_first ?? false;
  if (typeof first === 'boolean') return !first;
  return !first.some((path) => path === '/*' || path.includes('/leasehold'));
}
