/**
 * `leasehold dev -- <command>`: runs the dev server of an app with a database on this machine.
 *
 * `runWithDatabase` is the launcher. `npm start` uses it too (start.ts).
 * 1. It locks the folder `.leasehold/`, and cleans up after a run that was killed (state-folder.ts). A second
 *    `leasehold dev` in the same app or monorepo uses the database of the first.
 * 2. It starts the built-in Postgres (postgres.ts), or uses the app's own (app-database.ts), and migrates it (database.ts).
 * 3. It opens one port that speaks both Postgres and Neon's HTTP protocol (sql-endpoint/), so every driver can use the same URL.
 * 4. It runs the command with that URL, and passes signals on to it.
 * 5. When the command or the database ends, it stops the other one.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

import { isLoopback } from '../../shared/lib/http.ts';
import { findAppDatabase, readText, toVariables } from './app-database.ts';
import type { AppDatabase } from './app-database.ts';
import { openLocalDatabase } from './database.ts';
import type { LocalDatabase } from './database.ts';
import { findOrInstallPostgres } from './postgres-programs.ts';
import { createShutdown, signalTree } from './processes.ts';
import {
  findWorkspace,
  joinOrLock,
  openStateFolder,
  readDevToken,
  ROOT,
  takeRunLock,
  writePrivateFile,
} from './state-folder.ts';
import type { RunLock, StateFolder } from './state-folder.ts';
import { checkVariables, printLink, watchDueWork } from './watch-due-work.ts';

interface DevOptions {
  /** The program and its arguments. */
  readonly command: readonly string[];
  /** The folder of the app. */
  readonly folder: string;
  readonly env: NodeJS.ProcessEnv;
  readonly print: (line: string) => void;
  /** Whether the command gets an empty database, which is deleted afterwards. */
  readonly isFresh?: boolean;
  /** Whether to use the built-in Postgres although the app names a database. */
  readonly isBuiltIn?: boolean;
  /** The schemas to migrate and watch. Default: `leasehold`. */
  readonly schemas?: readonly string[] | undefined;
  /** For messages: the setting of the app from which `DATABASE_URL` was taken. */
  readonly source?: string | undefined;
  /** Where `.leasehold/` is. Default: in the folder of the app. */
  readonly stateIn?: string;
  /** Whether several runs may use that folder, and so one database. */
  readonly isShared?: boolean;
  /** The database in the built-in Postgres. Default: `leasehold`. */
  readonly databaseName?: string;
}

/**
 * Runs the dev server of an app, and prints a link that signs the developer in to the dashboard.
 *
 * @returns the exit code of the command
 */
export async function dev(options: DevOptions): Promise<number> {
  const { command, folder, env, print } = options;
  const own = findAppDatabase(folder, env);
  for (const label of own.others)
    print(
      `${label} was left unchanged. Code that connects with it may use a different database than your jobs.`,
    );
  const builtIn = { ...options, env: { ...env, DATABASE_URL: '' } };
  if (options.isFresh) return await runOnFreshDatabase(builtIn, own);
  if (options.isBuiltIn) return await runApp(builtIn, findWorkspace(folder), own);
  const host = URL.parse(env['DATABASE_URL'] ?? '')?.hostname;
  if (host !== undefined && !isLoopback(host)) {
    print(
      `DATABASE_URL is on another machine (${host}). Using it as is, without running migrations.`,
    );
    print('To use a local database instead, unset DATABASE_URL.');
    for (const { label, url } of own.names)
      if (url && url !== env['DATABASE_URL'])
        print(`${label} has a different URL and was left unchanged.`);
    print(`starting ${command.join(' ')}`);
    return await runCommand(options, new AbortController().signal);
  }
  const local = env['DATABASE_URL'] ? undefined : own.local;
  const chosen = local && { env: { ...env, DATABASE_URL: local.url }, source: local.label };
  return await runApp({ ...options, ...chosen }, findWorkspace(folder), own);
}

