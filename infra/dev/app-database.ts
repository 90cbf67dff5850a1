/**
 * Which database an app uses on this machine, for `leasehold dev` and `leasehold init`.
 *
 * An app often has several names for one database: `POSTGRES_URL` for queries, `DIRECT_URL` for migrations, a Hyperdrive
 * binding. If `dev` set only `DATABASE_URL`, the app and its jobs would use different databases, and a migration tool could
 * reach the real one. So `dev` chooses one database, and points all of these names at it.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { parseEnv } from 'node:util';
import { parse } from 'jsonc-parser';

import { isLoopback } from '../../shared/lib/http.ts';
import { findWorkspace, isWorkspace } from './state-folder.ts';

interface Setting {
  /** The variable. For a Hyperdrive binding, the one with which wrangler overrides its `localConnectionString`. */
  readonly name: string;
  /** Empty if only a sample such as `.env.example` has the name. */
  readonly url: string;
  /** For people, such as `DIRECT_URL in .env`. */
  readonly label: string;
  readonly binding?: string;
}

export interface AppDatabase {
  /** All names of the app's database. The first one decides. */
  readonly names: readonly Setting[];
  /** The first name, if it leads to this machine. */
  readonly local: Setting | undefined;
  /** Labels of settings that may lead to another database, and that `dev` leaves alone. */
  readonly others: readonly string[];
  /** Whether any setting, even an overridden one, leads to another machine. */
  readonly hasRemote: boolean;
}

/** The first file that has a variable wins, as in Next.js. */
const FILES = [
  '.dev.vars',
  '.env.development.local',
  '.env.local',
  '.env.development',
  '.env',
  'prisma/.env',
];
const SAMPLES = [
  '.env.example',
  '.env.sample',
  '.env.template',
  '.env.local.example',
  '.dev.vars.example',
];
const HYPERDRIVE = 'HYPERDRIVE_LOCAL_CONNECTION_STRING';
const USUAL_NAME =
  /^(?:DIRECT_URL|(?:DIRECT_)?(?:DATABASE|POSTGRES|DB)(?:_PRISMA|_DIRECT)?_UR[LI](?:_NON_POOLING|_UNPOOLED|_NO_SSL|_DIRECT)?)$/;
const FOR_MIGRATIONS = /DIRECT|NON_POOLING|UNPOOLED/;
/** Tools empty these databases, so they must never become the app's own. */
const DISPOSABLE = /SHADOW|TEST|E2E/;
export const HOST_NAME = /^(?:\w+_)?(?:DB_|DATABASE_|POSTGRES_|PG_?)HOST$/;
const POSTGRES = /^postgres(?:ql)?:\/\//;

/** Reads the shell's variables, the app's `.env` files and its wrangler file. It connects to nothing. */
export function findAppDatabase(folder: string, env: NodeJS.ProcessEnv): AppDatabase {
  const all = readSettings(folder, env).filter(({ name }) => !DISPOSABLE.test(name));
  const settings = all
    .toSorted((a, b) => Number(a.url === '') - Number(b.url === ''))
    .filter((one, at, list) => list.findIndex(({ name }) => name === one.name) === at);
  const candidates = settings.filter(({ name }) => !HOST_NAME.test(name));
  const bindings = candidates.filter(({ binding }) => binding);
  const usual = candidates.filter(({ name, binding }) =>
    binding ? bindings.length === 1 : USUAL_NAME.test(name),
  );
  // Under a name of the app's own, it is the database only if there is no second one. The shell may have those of other apps.
  const own = candidates.filter(({ name, label }) => label !== name);
  const known =
    usual.length === 0 && new Set(own.map(({ url }) => identify(url))).size === 1 ? own : usual;
  const rank = ({ name, url, label, binding }: Setting): number =>
    (url === '' ? 10 : 0) +
    [
      label === 'DATABASE_URL',
      binding,
      name === 'DATABASE_URL',
      !FOR_MIGRATIONS.test(name),
      true,
    ].findIndex(Boolean);
  const names = [
    ...known.toSorted((a, b) => rank(a) - rank(b)),
    ...candidates.filter(
      (one) =>
        !known.includes(one) && known.some(({ url }) => url && identify(url) === identify(one.url)),
    ),
  ];
  const local = names[0] && isLocal(names[0].url) ? names[0] : undefined;
  // An app that names its database in parts gets a URL with the same values.
  const isPartOfUrl = ({ name, url }: Setting): boolean =>
    local !== undefined && HOST_NAME.test(name) && isLoopback(url);
  return {
    names,
    local,
    others: settings
      .filter((one) => one.url && !names.includes(one) && !isPartOfUrl(one))
      .map(({ label }) => label),
    hasRemote: all.some(({ url }) => url && !isLocal(url) && !isLoopback(url)),
  };
}

