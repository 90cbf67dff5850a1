/**
 * The pages link to tests, examples and pictures, which the package leaves out. npm packs files as
 * they are on disk, so `prepack` replaces those links, and `postpack` runs this file to restore
 * them.
 */
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';

export interface PackedFiles {
  readonly version: string;
  readonly files: readonly string[];
  /** Only a release has one. */
  readonly repository?: { readonly url: string };
}

type Change = readonly [page: string, original: string, packed: string];

const CHANGES = 'dist/replaced-links.json';
const ALWAYS_PACKED = ['README.md', 'LICENSE', 'package.json'];
/** Code comes first, so that what looks like a link inside it stays as it is. */
const LINK = /^ *```[^]*?^ *```$|`[^`\n]*`|(!?)\[((?:`[^`\n]*`|[^[\]`\n])*)\]\(([^()\s]+)\)/gm;
const PICTURE = /<picture>[^]*?<\/picture>|<img\b[^>]*>/g;
const SOURCE = /(?<=\bsrc(?:set)?=")[^"]+/g;

if (import.meta.main) restoreLinks(process.cwd());

/**
 * Points each link that leaves the package at the repository. If that has no URL, names the path
 * instead.
 */
export function replaceLinks(root: string, { version, files, repository }: PackedFiles): void {
  const patterns = [...ALWAYS_PACKED, ...files].flatMap((one) => [one, `${one}/**`]);
  const packed = new Set(globSync(patterns, { cwd: root }).map((one) => one.replaceAll('\\', '/')));
  for (const path of packed) packed.add(posix.dirname(path));
  const home = repository?.url.replaceAll(/^git\+|\.git$/g, '');

  const rewrite = (page: string, text: string): string => {
    const findMissing = (link: string): string | undefined => {
      if (/^(?:[a-z]+:|#)/.test(link)) return undefined;
      const target = posix.join(posix.dirname(page), link);
      return packed.has(target.replace(/\/?(?:#.*)?$/, '')) ? undefined : target;
    };
    return text
      .replaceAll(LINK, (all, mark: string, label: string, link: string | undefined) => {
        const target = link && findMissing(link);
        if (!target) return all;
        if (home)
          return `${mark}[${label}](${home}/${mark ? 'raw' : 'blob'}/v${version}/${target})`;
        return label.includes(target) ? label : `${label} (\`${target}\` in the repository)`;
      })
      .replaceAll(PICTURE, (all) => {
        if (!all.match(SOURCE)?.some(findMissing)) return all;
        if (!home) return '';
        return all.replaceAll(
          SOURCE,
          (link) => `${home}/raw/v${version}/${posix.join(posix.dirname(page), link)}`,
        );
      });
  };

  const changes = [...packed]
    .filter((path) => path.endsWith('.md'))
    .flatMap((page): Change[] => {
      const original = readFileSync(join(root, page), 'utf8');
      const text = rewrite(page, original);
      return text === original ? [] : [[page, original, text]];
    });
  mkdirSync(dirname(join(root, CHANGES)), { recursive: true });
  writeFileSync(join(root, CHANGES), JSON.stringify(changes));
  for (const [page, , text] of changes) writeFileSync(join(root, page), text);
}

/** Undoes `replaceLinks`, except in a page that someone has changed since. */
export function restoreLinks(root: string): void {
  const file = join(root, CHANGES);
  if (!existsSync(file)) return;
  for (const [page, original, text] of JSON.parse(readFileSync(file, 'utf8')) as Change[]) {
    const path = join(root, page);
    if (existsSync(path) && readFileSync(path, 'utf8') === text) writeFileSync(path, original);
  }
  rmSync(file);
}
