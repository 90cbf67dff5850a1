/** Imports point one way, as ARCHITECTURE.md says. Imports of types count too. The linter checks a part of this while you type. */
import { posix } from 'node:path';
import { describe, expect, test } from 'vitest';
import { sourceFiles } from '../../infra/generate/source-files.ts';
import { importsOf } from './syntax.ts';

/** From top to bottom. A file can import from its own layer and from those below. `shared` is the subjects. */
const LAYERS = [
  'test',
  'docs/examples',
  'infra',
  'functions/dashboard/client',
  'functions/service',
  'functions/package',
  'functions/testing',
  'functions/platforms',
  'functions',
  'shared/client',
  'shared/api',
  'shared/actions',
  'shared',
  'shared/database',
  'shared/lib',
];
/** The subjects of `shared/`, from top to bottom. */
const SUBJECTS = [
  'alerts',
  'dispatch',
  'worker',
  'metrics',
  'stats',
  'history',
  'queues',
  'health',
  'handlers',
  'transaction',
  'schedules',
  'steps',
  'limits',
  'output',
  'outbox',
  'inbox',
  'leases',
  'jobs',
];
/** Packages that `shared/` can use, because they run on every platform. */
const SHARED_PACKAGES = /^(?:@neondatabase\/serverless|croner|zod)(?:\/|$)/;
const COMMENT_OR_REEXPORT = /\/\*[^]*?\*\/|export (?:type )?\{[^}]*\} from '[^']+';/g;

const imports = sourceFiles('.', ['.ts', '.tsx']).flatMap((file) =>
  importsOf(file).map((one) => ({
    ...one,
    path: file.path,
    target: one.from.startsWith('.') ? posix.join(posix.dirname(file.path), one.from) : undefined,
  })),
);
const find = (isWrong: (one: (typeof imports)[number]) => boolean): string[] =>
  imports.filter(isWrong).map(({ path, from }) => `${path} imports ${from}`);

describe('the direction of imports', () => {
  test('no layer imports a higher one', () => {
    expect(imports.length).toBeGreaterThan(0);
    expect(
      find(
        ({ path, target }) =>
          target !== undefined &&
          !(path.startsWith('test/') && target.startsWith('migrations/')) &&
          !(path === 'vitest.config.ts' && target.startsWith('test/')) &&
          (getLayer(path) < 0 || getLayer(target) < getLayer(path)),
      ),
    ).toEqual([]);
  });

  test('no subject imports a higher one', () => {
    const isSubject = (path: string) => LAYERS[getLayer(path)] === 'shared';
    const getRank = (path: string) => SUBJECTS.indexOf(path.split('/')[1] ?? '');
    expect(find(({ path }) => isSubject(path) && getRank(path) < 0)).toEqual([]);
    expect(
      find(
        ({ path, target = '' }) =>
          isSubject(path) && isSubject(target) && getRank(target) < getRank(path),
      ),
    ).toEqual([]);
  });

  test('no imports in a circle', () => {
    // The tests may have circles of types.
    const edges = imports.filter(({ path, typeOnly }) => !typeOnly || !path.startsWith('test/'));
    const next = Map.groupBy(edges, ({ path }) => path);
    const circles = new Set<string>();
    const done = new Set<string>();
    const walk = (path: string, trail: readonly string[]): void => {
      if (trail.includes(path))
        circles.add([...trail.slice(trail.indexOf(path)), path].join(' → '));
      if (done.has(path) || trail.includes(path)) return;
      for (const { target } of next.get(path) ?? []) if (target) walk(target, [...trail, path]);
      done.add(path);
    };
    for (const path of next.keys()) walk(path, []);
    expect([...circles]).toEqual([]);
  });

  test('shared/ uses only packages that run everywhere, and re-exports nothing', () => {
    expect(
      find(
        ({ path, from, target, reexport }) =>
          path.startsWith('shared/') && (reexport || !(target || SHARED_PACKAGES.test(from))),
      ),
    ).toEqual([]);
  });

  test('a platform uses no other one, but Lambda and other functions run in Node', () => {
    const getPlatform = (path = '') => /^functions\/platforms\/(\w+)\//.exec(path)?.[1];
    expect(
      find(({ path, target }) => {
        const [own, other] = [getPlatform(path), getPlatform(target)];
        if (own === undefined || other === undefined || own === other) return false;
        return other !== 'node' || own === 'cloudflare';
      }),
    ).toEqual([]);
  });

  test('the pages of the dashboard load no code of the server', () => {
    const server = /^(?:functions\/(?!dashboard\/client\/)|shared\/(?:api|database)\/)/;
    expect(
      find(
        ({ path, target = '', typeOnly }) =>
          path.startsWith('functions/dashboard/client/') &&
          !target.startsWith('functions/dashboard/client/') &&
          !typeOnly &&
          server.test(target),
      ),
    ).toEqual([]);
  });

  test('the entry points of the package only re-export', () => {
    const withCode = sourceFiles('functions/package', ['.ts']).filter(
      ({ text }) => text.replaceAll(COMMENT_OR_REEXPORT, '').trim() !== '',
    );
    expect(withCode.map(({ path }) => path)).toEqual([]);
  });
});

/** The longest name wins: `shared/lib/json.ts` is in `shared/lib`, and `shared/jobs/keys.ts` is in `shared`. */
function getLayer(path: string): number {
  const names = LAYERS.filter((layer) => path.startsWith(`${layer}/`));
  return LAYERS.indexOf(names.toSorted((one, other) => other.length - one.length)[0] ?? '');
}
