/**
 * Converts the repository's Markdown docs into the site's source files.
 *
 * The docs are written to be read in the repository and in the package, so their links point to files and folders. We start at
 * the README and follow every link. Linked source files and folders become pages too, which keeps the site self-contained.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join, posix } from 'node:path';

import { ROOT } from '../dev/state-folder.ts';
import { fileText, GENERATED } from '../generate/openapi/documents.ts';
import { createHttpReference } from './http-reference.ts';

/**
 * The OpenAPI and TypeScript references are generated and aren't in git, so the repository has these placeholder pages. On the
 * site, a link to a placeholder goes to the generated reference instead.
 */
const OPENAPI = 'docs/reference/openapi.md';
const TYPESCRIPT = 'docs/reference/typescript.md';
const STAND_INS = [OPENAPI, TYPESCRIPT];
/** Matches link and image targets. It also matches code blocks, so that links inside them are left unchanged. */
const LINK = /^( *)```[^]*?^\1```$|(?<=\]\()[^()\s]+(?=\))|(?<=\bsrc(?:set)?=")[^"]+/gm;
const PICTURE = /\.(?:png|svg)$/;
const NOT_SHOWN = /^\.|^(?:node_modules|dist|package-lock\.json)$/;
const LANGUAGES: Readonly<Record<string, string>> = { cjs: 'js', mjs: 'js', txt: '' };

const HERO_PICTURES = {
  light: 'docs/screens/job-with-steps-1280.png',
  dark: 'docs/screens/job-with-steps-1920.png',
};
const HERO = `---
layout: home
title: Leasehold
titleTemplate: Durable jobs and workflows in your Postgres
hero:
  name: Leasehold
  text: Durable jobs and workflows
  tagline: For serverless TypeScript, in your own Postgres. No Redis, and no worker to keep alive.
  image: { light: /dashboard-light.png, dark: /dashboard-dark.png, alt: A job with its steps on the dashboard }
  actions:
    - { theme: brand, text: Start in five minutes, link: /start }
    - { theme: alt, text: Comparison, link: /compare }
---
`;

