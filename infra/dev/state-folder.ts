/** The folder `.leasehold/`, with the files of a local run and the lock that allows only one. */
import {
  existsSync,
  linkSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

import { webTimer } from '../../shared/lib/web-ports.ts';
import { commandLine, signalTree } from './processes.ts';

/** The top of this repository, or of the installed package. */
export const ROOT = fileURLToPath(new URL('../..', import.meta.url));

type Versions = Readonly<Record<string, string>>;

/** Reads a `package.json`, by default that of Leasehold. */
export function readManifest(folder = ROOT): {
  readonly version: string;
  readonly dependencies: Versions;
  readonly devDependencies: Versions;
  readonly peerDependencies: Versions;
} {
  return JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as never;
}

/** Returns the top of the monorepo that the app is in, or else the app's own folder. */
export function findWorkspace(app: string): string {
  for (let folder = app; ; folder = dirname(folder)) {
    if (isWorkspace(folder) && listsMember(folder, app)) return folder;
    if (existsSync(join(folder, '.git')) || folder === dirname(folder)) return app;
  }
}

/** A project may just lie below another one's workspace. The first folder of its path is enough to tell. */
function listsMember(top: string, app: string): boolean {
  const file = ['pnpm-workspace.yaml', 'package.json'].find((name) => existsSync(join(top, name)));
  const text = readFileSync(join(top, file ?? ''), 'utf8');
  const patterns = /"workspaces"[^\]]*/.exec(text)?.[0] ?? text;
  const [first = ''] = relative(top, app).split(sep);
  return patterns.includes(first) || /[\s"'](?:\.\/)?[\w-]*\*/.test(patterns);
}

/** Returns whether this folder is the top of a monorepo. */
export function isWorkspace(folder: string): boolean {
  if (existsSync(join(folder, 'pnpm-workspace.yaml'))) return true;
  const manifest = join(folder, 'package.json');
  return existsSync(manifest) && /"workspaces"\s*:\s*[[{]/.test(readFileSync(manifest, 'utf8'));
}

/** The files and folders of `npm start` in this repository, or of `leasehold dev` in an app. */
export type StateFolder = ReturnType<typeof openStateFolder>;

/** Creates `.leasehold/`, which git ignores. Other users can open it, because one may run Postgres. Secrets are private. */
export function openStateFolder(root = ROOT) {
  const path = join(root, '.leasehold');
  mkdirSync(path, { recursive: true, mode: 0o755 });
  writeFileSync(join(path, '.gitignore'), '*\n');
  return {
    path,
    /** Ids of the running processes. With them, the next run can clean up after a run that was killed. */
    lock: join(path, 'running.json'),
    secrets: join(path, 'secrets.json'),
    /** The bearer token of this run as a header line, for `curl -H @file`. Mode 600. */
    authorization: join(path, 'authorization'),
    /** The connection settings for `psql`, with the password, so that it is not on a command line. Mode 600. */
    databaseService: join(path, 'pg_service.conf'),
    postgres: join(path, 'postgres'),
    postgresLog: join(path, 'postgres.log'),
    /** The settings and secrets of the service, for wrangler. Mode 600. */
    workerVariables: join(path, 'worker.env'),
    /** Where wrangler stores the service's timer. */
    workerStorage: join(path, 'worker'),
    workerLog: join(path, 'worker.log'),
  };
}

/** Returns the token that `leasehold dev` has created for the app in this folder, if there is one. */
export function readDevToken(root: string): string | undefined {
  const file = join(root, '.leasehold', 'authorization');
  if (!existsSync(file)) return undefined;
  // `npm start` writes a JWT to the same file.
  return /^authorization: Bearer ([\w-]{43})$/m.exec(readFileSync(file, 'utf8'))?.[1];
}

/** Writes a file with mode 600. It deletes an old file first, because that would keep its mode. */
export function writePrivateFile(file: string, text: string): void {
  rmSync(file, { force: true });
  writeFileSync(file, text, { mode: 0o600 });
}

interface KnownProcess {
  readonly pid: number;
  /** Its command line. Another process may have the same id later. */
  readonly command: string;
}

interface Holder extends KnownProcess {
  /** Address of the API of `npm start`, as soon as that is running. */
  readonly url?: string;
  /** The wrangler of `npm start`, which continues if the run is killed. */
  readonly server?: KnownProcess;
  /** The database of `leasehold dev`, as soon as that is migrated. */
  readonly databaseUrl?: string;
}

/** Allows only one run per folder. The lock file contains the process id, to recognise a run that was killed. */
export interface RunLock {
  /** Stores more about this run in the lock file. */
  note(facts: Pick<Holder, 'url' | 'server' | 'databaseUrl'>): void;
  release(): void;
  /** The run that has the lock, if this one has only joined it. */
  readonly first?: {
    readonly pid: number;
    readonly databaseUrl: string;
    readonly ended: Promise<void>;
  };
}

const HOLDER_CHECK_MS = 250;

class LockedError extends Error {}

/** Takes the lock, or waits until the `leasehold dev` that has it offers its database. */
export async function joinOrLock(file: string, print: (line: string) => void): Promise<RunLock> {
  for (; ; await webTimer.sleep(HOLDER_CHECK_MS)) {
    try {
      return takeRunLock(file, print);
    } catch (error) {
      // `npm start` shares nothing.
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
 * Takes the lock. If an earlier run was killed, its server is ended here. Its Postgres is stopped later, by
 * `stopLeftoverPostgres`.
 *
 * @param print receives a line if the server of an earlier run was ended
 * @throws if another run has the lock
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

/** The apps of a monorepo start together. None may see half a file, and take it for that of a killed run. */
function write(file: string, holder: Holder, publish: (draft: string, file: string) => void): void {
  const draft = `${file}.${process.pid}`;
  writePrivateFile(draft, JSON.stringify(holder));
  try {
    publish(draft, file);
  } finally {
    rmSync(draft, { force: true });
  }
}

/** Returns `undefined` if the file is missing or incomplete. */
export function readJsonFile<Shape>(file: string): Shape | undefined {
  try {
    return JSON.parse(readFileSync(file, 'utf8')) as Shape;
  } catch {
    return undefined;
  }
}
