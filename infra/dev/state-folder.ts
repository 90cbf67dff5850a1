/** Manages the `.leasehold/` folder, which holds a local run's files and the lock that prevents concurrent runs. */
import {
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, relative, resolve as resolvePath, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

import { webTimer } from '../../shared/lib/web-ports.ts';
import { commandLine, signalTree } from './processes.ts';
import { readText } from './text-files.ts';

/** The root folder of this repository, or of the installed package. */
export const ROOT = fileURLToPath(new URL('../..', import.meta.url));

type Versions = Readonly<Record<string, string>>;

/** Reads the `package.json` in `folder`, which defaults to Leasehold's root. */
export function readManifest(folder = ROOT): {
  readonly version: string;
  readonly files: readonly string[];
  readonly dependencies: Versions;
  readonly devDependencies: Versions;
  readonly peerDependencies: Versions;
} {
  return JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as never;
}

/** Returns the root of the app's monorepo, or the app's folder if it isn't in a monorepo. */
export function findWorkspace(app: string): string {
  for (let folder = app; ; folder = dirname(folder)) {
    if (isWorkspace(folder) && listsMember(folder, app)) return folder;
    if (existsSync(join(folder, '.git')) || folder === dirname(folder)) return app;
  }
}

/**
 * True if the workspace's package patterns include the app. Being inside the workspace's folder isn't enough. The check is
 * approximate: for an app in `apps/shop`, it only compares `apps` with the patterns.
 */
function listsMember(top: string, app: string): boolean {
  const file = ['pnpm-workspace.yaml', 'package.json'].find((name) => existsSync(join(top, name)));
  const text = readText(join(top, file ?? ''));
  const patterns = /"workspaces"[^\]]*/.exec(text)?.[0] ?? text;
  const [first = ''] = relative(top, app).split(sep);
  return patterns.includes(first) || /[\s"'](?:\.\/)?[\w-]*\*/.test(patterns);
}

/** True if this folder is the root of a monorepo. */
export function isWorkspace(folder: string): boolean {
  // pnpm also writes this file in a single app, for settings such as `allowBuilds`.
  if (/^["']?packages\b/m.test(readText(join(folder, 'pnpm-workspace.yaml')))) return true;
  return /"workspaces"\s*:\s*[[{]/.test(readText(join(folder, 'package.json')));
}

/** The paths used by `npm start` in this repository, or by `leasehold dev` in an app. */
export type StateFolder = ReturnType<typeof openStateFolder>;

/**
 * Creates `.leasehold/` and makes Git ignore it. The folder is world-readable, because Postgres may run as another user. Files
 * that contain secrets are readable only by their owner.
 */
export function openStateFolder(root = ROOT) {
  const path = join(root, '.leasehold');
  mkdirSync(path, { recursive: true, mode: 0o755 });
  writeFileSync(join(path, '.gitignore'), '*\n');
  return {
    path,
    /** The lock file. It records this run's process ids, so that the next run can clean up if this one is killed. */
    lock: join(path, 'running.json'),
    secrets: join(path, 'secrets.json'),
    /** This run's bearer token, formatted as an HTTP header for `curl -H @file`. Mode 600. */
    authorization: join(path, 'authorization'),
    /** Connection settings for `psql`, which keep the password off the command line. Mode 600. */
    databaseService: join(path, 'pg_service.conf'),
    postgres: join(path, 'postgres'),
    postgresLog: join(path, 'postgres.log'),
    /** The env file that passes the service's settings and secrets to wrangler. Mode 600. */
    workerVariables: join(path, 'worker.env'),
    /** Where wrangler stores the service's timer. */
    workerStorage: join(path, 'worker'),
    workerLog: join(path, 'worker.log'),
  };
}

/** Returns the token that `leasehold dev` created for the app in this folder, if any. */
export function readDevToken(root: string): string | undefined {
  const file = join(root, '.leasehold', 'authorization');
  if (!existsSync(file)) return undefined;
  // Match only the dev token's format, because `npm start` writes a JWT to the same file.
  return /^authorization: Bearer ([\w-]{43})$/m.exec(readFileSync(file, 'utf8'))?.[1];
}

/** What the other commands need to know about a running `leasehold dev`. */
export interface RunningDev {
  /** The app's root folder. */
  readonly folder: string;
  /** Where the app serves Leasehold. */
  readonly url: string;
  readonly databaseUrl: string;
  readonly token: string;
}

/** Lets `findRunningDev` find this process. Each app of a monorepo writes a file of its own. */
export function announceDev({ path }: StateFolder, dev: RunningDev): void {
  const file = join(path, `dev-${process.pid}.json`);
  const { pid } = process;
  writePrivateFile(file, JSON.stringify({ ...dev, pid, command: commandLine(pid) }));
  process.once('exit', () => rmSync(file, { force: true }));
}

/** Finds the `leasehold dev` that runs the app in `start`, or in the nearest folder above it. */
export function findRunningDev(start: string): RunningDev | undefined {
  const folders = [resolvePath(start)];
  for (const folder of folders) if (folder !== dirname(folder)) folders.push(dirname(folder));
  const running = folders
    .map((folder) => join(folder, '.leasehold'))
    .filter((path) => existsSync(path))
    .flatMap((path) =>
      readdirSync(path)
        .filter((file) => /^dev-\d+\.json$/.test(file))
        .flatMap((file) => readJsonFile<RunningDev & KnownProcess>(join(path, file)) ?? []),
    )
    .filter((dev) => isRunning(dev));
  return folders.flatMap((folder) => running.filter((dev) => dev.folder === folder))[0];
}

/** Writes a file with mode 600. Deletes any existing file first, because overwriting it would keep its old mode. */
export function writePrivateFile(file: string, text: string): void {
  rmSync(file, { force: true });
  writeFileSync(file, text, { mode: 0o600 });
}

interface KnownProcess {
  readonly pid: number;
  /** The process's command line, which lets us detect that its pid has been reused. */
  readonly command: string;
}

interface Holder extends KnownProcess {
  /** The API's URL. Set by `npm start` once the API is running. */
  readonly url?: string;
  /** The wrangler process spawned by `npm start`. It keeps running if `npm start` is killed. */
  readonly server?: KnownProcess;
  /** The database's URL. Set by `leasehold dev` once the migrations have run. */
  readonly databaseUrl?: string;
}

/** A lock that allows only one run per folder. The lock file contains the holder's pid, so that stale locks can be detected. */
export interface RunLock {
  /** Adds details about this run to the lock file. */
  note(facts: Pick<Holder, 'url' | 'server' | 'databaseUrl'>): void;
  release(): void;
  /** Set if another `leasehold dev` process got the lock first. We then share that process's database. */
  readonly first?: {
    readonly pid: number;
    readonly databaseUrl: string;
    readonly ended: Promise<void>;
  };
}

const HOLDER_CHECK_MS = 250;

class LockedError extends Error {}

/** Takes the lock. If another `leasehold dev` holds it, waits for that run's database to be ready and shares it instead. */
export async function joinOrLock(file: string, print: (line: string) => void): Promise<RunLock> {
  for (; ; await webTimer.sleep(HOLDER_CHECK_MS)) {
    try {
      return takeRunLock(file, print);
    } catch (error) {
      // If `npm start` holds the lock, fail instead of waiting, because it doesn't share its database. We can tell because only
      // `npm start` writes a `url` to the lock file.
      if (!(error instanceof LockedError) || readJsonFile<Holder>(file)?.url !== undefined)
        throw error;
    }
    const holder = readJsonFile<Holder>(file);
    if (holder?.databaseUrl === undefined) continue;
    let timer: NodeJS.Timeout | undefined;
    const ended = new Promise<void>((resolve) => {
      timer = setInterval(() => isRunning(holder) || resolve(), HOLDER_CHECK_MS);
    });
    const first = { pid: holder.pid, databaseUrl: holder.databaseUrl, ended };
    return { first, note: () => undefined, release: () => clearInterval(timer) };
  }
}

/**
 * Takes the lock. If the previous run was killed, this also kills the wrangler process that it left behind. Its Postgres server
 * is stopped later, by `stopLeftoverPostgres`.
 *
 * @param print called with a message if a leftover wrangler process was killed
 * @throws if another run holds the lock
 */
export function takeRunLock(file: string, print: (line: string) => void): RunLock {
  for (;;) {
    const mine: Holder = { pid: process.pid, command: commandLine(process.pid) };
    if (create(file, mine)) return lockOn(file, mine);
    const holder = readJsonFile<Holder>(file);
    if (holder !== undefined && holder.pid !== process.pid && isRunning(holder)) {
      const where = holder.url === undefined ? '' : ` at ${holder.url}`;
      throw new LockedError(
        `Leasehold is already running in this folder${where} (process ${holder.pid}). To stop it, press Ctrl-C there, or run: kill ${holder.pid}`,
      );
    }
    if (holder?.server !== undefined && isRunning(holder.server)) {
      signalTree(holder.server.pid, 'SIGKILL');
      print(
        `stopped wrangler (process ${holder.server.pid}) left over from an earlier run that was killed`,
      );
    }
    rmSync(file, { force: true });
  }
}

function isRunning({ pid, command }: KnownProcess): boolean {
  const now = commandLine(pid);
  return now !== '' && now === command;
}

function lockOn(file: string, mine: Holder): RunLock {
  let facts = mine;
  return {
    note: (more) => {
      facts = { ...facts, ...more };
      write(file, facts, renameSync);
    },
    release: () => rmSync(file, { force: true }),
  };
}

function create(file: string, holder: Holder): boolean {
  try {
    write(file, holder, linkSync);
    return true;
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'EEXIST') return false;
    throw error;
  }
}

/**
 * Writes the lock file atomically, because the apps in a monorepo start at the same time. If one app read another's half-written
 * file, it would mistake that file for a stale lock.
 */
function write(file: string, holder: Holder, publish: (draft: string, file: string) => void): void {
  const draft = `${file}.${process.pid}`;
  writePrivateFile(draft, JSON.stringify(holder));
  try {
    publish(draft, file);
  } finally {
    rmSync(draft, { force: true });
  }
}

/** Reads and parses a JSON file. Returns `undefined` if the file is missing or invalid. */
export function readJsonFile<Shape>(file: string): Shape | undefined {
  try {
    return JSON.parse(readText(file)) as Shape;
  } catch {
    return undefined;
  }
}