/**
 * Returns the variables that point each name at the database of `dev`.
 *
 * @param own the app's own URL, if `url` leads there. Names that lead there too keep their user and their options.
 */
export function toVariables(
  { names }: AppDatabase,
  url: string,
  own?: string,
): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const one of names) {
    const value = own && one.url !== own && identify(one.url) === identify(own) ? one.url : url;
    variables[one.name] = value;
    if (one.binding) variables[`WRANGLER_${HYPERDRIVE}_${one.binding}`] = value; // its name in older versions
  }
  return variables;
}

function readSettings(folder: string, env: NodeJS.ProcessEnv): Setting[] {
  const folders = [...new Set([folder, findWorkspace(folder), ...listMembers(folder)])];
  const fromFiles = folders.flatMap((one) =>
    [...FILES, ...SAMPLES].flatMap((file) => {
      const values = parseEnv(readText(join(one, file)));
      const found = toSettings(
        values,
        { ...values, ...env },
        ` in ${relative(folder, join(one, file))}`,
      );
      return SAMPLES.includes(file) ? found.map((setting) => ({ ...setting, url: '' })) : found;
    }),
  );
  const inShell = toSettings(env, {}, '').filter(({ url }) => url);
  return [...inShell, ...fromFiles, ...folders.flatMap(readHyperdrive)];
}

function toSettings(
  values: NodeJS.Dict<string>,
  scope: NodeJS.Dict<string>,
  place: string,
): Setting[] {
  return Object.entries(values).flatMap(([name, value = '']) => {
    const url = value.replaceAll(/\$\{?(\w+)\}?/g, (whole, key: string) => scope[key] ?? whole);
    // A usual name also counts with a proxy's URL, such as prisma://, but not with that of another kind of database.
    const isUsual =
      USUAL_NAME.test(name) && !/^(?:mysql|mongodb|file|libsql|sql|redis|http)/.test(url);
    if (!POSTGRES.test(url) && !isUsual && !HOST_NAME.test(name)) return [];
    const binding = name.split(`_${HYPERDRIVE}_`)[1];
    const label = name + place;
    return binding
      ? { name: `CLOUDFLARE_${HYPERDRIVE}_${binding}`, url, label, binding }
      : { name, url, label };
  });
}

interface Bindings {
  readonly hyperdrive?: readonly {
    readonly binding?: string;
    readonly localConnectionString?: string;
  }[];
  readonly env?: Readonly<Record<string, Bindings>>;
}

function readHyperdrive(folder: string): Setting[] {
  const read = (extension: string): string => readText(join(folder, `wrangler.${extension}`));
  const top = (parse(read('json') || read('jsonc')) ?? {}) as Bindings;
  // The lines of such a TOML table have the syntax of a .env file.
  const tables = [...read('toml').matchAll(/^\[\[[\w.-]*hyperdrive\]\]\s([^[]*)/gm)].map(
    ([, lines = '']) => parseEnv(lines.replaceAll(/ += +/g, '=')),
  );
  const entries = [top, ...Object.values(top.env ?? {})].flatMap((stage) => stage.hyperdrive ?? []);
  return [...entries, ...tables]
    .map(({ binding = '', localConnectionString: url = '' }) => ({
      name: `CLOUDFLARE_${HYPERDRIVE}_${binding}`,
      url,
      label: `the Hyperdrive binding ${binding}`,
      binding,
    }))
    .filter(({ url }) => !url.startsWith('mysql'));
}

/** At the top of a monorepo, the command starts apps that have their own files. */
function listMembers(folder: string): string[] {
  if (!isWorkspace(folder)) return [];
  return readdirSync(folder)
    .filter((name) => /^(?:apps|packages|services)$/.test(name))
    .flatMap((group) => readdirSync(join(folder, group)).map((name) => join(folder, group, name)));
}

function isLocal(text: string): boolean {
  const url = POSTGRES.test(text) ? URL.parse(text) : null;
  return url !== null && isLoopback(url.searchParams.get('host') ?? url.hostname);
}

/** Equal for two URLs of one database. */
function identify(text: string): string {
  const url = URL.parse(text);
  if (url === null) return text;
  return `${isLocal(text) ? '' : url.hostname.replace('-pooler', '')}:${url.port || 5432}${url.pathname}`;
}

/** Returns an empty text if the file cannot be read. */
export function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch {
    return '';
  }
}