async function runApp(options: DevOptions, stateIn: string, own: AppDatabase): Promise<number> {
  const { command, folder, env, print, isFresh } = options;
  return await runWithDatabase({ ...options, stateIn, isShared: true }, ({ state, database }) => {
    print(database.description);
    const replaced = own.names.filter(({ url }) => url && url !== env['DATABASE_URL']);
    if (replaced.length > 0)
      print(
        `your command will use this database for ${replaced.map(({ label }) => label).join(', ')}`,
      );
    if (database.dataFolder !== undefined && !isFresh)
      print(`your data is stored in ${database.dataFolder}`);
    // The token is stored, so that the browser stays signed in after a restart.
    const stored = readDevToken(stateIn);
    const token = stored ?? randomBytes(32).toString('base64url');
    if (stored === undefined)
      writePrivateFile(state.authorization, `authorization: Bearer ${token}\n`);
    // The token never leaves this machine.
    const path = guessPath(options);
    const given = URL.parse(env['LEASEHOLD_URL'] ?? '');
    const url =
      given && isLoopback(given.hostname)
        ? given.href.replace(/\/$/, '')
        : `${usesHttps(options) ? 'https' : 'http'}://localhost:${guessPort(options)}${path ?? '/leasehold'}`;
    if (path === undefined && !given) print('each app prints its dashboard link when it loads');
    else printLink({ url, token, print });
    print('if your app uses a different port, change it in the link');
    if (hidesDashboard(folder)) print(SINGLE_PAGE_ADVICE);
    print(`starting ${command.join(' ')}`);
    return {
      variables: {
        ...toVariables(own, database.url, env['DATABASE_URL']),
        LEASEHOLD_DEV: '1',
        LEASEHOLD_DEV_TOKEN: token,
        LEASEHOLD_URL: env['LEASEHOLD_URL'] || url,
        // By default, Turborepo gives a task only the variables that turbo.json lists.
        TURBO_ENV_MODE: env['TURBO_ENV_MODE'] ?? 'loose',
      },
      whileRunning: async (_, ended) => {
        const app = { databaseUrl: database.url, url, token, print };
        const watches = (options.schemas ?? [undefined]).map((schema) =>
          watchDueWork({ ...app, schema }, ended),
        );
        // A fresh run often has no server, and would find the developer's own one, which has another token.
        await Promise.all([...watches, !isFresh && checkVariables(app, ended)]);
      },
    };
  });
}

/** It has a folder of its own. So tests can run beside the dev server, and never touch its data. */
async function runOnFreshDatabase(options: DevOptions, own: AppDatabase): Promise<number> {
  const stateIn = mkdtempSync(join(tmpdir(), 'leasehold-fresh-'));
  chmodSync(stateIn, 0o755); // Postgres may run as another user
  try {
    return await runApp(options, stateIn, own);
  } finally {
    rmSync(stateIn, { recursive: true, force: true });
  }
}

const SINGLE_PAGE_ADVICE =
  'your single-page app hides the dashboard. Add to "assets" in your wrangler file: "run_worker_first": ["/leasehold", "/leasehold/*"], plus your own API paths';

/** With this setting, Cloudflare gives a browser the app's page for every path, and never asks the Worker. */
function hidesDashboard(folder: string): boolean {
  return ['jsonc', 'json', 'toml'].some((extension) => {
    const text = readText(join(folder, `wrangler.${extension}`));
    return (
      text.includes('single-page-application') &&
      !/run_worker_first\W*(?:true|[^\]]*\/leasehold)/.test(text)
    );
  });
}

/** What the launcher has started before the command. */
export interface Local {
  readonly state: StateFolder;
  readonly lock: RunLock;
  readonly database: LocalDatabase;
}

/** How to run the command. */
export interface Launch {
  /** For the command, in addition to `DATABASE_URL`. */
  readonly variables: Readonly<Record<string, string>>;
  /** The descriptor of a file for the command's output. Default: the command uses the terminal. */
  readonly output?: number;
  /** `ended` aborts when the command ends. If this function throws earlier, the launcher stops the command. */
  readonly whileRunning?: (pid: number, ended: AbortSignal) => Promise<void>;
}

/**
 * Starts a database, runs the command with its address, and stops the database when the command ends.
 *
 * @param prepare is called when the database is migrated
 * @returns the exit code of the command
 */
