/** Chooses the setup recipe for an app and reads its files. Both `init` and the tests take recipes directly from docs/. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { isWorkspace, ROOT } from '../../dev/state-folder.ts';

type Host = 'cloudflare' | 'netlify' | 'vercel' | 'aws' | 'server';

export interface Stack {
  /** A dependency or file whose presence identifies the framework. If omitted, only the host has to match. */
  readonly sign?: string;
  readonly hosts: readonly Host[];
  /** The page that contains the recipe, relative to docs/. */
  readonly page: string;
  /**
   * The headings of the docs sections to copy files from. Files in the page's introduction are always included. The last section
   * provides the stack's name and its dev command.
   */
  readonly headings: readonly string[];
  /** The path to use instead of `src/jobs.js`, so that the framework compiles the file. */
  readonly jobsFile?: string;
  /** Tells the user why this recipe was chosen, if the app also matches another recipe. */
  readonly note?: string;
}

const FRAMEWORKS = 'start-frameworks.md';
const SERVERLESS = 'run/deploy-serverless.md';
const WORKERS = 'Cloudflare Workers';
const VITE_PLUGIN = 'The Cloudflare Vite plugin';

const on = (host: Host, sign: string, ...headings: string[]): Stack => ({
  sign,
  hosts: [host],
  page: FRAMEWORKS,
  headings,
});

/**
 * Frameworks that control the app's build. If this list has no recipe for the app's combination of framework and host, we don't
 * fall back to a generic recipe, because it wouldn't work.
 */
const FULL_STACKS: readonly Stack[] = [
  { sign: 'next', hosts: ['server', 'vercel', 'netlify'], page: 'start-nextjs.md', headings: [] },
  on('cloudflare', 'next', 'Next.js on Cloudflare'),
  on('server', '@sveltejs/kit', 'SvelteKit'),
  { ...on('vercel', '@sveltejs/kit', 'SvelteKit on Vercel'), page: SERVERLESS },
  on('cloudflare', '@sveltejs/kit', 'SvelteKit', 'A framework that generates the Worker'),
  { ...on('server', 'nuxt', 'Nuxt'), jobsFile: 'server/jobs.js' },
  on('server', 'astro', 'Astro'),
  { ...on('server', '@nestjs/core', 'NestJS'), jobsFile: 'src/jobs.ts' },
  on('server', '@tanstack/react-start', 'TanStack Start'),
  { ...on('server', '@react-router/node', 'React Router'), jobsFile: 'app/jobs.js' },
  on('server', '@solidjs/start', 'SolidStart'),
  { ...on('server', '@adonisjs/core', 'AdonisJS'), jobsFile: 'start/jobs.ts' },
];

/** All supported stacks. The first match wins. */
export const STACKS: readonly Stack[] = [
  ...FULL_STACKS,
  on('cloudflare', '@cloudflare/vite-plugin', WORKERS, VITE_PLUGIN),
  { hosts: ['cloudflare'], page: FRAMEWORKS, headings: [WORKERS] },
  { hosts: ['netlify'], page: SERVERLESS, headings: ['Netlify'] },
  on('server', 'express', 'Express'),
  on('server', 'fastify', 'Fastify'),
  { ...on('server', 'nitro', 'Nitro'), jobsFile: 'server/jobs.js' },
  on('server', '@types/bun', 'Bun'),
  on('server', '@hono/node-server', 'Node'), // checked before bun.lock, since Bun may be just the package manager
  on('server', 'bun.lock', 'Bun'),
  on('server', 'bun.lockb', 'Bun'),
  on('server', 'deno.json', 'Deno'),
  on('server', 'deno.jsonc', 'Deno'),
];

/** Each host, the docs page to suggest if no recipe matches, and the dependencies and files that identify the host. */
const HOSTS: readonly (readonly [host: Host, page: string, signs: readonly string[]])[] = [
  [
    'cloudflare',
    FRAMEWORKS,
    [
      'wrangler.jsonc',
      'wrangler.json',
      'wrangler.toml',
      '@sveltejs/adapter-cloudflare',
      '@astrojs/cloudflare',
    ],
  ],
  [
    'netlify',
    SERVERLESS,
    ['netlify.toml', 'netlify/functions', '@sveltejs/adapter-netlify', '@astrojs/netlify'],
  ],
  ['vercel', SERVERLESS, ['vercel.json', '.vercel', '@sveltejs/adapter-vercel', '@astrojs/vercel']],
  [
    'aws',
    'run/deploy-aws.md',
    ['cdk.json', 'template.yaml', 'sst', 'sst.config.ts', 'serverless.yml'],
  ],
];

