/**
 * Recognizes the main file of a Cloudflare Worker. The file that `init` writes spreads that file's
 * default export and calls its `fetch`, so anything but an object would break the Worker.
 */
import { spawnSync } from 'node:child_process';
import { posix } from 'node:path';

import type { Draft, SourceFile } from './recipes.ts';

/**
 * Returns the main file if a person edits it. Returns undefined if a build writes it, because the
 * next build would delete the files that we put beside it.
 *
 * @param buildCommand the `build.command` of the wrangler configuration
 */
export function findMainSource(
  { folder, sources }: Draft,
  main: string,
  buildCommand: string | undefined,
): SourceFile | undefined {
  const path = posix.normalize(main);
  if (buildCommand !== undefined && !/^src\/|\.m?tsx?$/.test(path)) return undefined;
  // If Git ignores package.json too, it ignores the whole app, which says nothing about this file.
  const ignored = spawnSync('git', ['check-ignore', '--', path, 'package.json'], { cwd: folder });
  if (String(ignored.stdout).trim() === path) return undefined;
  return sources.find((file) => file.path === path);
}

/** True if we can see that the file's default export is an object, also through the app's imports. */
export function exportsObject(sources: readonly SourceFile[], file: SourceFile): boolean {
  const others = sources.filter((one) => one !== file); // so that a cycle of imports ends
  return isObject(others, file, /^export default\s+([^]*)/m.exec(file.text)?.[1]);
}

/** @param code an expression in `file`, and the text that follows it */
function isObject(sources: readonly SourceFile[], file: SourceFile, code = ''): boolean {
  const { text } = file;
  if (/^(?:<[^{]*>\s*)?\(?\{/.test(code)) return true;
  if (/^(?:abstract|async|class|function)\b/.test(code)) return false;
  const [, isNew, name, after] = /^(new\s+)?([\w$]+)[\w$.]*(\s*[(<])?/.exec(code) ?? [];
  if (name === undefined) return false;
  const word = name.replaceAll('$', '\\$');
  // A router, such as Hono's. Spreading an instance of the app's own class would lose its methods.
  if (isNew) return !new RegExp(`\\bclass ${word}\\b`).test(text);
  // A factory, or a wrapper such as withSentry, which returns a class if it was given one.
  if (after) return !text.includes('WorkerEntrypoint');

  const declared = new RegExp(
    `^(?:export )?(?:const|let|var) ${word}(?::[^=]*)?\\s*=\\s*`,
    'm',
  ).exec(text);
  if (declared) {
    // The declaration's own text is left out, so that `const app = app` can't repeat forever.
    const rest = { ...file, text: text.replace(declared[0], '') };
    return isObject(sources, rest, text.slice(declared.index + declared[0].length));
  }
  const [, names = '', from = ''] =
    new RegExp(
      `^import ([^'";]*(?<![\\w$])${word}(?![\\w$])[^'";]*) from ['"](\\.[^'"]*)`,
      'm',
    ).exec(text) ?? [];
  const target = withoutEnding(posix.join(posix.dirname(file.path), from));
  const imported = sources.find(({ path }) =>
    [target, `${target}/index`].includes(withoutEnding(path)),
  );
  if (from === '' || imported === undefined) return false;
  return names.startsWith(name)
    ? exportsObject(sources, imported)
    : isObject(
        sources.filter((one) => one !== imported),
        imported,
        name,
      );
}

function withoutEnding(path: string): string {
  return path.replace(/\.[cm]?[jt]sx?$/, '');
}