/** @throws if a link points to a file that doesn't exist */
export function collectSite() {
  const reference = createHttpReference(fileText(GENERATED));
  const files = new Map<string, string | Buffer>(reference.pages);
  const plainPages = new Map(STAND_INS.map((path) => [path.slice('docs/'.length), read(path)]));
  // `toLink` adds each link's target to this set, and the loop below visits those new entries too.
  const found = new Set(['README.md', 'docs/reference/typescript/README.md']);
  const toLink = (from: string, path: string, anchor = ''): string => {
    if (!existsSync(join(ROOT, path))) throw new Error(`${from} links to ${path}, which is gone.`);
    const target = existsSync(join(ROOT, path, 'README.md')) ? `${path}/README.md` : path;
    if (!STAND_INS.includes(target)) found.add(target);
    return `./${posix.relative(posix.dirname(toSitePath(from)), toSitePath(target))}${anchor}`;
  };

  for (const path of found) {
    if (PICTURE.test(path)) {
      files.set(toSitePath(path), readFileSync(join(ROOT, path)));
    } else if (path.endsWith('.md')) {
      const folder = posix.dirname(path);
      const text = read(path).replace(LINK, (link) => {
        if (/^(?: *```|[a-z]+:|#)/.test(link)) return link;
        const [file = '', anchor] = link.split(/(?=#)/);
        return toLink(path, posix.join(folder, file).replace(/\/$/, ''), anchor);
      });
      const code = /^docs\/examples\/.*README/.test(path) ? showFiles(folder) : '';
      files.set(toSitePath(path), path === 'README.md' ? toHome(text) : `${text}${code}`);
      if (path.startsWith('docs/')) plainPages.set(path.slice('docs/'.length), read(path));
    } else {
      const link = (entry: string) => toLink(path, entry);
      const body = isFolder(path) ? showFolder(path, link) : showCode(path);
      files.set(toSitePath(path), `---\nsearch: false\n---\n\n# \`${path}\`\n\n${body}`);
    }
  }

  const sidebar = readContents().map(({ title, pages }, at) => ({
    text: title,
    collapsed: at > 0,
    items: pages.map(({ title: text, path }) => ({ text, link: `/${toSitePath(`docs/${path}`)}` })),
  }));
  files.set('sidebar.json', JSON.stringify([...sidebar, reference.sidebar]));
  files.set('public/logo.svg', read('infra/site/logo.svg'));
  for (const [theme, path] of Object.entries(HERO_PICTURES))
    files.set(`public/dashboard-${theme}.png`, readFileSync(join(ROOT, path)));
  files.set('public/llms.txt', read('docs/llms.txt'));
  files.set('public/openapi.json', fileText(GENERATED));
  return { files, plainPages };
}

/** Parses the tables of contents in docs/README.md, which define the sidebar and `llms.txt`. Paths are relative to docs/. */
export function readContents() {
  return read('docs/README.md')
    .split(/^## /m)
    .map((section) => ({
      title: section.slice(0, section.indexOf('\n')),
      pages: [...section.matchAll(/^\| \[(.+?)\]\((.+?)\) +\| (.+?) +\|$/gm)].map(
        ([, title = '', path = '', topics = '']) => ({ title, path, topics }),
      ),
    }))
    .filter(({ pages }) => pages.length > 0);
}

function toSitePath(path: string): string {
  if (path === 'README.md') return 'index.md';
  if (path === 'docs/README.md') return 'contents.md';
  if (path === OPENAPI) return 'http/index.md';
  if (path === TYPESCRIPT) return 'reference/typescript/index.md';
  // VitePress skips hidden folders, so `.github` loses its dot.
  const inSite = path.startsWith('docs/')
    ? path.slice('docs/'.length)
    : `repository/${path.replace(/^\./, '')}`;
  if (PICTURE.test(path)) return inSite;
  if (path.endsWith('.md')) return inSite.replace(/README\.md$/, 'index.md');
  // Replace the dots, because VitePress would treat a link to `a.json` as a file download.
  return isFolder(path) ? `${inSite}/index.md` : `${inSite.replaceAll('.', '-')}.md`;
}

/**
 * Turns the README into the home page. Replaces its title and first line with the hero section, and makes the picture follow the
 * site's light/dark toggle instead of the system setting.
 */
function toHome(readme: string): string {
  const body = readme
    .replace(/^# .*\n\n.*\n/, '')
    .replace(
      /<picture>[^]*?srcset="(.+?)"[^]*?src="(.+?)" alt="(.+?)"[^]*?<\/picture>/,
      '![$3]($1){.only-dark}\n![$3]($2){.only-light}',
    );
  return `${HERO}${body}`;
}

/** Renders a folder's page. An example's folder shows the contents of its files, and any other folder shows a list of links. */
function showFolder(folder: string, toLink: (path: string) => string): string {
  if (folder.startsWith('docs/examples/')) return showFiles(folder);
  return listFolder(folder)
    .filter((path) => !path.endsWith('/tsconfig.json'))
    .map((path) => {
      const title = path.endsWith('.md') ? /^# (.+)/.exec(read(path))?.[1] : undefined;
      return `- [${title ?? posix.basename(path)}](${toLink(path)})\n`;
    })
    .join('');
}

function showFiles(folder: string, top = folder): string {
  return listFolder(folder)
    .filter((path) => !path.endsWith('.md'))
    .map((path) =>
      isFolder(path)
        ? showFiles(path, top)
        : `\n## \`${posix.relative(top, path)}\`\n\n${showCode(path)}`,
    )
    .join('');
}

function showCode(path: string): string {
  const extension = posix.extname(path).slice(1);
  return `\`\`\`\`${LANGUAGES[extension] ?? extension}\n${read(path).trimEnd()}\n\`\`\`\`\n`;
}

function listFolder(folder: string): string[] {
  return readdirSync(join(ROOT, folder))
    .filter((name) => !NOT_SHOWN.test(name))
    .map((name) => `${folder}/${name}`);
}

function isFolder(path: string): boolean {
  return statSync(join(ROOT, path)).isDirectory();
}

function read(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8');
}