/** The fields of an app's `package.json` that `init` reads. */
export interface Manifest {
  readonly name?: string;
  readonly type?: string;
  readonly scripts?: Readonly<Record<string, string>>;
  readonly version?: string;
  readonly packageManager?: string;
  readonly bin?: string | Readonly<Record<string, string>>;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

const IMAGE_OR_VERCEL =
  'Because you have a Dockerfile, this setup assumes a long-running server. On Vercel, its jobs would stop between requests, so if you deploy there, follow docs/run/deploy-serverless.md in the package.';

/** Detects the app's stack. If no recipe matches, returns just the docs page for manual setup. */
export function detectStack(folder: string, manifest: Manifest): Stack | { readonly page: string } {
  const packages = Object.keys({ ...manifest.dependencies, ...manifest.devDependencies });
  // A `sign` is a package name or a file path. It only counts as a path if it has a dot or slash, so that a folder named `next`
  // isn't mistaken for Next.js.
  const has = (sign: string): boolean =>
    packages.includes(sign) || (/[./]/.test(sign) && existsSync(join(folder, sign)));
  const fits = ({ sign }: Stack): boolean => sign === undefined || has(sign);
  const rows = FULL_STACKS.some(fits) ? FULL_STACKS : STACKS;
  // If the app has a Dockerfile and no full-stack framework, assume that it runs on a server even if it has Vercel config. Such
  // projects often use Vercel only for their docs.
  const isImage = rows === STACKS && has('./Dockerfile');
  const hosts = HOSTS.filter(([, , signs]) => signs.some(has));
  const [host, page] =
    hosts.find(([name]) => !(isImage && name === 'vercel')) ?? (['server', FRAMEWORKS] as const);
  const stack =
    rows.find((row) => fits(row) && row.hosts.includes(host)) ??
    (host === 'server' && !isOnlyWorkspace(folder) ? on(host, 'leasehold', 'Node') : undefined);
  if (stack === undefined) return { page };
  return host === 'server' && hosts.length > 0 ? { ...stack, note: IMAGE_OR_VERCEL } : stack;
}

/**
 * True if the folder is a monorepo root with no source code of its own. Checking for workspace config isn't enough, because an
 * ordinary app can have it too, for example to hold an SDK package or pnpm settings.
 */
export function isOnlyWorkspace(folder: string): boolean {
  const isSource = (name: string): boolean =>
    existsSync(join(folder, name)) && !existsSync(join(folder, name, 'package.json'));
  return isWorkspace(folder) && !['src', 'server', 'app'].some(isSource);
}

export interface SourceFile {
  readonly path: string;
  readonly text: string;
}

/** A working copy of a recipe, which is being adapted to the app in `folder`. */
export interface Draft {
  readonly folder: string;
  readonly page: string;
  readonly manifest: Manifest;
  readonly sources: readonly SourceFile[];
  readonly notes: string[];
  stack: string;
  files: SourceFile[];
  command: string;
}

export interface Recipe {
  /** The code blocks that start with a `// path` comment, keyed by that path. */
  readonly files: Readonly<Record<string, string>>;
  /** The commands in the section's shell blocks, with comments removed. */
  readonly commands: readonly string[];
}

/**
 * Reads a recipe from a section of a docs page. Returns undefined if the section doesn't exist.
 *
 * @param page the page's path, relative to docs/
 * @param heading the section's heading; if omitted, the text before the first section is used
 */
export function findRecipe(page: string, heading?: string): Recipe | undefined {
  const sections = readFileSync(join(ROOT, 'docs', page), 'utf8').split(/^## /m);
  const text =
    heading === undefined ? sections[0] : sections.find((one) => one.startsWith(`${heading}\n`));
  if (text === undefined) return undefined;
  const files: Record<string, string> = {};
  const commands: string[] = [];
  for (const [, language, code = ''] of text.matchAll(/^```(\w*)\n([^]*?)^```$/gm)) {
    const path = /^\/\/ (\S+\.\w+)/.exec(code)?.[1];
    if (path !== undefined) files[path] = code;
    if (language === 'sh') commands.push(...code.replaceAll(/ +#.*/g, '').trim().split('\n'));
  }
  return { files, commands };
}

/** Returns two `wrangler.jsonc` snippets: the settings for every Worker, and the extra settings for single-page apps. */
export function readWranglerBlocks(): string[] {
  return [WORKERS, VITE_PLUGIN].map(
    (heading) => findRecipe(FRAMEWORKS, heading)?.files['wrangler.jsonc'] ?? '',
  );
}
