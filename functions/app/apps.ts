/**
 * Several `leasehold()` in one deployment, usually one per database (docs/run/sharding.md).
 *
 * A host has one way in for all of them: one default export, one function that runs jobs, one cron. So each app joins a list, and
 * whichever gets an event passes it on: a task or a wake-up by the `name` that it carries, a request by its `path`, and the cron
 * to all. That needs one rule: **apps with different databases or schemas have different names and paths.**
 *
 * A second call with the same name and database is a copy of the same app, after a hot reload or from another bundle.
 */
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import { OWN_TRANSACTIONS } from '../../shared/jobs/tx.ts';
import { LeaseholdError, nameApp } from '../../shared/lib/errors.ts';
import type { Logger, Sql } from '../../shared/lib/ports.ts';
import { toDatabaseAddress } from '../../shared/database/errors.ts';
import type { Variables } from '../../shared/lib/settings.ts';
import { parseMount, toRoutePath } from '../http/mount.ts';
import type { LeaseholdOptions } from './options.ts';

/** The apps of this process, as one of them sees them. A member is what a platform needs to pass an event on. */
export interface Apps<Member> {
  /** This app first, and then the newest copy of each other one. */
  all(): Member[];
  /** The same, with what every platform knows of an app. */
  list(): Copy<Member>[];
  /** Logs an error if no app has this name, as after a rename. The caller then wakes all, so that no due time is lost. */
  byName(name: string | undefined, log: Logger): Member | undefined;
  /** The app with the longest `path` above this one. */
  byPath(pathname: string): Member | undefined;
  /**
   * Compares the databases that only the variables tell. Call it on first use.
   *
   * @throws {LeaseholdError} `config_invalid` as `joinApps` does
   */
  check(env: Variables, log: Logger): void;
}

interface AppOptions extends Pick<LeaseholdOptions, 'access'> {
  readonly name?: string;
  readonly path?: string;
  readonly database?: unknown;
  readonly schema?: string | undefined;
}

interface AppHost {
  /** Apps see each other if they have the same key. */
  readonly key: unknown;
  /** The options by which this host finds an app. */
  readonly routesBy: readonly ('name' | 'path')[];
  /** A test may create the same app for one database after another, so there each stands alone. */
  readonly isTest: boolean;
}

interface Copy<Member> {
  readonly name: string;
  readonly path: string;
  readonly options: AppOptions;
  readonly member: Member;
  /** `createCore` sets it. */
  getDeps?: () => Promise<DispatchDeps>;
}

/** By name. The copies between the first and the newest are dropped, because each holds a version of the app's code. */
type Copies<Member> = Map<string, readonly [first: Copy<Member>, newest: Copy<Member>]>;

const APPS = Symbol.for('leasehold.v1.apps');

/** @throws {LeaseholdError} `config_invalid` if the host cannot tell this app from one with another database */
export function joinApps<Member>(options: AppOptions, host: AppHost, member: Member): Apps<Member> {
  const { name = '', path = '/leasehold' } = options;
  const own = { name, path: parseMount(path)?.api ?? '', options, member };
  const hosts = host.isTest
    ? undefined
    : ((globalThis as Record<symbol, Map<unknown, Copies<Member>>>)[APPS] ??= new Map());
  const copies: Copies<Member> = hosts?.get(host.key) ?? new Map();
  hosts?.set(host.key, copies);

  const check = (env?: Variables, log?: Logger): void => {
    for (const other of [...copies.values()].flat()) {
      const option = host.routesBy.find((one) => other[one] === own[one]);
      if (option === undefined || other === own) continue;
      if ((options.schema ?? 'leasehold') !== (other.options.schema ?? 'leasehold'))
        throw ambiguous('schema', option, own[option]);
      const [ours, theirs] = [own, other].map((app) => findAddress(app.options, env, log));
      if (ours && theirs && ours !== theirs) throw ambiguous('database', option, own[option]);
    }
  };
  check();
  copies.set(name, [copies.get(name)?.[0] ?? own, own]);

  const list = (): Copy<Member>[] => [
    own,
    ...[...copies.values()].map(([, newest]) => newest).filter((app) => app.name !== name),
  ];
  return {
    check,
    list,
    all: () => list().map((app) => app.member),
    byName: (wanted = '', log) => {
      const found = list().find((app) => app.name === wanted);
      if (found === undefined) log.error('app_not_found', { app: wanted, advice: NOT_FOUND });
      return found?.member;
    },
    byPath: (pathname) =>
      list()
        .filter((app) => toRoutePath(pathname, parseMount(app.path)) !== undefined)
        .toSorted((one, other) => other.path.length - one.path.length)[0]?.member,
  };
}