export async function runWithDatabase(
  options: DevOptions,
  prepare: (local: Local) => Launch,
): Promise<number> {
  const { folder, env, print, databaseName: name } = options;
  const running = createShutdown((part, error) =>
    print(`${part} did not stop cleanly: ${String(error)}`),
  );
  // Until the command runs, a signal ends the program at once.
  const quit = (signal: NodeJS.Signals): void =>
    void running.run().finally(() => process.exit(128 + constants.signals[signal]));
  for (const signal of SIGNALS) process.once(signal, quit);
  try {
    const state = openStateFolder(options.stateIn ?? folder);
    const lock = await (options.isShared ? joinOrLock : takeRunLock)(state.lock, print);
    running.add('lock', () => lock.release());
    const first = env['DATABASE_URL'] ? undefined : lock.first;
    if (first)
      print(
        `sharing the database with another "leasehold dev" (process ${first.pid}) until that process exits`,
      );
    const url = env['DATABASE_URL'] || first?.databaseUrl;
    const programs = url === undefined ? findOrInstallPostgres(folder, env, print) : undefined;
    const database = await openLocalDatabase({
      state,
      url,
      source: options.source,
      schemas: options.schemas,
      name,
      programs,
      running,
      print,
    }).catch((cause: unknown) => {
      if (first === undefined) throw cause;
      throw new Error(
        `Cannot use the database started by process ${first.pid}. If that process just exited, run this command again.`,
        { cause },
      );
    });
    const databaseGone = new AbortController();
    void (first ?? database).ended.then(() => databaseGone.abort());

    const { variables, ...launch } = prepare({ state, lock, database });
    if (options.isShared) lock.note({ databaseUrl: database.url });
    for (const signal of SIGNALS) process.off(signal, quit);
    const code = await runCommand(
      { ...options, ...launch, env: { ...env, ...variables, DATABASE_URL: database.url } },
      databaseGone.signal,
    );
    if (!databaseGone.signal.aborted) return code;
    print('The database has stopped, so your command was stopped too. See .leasehold/postgres.log');
    return 1;
  } finally {
    await running.run();
  }
}

