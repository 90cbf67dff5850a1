/**
 * Builds a function with the app's own esbuild. The result stays in memory, so a container that
 * starts after a broken save still gets the last code that worked.
 */
import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, join, resolve } from 'node:path';
import type * as Esbuild from 'esbuild';

import type { BuildProperties, SamFunction } from './template.ts';

export interface Code {
  /** The module that exports the handler. */
  readonly file: string;
  /** The text of the function's own modules, by path. A bundle exists only here. */
  readonly sources: Readonly<Record<string, string>>;
  /** The app's files that went into the code. */
  readonly inputs: readonly string[];
}

const SCRIPT = /\.[cm]?[jt]sx?$/;
const IN_PACKAGE = /[\\/]node_modules[\\/]/;

/** Functions with the same key have the same code. */
export function getBuildKey({ folder, handler, esbuild }: SamFunction): string {
  return JSON.stringify([folder, splitHandler(handler).module, esbuild]);
}

/** Splits `src/app.routes.get` into `src/app` and `routes.get`, as Lambda does. */
export function splitHandler(handler: string): { module: string; exported: string } {
  const dot = handler.indexOf('.', handler.lastIndexOf('/') + 1);
  return { module: handler.slice(0, dot), exported: handler.slice(dot + 1) };
}

/**
 * @param appFolder where to look for esbuild if the function's folder has none
 * @throws if the function's file is missing, or esbuild reports an error
 */
export async function build(one: SamFunction, appFolder: string): Promise<Code> {
  const entry = findEntry(one);
  const { esbuild: settings } = one;
  const folder = realpathSync(one.folder);
  const file = join(folder, `bundle.${settings?.Format === 'esm' ? 'mjs' : 'cjs'}`);
  // We use only what esbuild 0.14 has, because `sam init` installs that version.
  const { outputFiles, metafile } = await loadEsbuild([folder, appFolder]).build({
    absWorkingDir: folder,
    entryPoints: [entry],
    outfile: file,
    bundle: true,
    platform: 'node',
    logLevel: 'silent',
    // If SAM doesn't bundle the function, esbuild only checks its syntax and lists its files.
    ...(settings ? toOptions(settings, file) : { format: 'esm', plugins: [skipPackages] }),
    write: false,
    metafile: true,
  });
  const inputs = Object.keys(metafile.inputs)
    .map((path) => resolve(folder, path))
    .filter((path) => !IN_PACKAGE.test(path));
  if (settings) return { file, inputs, sources: { [file]: outputFiles[0]?.text ?? '' } };
  const sources = Object.fromEntries(inputs.map((path) => [path, readFileSync(path, 'utf8')]));
  return { file: entry, inputs, sources };
}

function findEntry({ folder, handler, esbuild }: SamFunction): string {
  const { module } = splitHandler(handler);
  const named = (esbuild?.EntryPoints ?? []).filter(
    (path) => basename(path).replace(SCRIPT, '') === basename(module),
  );
  const endings = ['', ...(esbuild ? ['.ts', '.mts'] : []), '.js', '.mjs', '.cjs'];
  const entry = [...named, module]
    .flatMap((path) => endings.map((ending) => resolve(folder, path + ending)))
    .find((path) => SCRIPT.test(path) && existsSync(path));
  if (entry === undefined) throw new Error(`Found no file for ${handler} in ${folder}`);
  return realpathSync(entry);
}

function loadEsbuild(folders: readonly string[]): typeof Esbuild {
  const require = createRequire(import.meta.url);
  try {
    return require(require.resolve('esbuild', { paths: [...folders] })) as typeof Esbuild;
  } catch (cause) {
    throw new Error(`esbuild is not installed. In ${folders[0]}, run: npm i esbuild`, { cause });
  }
}

function toOptions(settings: BuildProperties, file: string): Esbuild.BuildOptions {
  const toRecord = <Value>(pairs: readonly string[] = []) =>
    Object.fromEntries(pairs.map((pair) => pair.split(/=(.*)/s, 2))) as Record<string, Value>;
  return {
    format: settings.Format === 'esm' ? 'esm' : 'cjs',
    target: settings.Target ?? 'es2020',
    external: [settings.External ?? []].flat(),
    ...(settings.MainFields && { mainFields: String(settings.MainFields).split(',') }),
    banner: toRecord<string>(settings.Banner),
    loader: toRecord<Esbuild.Loader>(settings.Loader),
    define: { ...settings.Define },
    sourcemap: 'inline',
    sourcesContent: false,
    plugins: [settings.Packages === 'external' ? skipPackages : skipLargePackages(file)],
  };
}

const skipPackages: Esbuild.Plugin = {
  name: 'skip-packages',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^[^.#]|\.node$/ }, ({ kind }) => ({ external: kind !== 'entry-point' })),
};

/**
 * Leaves Leasehold and the AWS SDK out of the bundle, so that a reload is quick, and a container
 * loads only the parts that it uses. If one isn't installed, esbuild reports that, as in
 * `sam build`.
 */
function skipLargePackages(bundle: string): Esbuild.Plugin {
  const packageFolders = createRequire(bundle).resolve.paths('leasehold') ?? [];
  const isInstalled = (name: string): boolean =>
    packageFolders.some((folder) => existsSync(join(folder, name)));
  const filter = /^(?:leasehold|@aws-sdk\/[^/]+)(?:\/|$)/;
  return {
    name: 'skip-large-packages',
    setup: ({ onResolve }) =>
      onResolve({ filter }, ({ path }) =>
        isInstalled(filter.exec(path)?.[0] ?? path) ? { external: true } : undefined,
      ),
  };
}
