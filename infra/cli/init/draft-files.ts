/** Reads the app's files, and edits the files that `init` is about to write. */
import { existsSync, realpathSync } from 'node:fs';
import { dirname, isAbsolute, join, posix, relative } from 'node:path';
import { readText } from '../../dev/text-files.ts';
import { rejected } from '../errors.ts';
import { findPage } from './app.ts';
import type { Draft } from './recipes.ts';

export interface Change {
  /** `by hand` means that the file already exists, so the user has to merge `text` into it. */
  readonly action: 'create' | 'edit' | 'by hand';
  readonly path: string;
  readonly text: string;
  /** For an edit, a summary with one line per changed setting. */
  readonly summary?: string;
}

export const CREATES_JOBS = /\bleasehold\(\{/;
export function hasTypedJobs({ files }: Draft): boolean {
  return files.some(({ path, text }) => CREATES_JOBS.test(text) && path.endsWith('ts'));
}

export function readConfig({ sources }: Draft, tool: string): string {
  const file = sources.find(({ path }) => path.startsWith(`${tool}.config.`));
  return file?.text.replaceAll(/^\s*\/\/.*/gm, '') ?? '';
}

/**
 * Throws if the path is outside the project or inside node_modules. That can happen through a symlink, or because of where a
 * Worker's `main` setting points.
 */
export function checkInside(draft: Draft, path: string): void {
  const { folder } = draft;
  let existing = join(folder, path);
  while (!existsSync(existing)) existing = dirname(existing);
  const inner = relative(realpathSync(folder), realpathSync(existing));
  if (isAbsolute(inner) || /^(?:\.\.|node_modules)(?:[\\/]|$)/.test(inner))
    throw noRecipe(draft, `${path} would be outside this project.`);
}

/** Replaces a pattern throughout the draft: in file paths, file contents and the dev command. */
export function replace(draft: Draft, pattern: RegExp, name: string): void {
  const apply = (text: string): string => text.replaceAll(pattern, () => name);
  draft.files = draft.files.map(({ path, text }) => ({ path: apply(path), text: apply(text) }));
  draft.command = apply(draft.command);
}

/** Moves the draft's files, and updates their relative imports to match. */
export function move(draft: Draft, toPath: (path: string) => string): void {
  draft.files = draft.files.map(({ path, text }) => ({
    path: toPath(path),
    text: text.replaceAll(/(?<=from ')\.[^']+/g, (target) => {
      const moved = toPath(posix.join(posix.dirname(path), target));
      return posix.relative(posix.dirname(toPath(path)), moved).replace(/^(?!\.\.\/)/, './');
    }),
  }));
}

/**
 * Finds the app's file at `path`, or at the same path with another extension. Both count as a conflict, because a new `hooks.js`
 * would shadow the app's `hooks.ts`.
 */
export function findFile(folder: string, path: string): string | undefined {
  if (existsSync(join(folder, path))) return path;
  return ['.js', '.ts', '.mjs', '.mts', '.jsx', '.tsx']
    .map((extension) => path.replace(/\.m?[jt]sx?$/, extension))
    .find((one) => existsSync(join(folder, one)));
}

export function read(folder: string, path: string): string {
  return readText(join(folder, path));
}

export function noRecipe(
  { folder, page }: Pick<Draft, 'folder' | 'page'>,
  reason = 'Automatic setup does not support this app.',
): Error {
  return rejected(
    'no_recipe',
    `${reason} Nothing has changed. To set up Leasehold manually, read ${findPage(folder, page)}`,
  );
}