/** The dev server chooses its port later. So look at the command, at the npm script that it names, and at the app's main file. */
export function guessPort({ command, folder, env }: Omit<DevOptions, 'print'>): string {
  const read = (path: string): string => readText(join(folder, path));
  const text = expandScripts({ command, folder });
  const port = / (?:--port|-p|PORT)[ =](\d+)/.exec(text)?.[1];
  if (port !== undefined) return port;
  const tool = Object.entries(PORTS).find(([name]) => new RegExp(`\\b${name}\\b`).test(text));
  if (tool !== undefined) {
    const configs =
      tool[0] === 'wrangler'
        ? ['wrangler.json', 'wrangler.jsonc', 'wrangler.toml']
        : ['ts', 'js', 'mjs'].flatMap((end) => [`vite.config.${end}`, `astro.config.${end}`]);
    const config = configs.map(read).join('\n');
    const fallback = /\bport:.*\benv\.PORT\b.*?(?:\?\?|\|\|) *['"]?(\d+)/.exec(config)?.[1];
    if (fallback !== undefined) return env['PORT'] || fallback;
    return PORT_IN_CONFIG.exec(config)?.[1] ?? (config.includes('nitro/vite') ? '3000' : tool[1]);
  }
  // Next.js chooses its port before it reads .env.
  if (/\bnext\b/.test(text)) return env['PORT'] || '3000';
  const files = ['.env.local', '.env', ...(text.match(SOURCE_PATH) ?? MAIN_FILES)];
  const code = files
    .map(read)
    .join('\n')
    .replaceAll(/^\s*(?:#|\/\/).*/gm, '');
  const settings = [code, ...SETTINGS_FILES.map(read)].join('\n');
  return (
    env['PORT'] ||
    ((PORT_IN_CODE.exec(code) ?? PORT_DEFAULT.exec(settings))?.[1] ??
      findNamedPort(code) ??
      findPortConstant(folder, files) ??
      PORT_PARSED.exec(settings)?.[1] ??
      PORT_IN_CONFIG.exec(read('nuxt.config.ts'))?.[1] ??
      '3000')
  );
}

/** Looks for the option `path` in the usual files. Undefined: the code computes it, so only the app can print its link. */
function guessPath(options: Pick<DevOptions, 'command' | 'folder'>): string | undefined {
  const files = [
    ...(expandScripts(options).match(SOURCE_PATH) ?? []),
    ...JOBS_FILES,
    ...MAIN_FILES,
  ];
  const code = files.map((file) => readText(join(options.folder, file))).join(';');
  const option =
    /\bleasehold\(\{(?:[^{}]|\{[^{}]*\})*?\bpath(?:,|: *(?:['"]((?:\/[\w.-]+)+)\/?['"]\s*[,}])?)/.exec(
      code,
    );
  return option ? option[1] : '/leasehold';
}

const JOBS_FILES = ['.', 'src', 'lib', 'src/lib', 'src/lib/server', 'server/utils'].flatMap(
  (folder) => [`${folder}/jobs.ts`, `${folder}/jobs.js`],
);

/** Whether the command tells the dev server of Next.js, Nuxt or wrangler to serve HTTPS. */
export function usesHttps(options: Pick<DevOptions, 'command' | 'folder'>): boolean {
  return / --(?:(?:experimental-)?https|local-protocol[ =]https)(?: |$)/.test(
    expandScripts(options),
  );
}

/** Returns the command, followed by the npm scripts that it names. */
function expandScripts({ command, folder }: Pick<DevOptions, 'command' | 'folder'>): string {
  const { scripts = {} } = JSON.parse(readText(join(folder, 'package.json')) || '{}') as {
    readonly scripts?: Readonly<Record<string, string>>;
  };
  const runsScript = /^(?:npm|pnpm|yarn|bun)$/.test(command[0] ?? '');
  return [...command, ...(runsScript ? command.map((word) => scripts[word]) : [])].join(' ');
}

/** Follows `listen(SHOP_PORT)` in one of these files to the value or default of that constant, also in a file that it imports. */
function findPortConstant(folder: string, files: readonly string[]): string | undefined {
  const read = (path: string): string => readText(join(folder, path));
  // A script "dev" often only starts others, such as "dev:server".
  const started =
    read('package.json')
      .match(/"dev:.*/g)
      ?.join()
      .match(SOURCE_PATH) ?? [];
  for (const path of [...files, ...started]) {
    const name = /\.listen\(\s*(?:\{[^{}]*\bport: )?([A-Z_]+)\b/.exec(read(path))?.[1];
    if (name === undefined) continue;
    const imported = [...read(path).matchAll(/(?:from |require\()['"](\.[^'"]*?)(?:\.[jt]s)?['"]/g)]
      .map(([, from = '']) => join(dirname(path), from))
      .flatMap((module) => [`${module}.ts`, `${module}.js`]);
    const value = new RegExp(
      `^[\\w ]*\\b${name} ?=(?:.*(?:\\?\\?|\\|\\|))? ?['"]?(\\d{2,5})\\b`,
      'm',
    );
    return value.exec([path, ...imported].map(read).join('\n'))?.[1];
  }
  return undefined;
}

/** Finds a setting such as `SHOP_PORT=4000`, if only one can be the app's. A port with a host beside it is usually a service's. */
function findNamedPort(settings: string): string | undefined {
  const ports = [...settings.matchAll(/^(\w+)_PORT=['"]?(\d+)/gm)].filter(
    ([, name = '']) =>
      /^(?:APP|API|SERVER|HTTP)$/.test(name) ||
      !(OTHER_SERVICE.test(name) || settings.includes(`${name}_HOST`)),
  );
  return ports.length === 1 ? ports[0]?.[2] : undefined;
}

const OTHER_SERVICE = /DB|DATABASE|PG|POSTGRES|REDIS|SMTP|MAIL|MINIO|METRICS|DEBUG|CLIENT|FRONT/;

const SETTINGS_FILES = [
  'env',
  'config',
  'configuration',
  'config/configuration',
  'config/env',
  'config/index',
  'lib/env',
].flatMap((name) => [`src/${name}.ts`, `src/${name}.js`]);
/** `PORT: z.coerce.number().default(4000)`, `env.PORT || '4000'` or `config.get('PORT', 4000)`. */
const PORT_DEFAULT = /\bPORT\b(?:['"],|[^,\n]*?(?:default[(:]|\?\?|\|\|)) ?['"]?(\d{2,5})\b/;
/** `toNumber(env.SERVER_PORT, 4000)` or `parseInt(env.PORT, 10) || 4000`. */
const PORT_PARSED = /\benv\.(?:(?:APP|API|SERVER|HTTP)_)?PORT\b(?:, 10)?[ ,)?|'"]+(\d{4,5})\b/;

const SOURCE_PATH = /[^\s"']+\.[cm]?[jt]sx?\b/g;
const MAIN_FILES = ['server', 'index', 'main'].flatMap((name) => [
  `src/${name}.ts`,
  `src/${name}.js`,
]);
/** `PORT=4000`, `PORT ?? 4000`, `listen(4000)` or `serve({ port: 4000 })`, but not the `port` in the options of a database. */
const PORT_IN_CODE =
  /(?:\bport['"\]) ]*(?:\?\?|\|\||=)|\.listen\(|(?:listen\(|serve\(|export default )\{[^{}]*\bport:) ?['"]?(\d{2,5})\b/i;

const PORT_IN_CONFIG =
  /(?:\b(?:dev|server|devServer)"?:\s*\{|\[dev\])[^{}[]*?\bport"?\s*[:=]\s*(\d+)/;

const PORTS = {
  wrangler: '8787',
  netlify: '8888',
  astro: '4321',
  vite: '5173',
  'react-router': '5173',
};

const PRELOAD = /(?<=^|\s)(?:--require[=\s]|-r\s)\s*("(?:\\.|[^"\\])*"|\S+)/g;

/**
 * Lets each Node process load the file that passes the variables to a Worker.
 *
 * Next.js rewrites NODE_OPTIONS for its server. It joins two `--require` into one path unless both have `=`, and then it keeps only
 * the last. So the last one also loads those of the app, such as a debugger's.
 */
export function nodeOptions(env: NodeJS.ProcessEnv): string {
  const given = env['NODE_OPTIONS'] ?? '';
  const preloads = [...given.matchAll(PRELOAD)].map(([, path = '']) =>
    path.startsWith('"') ? path.slice(1, -1).replaceAll(/\\(.)/g, '$1') : path,
  );
  const ours = join(ROOT, 'infra/dev/wrangler-variables.cjs');
  const file = preloads.length === 0 ? ours : joinPreloads([...preloads, ours]);
  const quoted = /\s/.test(file) ? JSON.stringify(file) : file;
  return `${given.replaceAll(PRELOAD, '--require=$1')} --require=${quoted}`.trim();
}

/** Returns a temporary file that loads these modules. One that is loaded already does not run again. */
function joinPreloads(names: readonly string[]): string {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, 'preload.cjs');
  const load = "require('node:module').createRequire(process.cwd() + '/')";
  writeFileSync(file, names.map((name) => `${load}(${JSON.stringify(name)});\n`).join(''));
  return file;
}

/** Signals that ask a program to end. */
export const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
const PARENT_CHECK_MS = 500;

/**
 * Runs a program in the same terminal, and passes signals on to it.
 *
 * @param stop ends the program early
 * @returns its exit code; if a signal ended it, 128 and the number of the signal, as in a shell
 */
async function runCommand(
  { command, folder, env, output, whileRunning }: DevOptions & Omit<Launch, 'variables'>,
  stop: AbortSignal,
): Promise<number> {
  const [program = '', ...args] = command;
  const child = spawn(program, args, {
    cwd: folder,
    env: { ...env, NODE_OPTIONS: nodeOptions(env) },
    stdio: output === undefined ? 'inherit' : ['ignore', output, output],
    shell: process.platform === 'win32',
  });
  // A package manager may end and leave the program that it has started. So that one gets the signal too.
  const kill = (signal: NodeJS.Signals): void => {
    if (child.pid !== undefined) signalTree(child.pid, signal);
  };
  const passOn = (signal: NodeJS.Signals): void => {
    // For Ctrl-C, the terminal itself sends a signal to all of them. Many stop without cleaning up if they get a second one.
    if (signal !== 'SIGINT' || !process.stdin.isTTY) kill(signal);
  };
  const end = (): void => kill('SIGTERM');
  for (const signal of SIGNALS) process.on(signal, passOn);
  stop.addEventListener('abort', end);
  const timer = watchParent(end);
  const ended = new AbortController();
  let failure: Error | undefined;
  if (child.pid !== undefined) {
    whileRunning?.(child.pid, ended.signal).catch((error: Error) => {
      failure = error;
      if (!ended.signal.aborted) end();
    });
  }
  try {
    const exitCode = await new Promise<number>((resolve, reject) => {
      child.once('error', ({ message }) =>
        reject(new Error(`"${program}" could not be started. Is it installed? (${message})`)),
      );
      child.once('exit', (code, signal) => {
        resolve(signal === null ? (code ?? 1) : 128 + constants.signals[signal]);
      });
    });
    if (failure !== undefined) throw failure;
    return exitCode;
  } finally {
    ended.abort();
    clearInterval(timer);
    stop.removeEventListener('abort', end);
    for (const signal of SIGNALS) process.off(signal, passOn);
  }
}

/** npm may send a signal only to its shell. The shell ends, and this process gets no signal, but another parent. */
function watchParent(whenGone: () => void): NodeJS.Timeout | undefined {
  if (process.env['npm_lifecycle_event'] === undefined) return undefined;
  const parent = process.ppid;
  return setInterval(() => {
    if (process.ppid !== parent) whenGone();
  }, PARENT_CHECK_MS);
}
