/** Which recipe fits an app, and what is in it. The pages in docs/ are the only source, for `init` and for the tests. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { isWorkspace, ROOT } from '../../dev/state-folder.ts';

type Host = 'cloudflare' | 'netlify' | 'vercel' | 'aws' | 'server';

export interface Stack {
  /** A dependency or a file that shows the framework. Without it, the host is enough. */
  readonly sign?: string;
  readonly hosts: readonly Host[];
  /** Relative to docs/. */
  readonly page: string;
  /** The sections that add files to the top of the page. The last one names the stack, and has its command. */
  readonly headings: readonly string[];
  /** Where `src/jobs.js` must be instead, so that the framework compiles it. */
  readonly jobsFile?: string;
  /** Why this recipe was chosen, if the app's files fit another one too. */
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

/** These decide how an app is built. On a host without a row, no other recipe fits them. */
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

/** The first row that fits counts. */
export const STACKS: readonly Stack[] = [
  ...FULL_STACKS,
  on('cloudflare', '@cloudflare/vite-plugin', WORKERS, VITE_PLUGIN),
  { hosts: ['cloudflare'], page: FRAMEWORKS, headings: [WORKERS] },
  { hosts: ['netlify'], page: SERVERLESS, headings: ['Netlify'] },
  on('server', 'express', 'Express'),
  on('server', 'fastify', 'Fastify'),
  { ...on('server', 'nitro', 'Nitro'), jobsFile: 'server/jobs.js' },
  on('server', '@types/bun', 'Bun'),
  on('server', '@hono/node-server', 'Node'), // Bun may be only its package manager
  on('server', 'bun.lock', 'Bun'),
  on('server', 'bun.lockb', 'Bun'),
  on('server', 'deno.json', 'Deno'),
  on('server', 'deno.jsonc', 'Deno'),
];

/** Dependencies and files that show a host, and the page for an app there that has no recipe. */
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

/** The parts of an app's `package.json` that matter here. */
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

/** Returns the stack of an app, or else only the page to read. */
export function detectStack(folder: string, manifest: Manifest): Stack | { readonly page: string } {
  const packages = Object.keys({ ...manifest.dependencies, ...manifest.devDependencies });
  // A folder named `next` is no sign of Next.js.
  const has = (sign: string): boolean =>
    packages.includes(sign) || (/[./]/.test(sign) && existsSync(join(folder, sign)));
  const fits = ({ sign }: Stack): boolean => sign === undefined || has(sign);
  const rows = FULL_STACKS.some(fits) ? FULL_STACKS : STACKS;
  // A server that ships as an image often has Vercel only for its docs.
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

/** An app may be the top of a workspace too, for its SDK or for pnpm's settings. Then it has its own sources. */
export function isOnlyWorkspace(folder: string): boolean {
  const isSource = (name: string): boolean =>
    existsSync(join(folder, name)) && !existsSync(join(folder, name, 'package.json'));
  return isWorkspace(folder) && !['src', 'server', 'app'].some(isSource);
}

export interface SourceFile {
  readonly path: string;
  readonly text: string;
}

/** A recipe while it is fitted to the app in `folder`. */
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
  /** Each block of code whose first line is `// path`, by that path. */
  readonly files: Readonly<Record<string, string>>;
  /** The lines of its shell blocks, without comments. */
  readonly commands: readonly string[];
}

/**
 * Reads a section of a page. Returns undefined if the page has no such section.
 *
 * @param page relative to docs/
 * @param heading default: the part before the first section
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

/** The blocks of `wrangler.jsonc` that every Worker needs, and that a single-page app needs. */
export function readWranglerBlocks(): string[] {
  return [WORKERS, VITE_PLUGIN].map(
    (heading) => findRecipe(FRAMEWORKS, heading)?.files['wrangler.jsonc'] ?? '',
  );
}
