import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { unstable_readConfig } from 'wrangler';

import { ROOT } from '../../infra/dev/state-folder.ts';

/** The entry of the service whose options a test sets in the variable `TUNING`. */
export const TUNED_SERVICE = 'test/hosts/cloudflare/workers/tuned-service.ts';

/** A built Worker, with the same code and settings that `wrangler deploy` would upload. */
export interface WorkerBuild {
  readonly name: string;
  readonly compatibilityDate: string;
  readonly compatibilityFlags: readonly string[];
  /** Source text of the bundled module. */
  readonly code: string;
  /** Source texts that it imports, by file name. */
  readonly modules?: Readonly<Record<string, string>>;
  /** `[vars]` of wrangler.toml. */
  readonly vars: Readonly<Record<string, string>>;
  /** What the emulator can deploy later, as versions 1, 2 and so on. */
  readonly laterVersions?: readonly WorkerVersion[];
  /** Classes of durable objects. */
  readonly classes: readonly string[];
  /** The name of the Worker whose timer is bound as `LEASEHOLD_TIMER`. */
  readonly timerOf?: string;
  /** Another Worker of the account. It gets the same variables unless its `vars` differ. */
  readonly beside?: WorkerBuild;
  /** The pattern of the URLs that reach a Worker beside the main one. Without it, that Worker has no address. */
  readonly route?: string;
  /**
   * Rate limits per caller, by binding. Local builds have none, because the local version writes to disk for each request.
   */
  readonly rateLimits?: Readonly<Record<string, { readonly limit: number; readonly period: 60 }>>;
}

/** How a later version of a Worker differs from the first. */
export type WorkerVersion = Partial<Pick<WorkerBuild, 'code' | 'vars'>>;

/**
 * Builds the Worker with wrangler and reads its settings from wrangler.toml. It needs no network.
 *
 * @param outdir folder for the bundle
 * @param entry source file to build instead of `main` in wrangler.toml, relative to the top of the checkout
 * @param file the configuration of another app
 * @throws with wrangler's report if the build fails
 */
export async function buildWorker(
  outdir: string,
  entry?: string,
  file = join(ROOT, 'wrangler.toml'),
): Promise<WorkerBuild> {
  const config = unstable_readConfig(
    { config: file },
    { hideWarnings: true },
  ) as unknown as WranglerConfig;
  const main = entry ?? config.main;
  await wrangler([
    'deploy',
    ...(entry === undefined ? [] : [entry]),
    '--dry-run',
    `--config=${file}`,
    '--env=', // the settings at the top of the file
    '--outdir',
    outdir,
  ]);
  return {
    name: config.name,
    compatibilityDate: config.compatibility_date,
    compatibilityFlags: config.compatibility_flags,
    code: readFileSync(join(outdir, basename(main).replace(/\.ts$/, '.js')), 'utf8'),
    // Another entry gets the default settings. The service sweeps every minute, which would hide a lost wake-up from a test.
    vars: entry === undefined ? config.vars : {},
    classes: config.migrations.flatMap(({ new_sqlite_classes: classes = [] }) => classes),
  };
}

/** The parts of wrangler's configuration that we use. Wrangler has already added the default values. */
interface WranglerConfig {
  readonly name: string;
  readonly main: string;
  readonly compatibility_date: string;
  readonly compatibility_flags: readonly string[];
  readonly vars: Readonly<Record<string, string>>;
  readonly migrations: readonly { readonly new_sqlite_classes?: readonly string[] }[];
}

/** Runs wrangler without access to the network. Throws with its report if it fails. */
export function wrangler(args: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = spawn(join(ROOT, 'node_modules', '.bin', 'wrangler'), args, {
      cwd: ROOT,
      env: {
        ...process.env,
        CLOUDFLARE_CF_FETCH_ENABLED: 'false',
        // Keep wrangler's own settings and logs in this checkout instead of the home folder.
        XDG_CONFIG_HOME: join(ROOT, '.leasehold', 'config'),
        WRANGLER_SEND_METRICS: 'false',
        WRANGLER_LOG_SANITIZE: 'true',
      },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let report = '';
    child.stdout.setEncoding('utf8').on('data', (text: string) => (report += text));
    child.stderr.setEncoding('utf8').on('data', (text: string) => (report += text));
    child.once('error', reject);
    child.once('close', (code) => {
      if (code === 0) resolve();
      else reject(new Error(`Building the Worker failed:\n${report.trim()}`));
    });
  });
}
