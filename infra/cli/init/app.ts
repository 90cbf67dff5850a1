/** Inspects an app for `init`, to detect its packages, package manager, database and import style. */
import { existsSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';

import { findAppDatabase, HOST_NAME } from '../../dev/app-database.ts';
import { findVersion, isBefore } from '../../dev/app-packages.ts';
import type { Manifest } from '../../dev/app-packages.ts';
import { findWorkspace, readJsonFile, ROOT } from '../../dev/state-folder.ts';
import type { Draft, SourceFile } from './recipes.ts';

const NOT_THE_APP =
  /(?:^|[/._])(?:tests?|testing|test-\w+|fixtures|spec|e2e|examples?|scripts|mocks?)[/._]/;
const USES_POSTGRES = [
  'pg',
  'postgres',
  '@prisma/client',
  '@prisma/orm-postgres',
  'kysely',
  'drizzle-orm',
];
/** Each optional peer dependency, its minimum version, and the Leasehold entry point that requires it. */
const PEERS = [
  ['ai', '7.0.187', 'leasehold/ai'],
  ['@vercel/queue', '0.11.0', 'leasehold/vercel-queues'],
] as const;

/** Each formatter's package, display name, executable, and arguments for formatting files in place. */
const FORMATTERS = [
  // `check` also sorts the imports.
  ['@biomejs/biome', 'Biome', 'biome', ['check', '--write', '--linter-enabled=false']],
  ['oxfmt', 'Oxfmt', 'oxfmt', []],
  ['prettier', 'Prettier', 'prettier', ['--write']],
] as const;

export interface Formatter {
  readonly name: string;
  /** The path of the formatter's script, which is run with Node. */
  readonly program: string;
  readonly args: readonly string[];
}

/**
 * Finds the app's formatter, so that the files we create don't fail a formatting check in the app's CI. Also looks in the
 * workspace root, where monorepos often install it.
 */
export function findFormatter({ folder }: Draft): Formatter | undefined {
  for (const one of [folder, findWorkspace(folder)]) {
    const manifest = readJsonFile<Manifest>(join(one, 'package.json')) ?? {};
    for (const [tool, name, command, args] of FORMATTERS) {
      const home = [one, findWorkspace(folder)]
        .map((place) => resolve(place, 'node_modules', tool))
        .find((path) => existsSync(path));
      if (home === undefined || !getRange({ manifest }, tool)) continue;
      const { bin } = readJsonFile<Manifest>(join(home, 'package.json')) ?? {};
      const script = typeof bin === 'string' ? bin : bin?.[command];
      if (script !== undefined) return { name, program: join(home, script), args };
    }
  }
  return undefined;
}

/**
 * Returns the command that runs a package's executable. That is normally `npx`, but `npx` needs node_modules, so apps that use
 * Yarn Plug'n'Play get `yarn`.
 */
export function findRunner({ folder }: Draft): string {
  return existsSync(join(findWorkspace(folder), '.pnp.cjs')) ? 'yarn' : 'npx';
}

/** Returns the app's version range for a direct dependency. Transitive dependencies are ignored. */
export function getRange({ manifest }: Pick<Draft, 'manifest'>, name: string): string | undefined {
  return manifest.dependencies?.[name] ?? manifest.devDependencies?.[name];
}

/** True if the app's version of the package is older than `than`. False if that version is unknown. */
export function isOlder({ folder }: Draft, name: string, than: string): boolean {
  const version = findVersion(folder, name);
  return version !== undefined && isBefore(version, than);
}

/**
 * Returns the most common extension in the app's relative TypeScript imports: `js`, `ts`, or an empty string for none. Returns
 * undefined if the app has no relative imports.
 */
export function findImportStyle(sources: readonly SourceFile[]): string | undefined {
  const used = sources
    .filter(({ path }) => /\.[cm]?tsx?$/.test(path) && !path.includes('generated'))
    .flatMap(({ text }) => [
      ...text.matchAll(/from ['"]\.[^'"]*?(?:\.[cm]?([jt]s))?(?<!\.json)['"]/g),
    ])
    .map(([, extension = '']) => extension);
  const count = (style: string): number => used.filter((one) => one === style).length;
  return [...new Set(used)].toSorted((a, b) => count(b) - count(a))[0];
}

/** Strips the parts of a path that an import can omit: the extension and `/index`. */
export function toModule(path: string): string {
  return path.replace(/(?:\/index)?(?:\.(?:[cm]?[jt]sx?|svelte|vue|astro))?$/, '');
}

/** Returns the app's source files, excluding tests, examples and scripts. */
export function listAppSources({ sources }: Draft): SourceFile[] {
  return sources.filter(({ path }) => !NOT_THE_APP.test(path));
}

/**
 * Returns the path of a docs page, to show to the user. We prefer the app's node_modules/leasehold to the package's real
 * location, because with pnpm the real path is very long.
 */
export function findPage(folder: string, page: string): string {
  const linked = [folder, findWorkspace(folder)]
    .map((one) => join(one, 'node_modules/leasehold/docs', page))
    .find((path) => existsSync(path));
  return linked ? relative(folder, linked) : join(ROOT, 'docs', page);
}

/** Returns notes that the user should read before starting the app for the first time. */
export function listPrerequisites(draft: Draft): string[] {
  const notes = PEERS.filter(
    ([name, oldest]) => getRange(draft, name) && isOlder(draft, name, oldest),
  ).map(
    ([name, oldest, path]) =>
      `Only ${path} needs a newer "${name}" (${oldest}). Your jobs can use the version you already have.`,
  );
  const { names, local, hasRemote, ...database } = findAppDatabase(draft.folder, {});
  const others = database.others.map(({ label }) => label);
  const [host = '', place = 'your shell'] = others[0]?.split(' in ') ?? [];
  const isInParts = names.length === 0 && others.length === 1 && HOST_NAME.test(host);
  if (isInParts)
    notes.push(
      `Your app configures its database with separate variables, but Leasehold needs a single URL. Next to ${host} in ${place}, add this line with the same values. Special characters in the password must be %-encoded. Your teammates and your deployment need this variable too.
    DATABASE_URL=postgres://<user>:<password>@<host>:<port>/<database>`,
    );
  else if (names.length === 0 && others.length > 0)
    notes.push(
      `Could not tell which of these is your database: ${others.join(', ')}. Jobs use DATABASE_URL. Set it, or pass "database" to leasehold().`,
    );
  // Choose which file to suggest for the database URL. If the app already keeps database variables in .env, suggest that file.
  // Many servers don't load .env.local, so a URL in .env.local would only reach them through "leasehold dev".
  const file =
    names.length === 0 && others.some((one) => one.endsWith(' .env')) ? '.env' : '.env.local';
  if (local)
    notes.push(
      `"leasehold dev" uses your local database (${local.label}), and adds the schema "leasehold" to it. Start that database first.`,
    );
  else if (!isInParts && (names.length > 0 || USES_POSTGRES.some((name) => getRange(draft, name))))
    notes.push(
      `"leasehold dev" gives your app a new, empty database, without your tables or extensions such as vector. To use your own local one, set ${names[0]?.name ?? 'DATABASE_URL'} in ${file}.`,
    );
  // We deliberately never tell the user to run the app's own migrations. The app's migration tool might connect to the remote
  // database instead of the local one.
  if (hasRemote)
    notes.push(
      'Your settings point to a remote database. If a script lets its config files override environment variables, it will still connect to that database under "leasehold dev".',
    );
  return notes;
}