const NOT_FOUND =
  'No leasehold() app with this name was found. If you have not renamed or removed it, make sure that all apps are created at the top level of one file.';

/** Returns where the option `database` leads, without connecting. Undefined: that is not known, or not yet. */
function findAddress(options: AppOptions, env?: Variables, log?: Logger): string | undefined {
  let chosen: unknown;
  try {
    chosen = options.database ?? env?.['DATABASE_URL'];
    if (typeof chosen === 'function')
      chosen = env && (chosen as (...args: unknown[]) => unknown)(env, log);
  } catch {
    return undefined; // The app with the wrong setting reports it.
  }
  if (typeof chosen === 'string') return toDatabaseAddress(chosen);
  const { address, options: pool } = Object(chosen) as Sql & { options?: Record<string, string> };
  if (pool === undefined) return address;
  const { connectionString, user, host, port = '5432', database: name } = pool;
  return connectionString ? toDatabaseAddress(connectionString) : `${user}@${host}:${port}/${name}`;
}

function ambiguous(
  what: 'database' | 'schema',
  option: 'name' | 'path',
  value: string,
): LeaseholdError {
  const same = option === 'name' && value === '' ? 'no "name"' : `the "${option}" "${value}"`;
  return new LeaseholdError(
    'config_invalid',
    `Two calls to leasehold() have different ${what}s, and both have ${same}. Give each a unique name, as in { name: 'eu', path: '/leasehold/eu' }. If you just edited "${what}", restart the dev server.`,
    { problems: [{ path: option, message: `must differ between apps with different ${what}s` }] },
  );
}

/** As `Promise.all`, but it rejects only when all have ended. Otherwise the host would end the others with the one that fails. */
export async function runAll<Member, Value>(
  apps: readonly Member[],
  run: (app: Member) => Promise<Value>,
): Promise<Value[]> {
  const running = apps.map(run);
  await Promise.allSettled(running);
  return await Promise.all(running);
}

/**
 * All apps share `LEASEHOLD_URL`, but the links and signal URLs of each must lead to its own `path`. A base path stays.
 *
 * @example toAppUrl('https://shop.test/base/leasehold', '/leasehold/eu') // https://shop.test/base/leasehold/eu
 */
export function toAppUrl(shared: string, path: string): string {
  const url = URL.parse(shared);
  const own = parseMount(path)?.api;
  if (!url || !own || url.pathname.replace(/\/+$/, '').endsWith(own)) return shared;
  const parts = url.pathname.split('/');
  const start = parts.findIndex((part) => part === 'leasehold' || part === own.split('/')[1]);
  url.pathname = parts.slice(0, Math.max(0, start)).join('/') + own;
  return url.href;
}

/** The end of a signal URL, below any path. */
export const SIGNAL_PATH = /\/signal\/(lh_signal_[\w.-]+)$/;

/** Wraps the methods of `jobs`, also those of `jobs.queues` and the like, so that their errors say which app has failed. */
export function nameErrors<Methods extends object>(
  methods: Methods,
  name: string | undefined,
): Methods {
  if (name === undefined) return methods;
  const wrap = (method: unknown): unknown => {
    if (typeof method !== 'function') return nameErrors(method as object, name);
    return (...args: unknown[]) => {
      const result = (method as (...args: unknown[]) => unknown)(...args);
      // `jobs.transaction` handles the errors of its calls, also of those that nobody awaits. A second promise would go unhandled.
      const { tx } = Object(args.at(-1)) as { tx: object };
      if (!(result instanceof Promise) || OWN_TRANSACTIONS.has(tx)) return result;
      return result.catch((error: unknown) => Promise.reject(nameApp(error as Error, name)));
    };
  };
  const wrapped = Object.entries(methods).map(([key, method]) => [key, wrap(method)] as const);
  return { ...methods, ...Object.fromEntries(wrapped) };
}
