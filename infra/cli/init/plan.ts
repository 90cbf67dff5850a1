/**
 * What `leasehold init` would change in an app. Nothing here writes.
 *
 * 1. `detectStack` chooses a recipe, and `findRecipe` reads its files from the page (recipes.ts).
 * 2. The files are fitted to the app: its folders, imports, server (server.ts), packages and database (app.ts), and names that
 *    it has taken. What can't be read from its files becomes a note, as do its other queues and services (services.ts).
 * 3. A Worker's configuration gets more entries.
 *
 * docs/internals/package.md says what `init` may touch.
 */
import { existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs';
import { basename, dirname, isAbsolute, join, posix, relative, resolve } from 'node:path';
import { applyEdits, modify, parse } from 'jsonc-parser';
import type { ParseError } from 'jsonc-parser';

import { isWatchScript } from '../../../functions/platforms/node/watch-script.ts';
import { findAppDatabase, readText } from '../../dev/app-database.ts';
import { rejected, usageError } from '../errors.ts';
import {
  findFormatter,
  findImportStyle,
  findManager,
  findPage,
  findRunner,
  getRange,
  isOlder,
  listAppSources,
  listPrerequisites,
  readInstalled,
  toModule,
} from './app.ts';
import type { Formatter } from './app.ts';
import { detectStack, findRecipe, isOnlyWorkspace, readWranglerBlocks } from './recipes.ts';
import type { Draft, Manifest, SourceFile } from './recipes.ts';
import { fitServer } from './server.ts';
import { listPoolNotes, listServiceNotes, listWorkerNotes } from './services.ts';

export interface Change {
  /** `by hand`: the app has this file already, so the person adds the text to it. */
  readonly action: 'create' | 'edit' | 'by hand';
  readonly path: string;
  readonly text: string;
  /** Of an edit: a line for each setting that it changes. */
  readonly summary?: string;
}

export interface Plan {
  readonly stack: string;
  readonly changes: readonly Change[];
  /** The app's own, which formats the files that are created. */
  readonly formatter: Formatter | undefined;
  /** Lets the app's ESLint fit the code to its rules, such as the order of imports. */
  readonly lintCommand: string | undefined;
  /** Starts the app in development. */
  readonly command: string;
  /** The path of the route that adds the first job. */
  readonly route: string;
  /** A note with more than one line asks for an edit, and shows its code. */
  readonly notes: readonly string[];
}

const CREATES_JOBS = /\bleasehold\(\{/;
/** Commands that compile TypeScript, and resolve an import without an extension. */
const BUNDLES = / (?:vite|nuxt|astro|react-router) dev\b/;
/** Older versions lack the entry point that the recipe uses. */
const OLDEST = { '@tanstack/react-start': '1.132', '@solidjs/start': '2', next: '13.4' };

/**
 * Plans the set-up, or returns the file in which the app has done it already.
 *
 * @throws {CliError} `no_recipe`, which names the page to read
 */
export function planInit(folder: string): Plan | { readonly setUpIn: string } {
  if (!existsSync(join(folder, 'package.json')))
    throw usageError("There is no package.json here. In your app's folder, run: npm i leasehold");
  const manifest = JSON.parse(read(folder, 'package.json')) as Manifest;
  const sources = listSources(folder).map((path) => ({ path, text: read(folder, path) }));
  const setUpIn = sources.find(({ text }) => CREATES_JOBS.test(text))?.path;
  if (setUpIn !== undefined) return { setUpIn };

  const stack = detectStack(folder, manifest);
  const { page } = stack;
  if (!('headings' in stack))
    throw noRecipe(
      { folder, page },
      isOnlyWorkspace(folder)
        ? 'This is the root of a monorepo. Run init in the folder of the app that will define the jobs.'
        : undefined,
    );
  const recipes = [undefined, ...stack.headings].map((heading) => findRecipe(page, heading));
  const command = recipes.at(-1)?.commands.find((line) => line.startsWith('npx leasehold dev '));
  if (command === undefined) throw noRecipe({ folder, page });
  const blocks = recipes.flatMap((recipe) => Object.entries(recipe?.files ?? {}));
  const files = [...new Map(blocks)]
    .filter(([path]) => path !== 'wrangler.jsonc')
    .map(([path, text]) => ({ path, text: text.slice(text.indexOf('\n') + 1) }));
  const draft: Draft = {
    folder,
    page,
    files,
    command,
    manifest,
    sources,
    notes: [],
    stack: stack.headings.at(-1) ?? 'Next.js',
  };
  for (const [sign, oldest] of Object.entries(OLDEST))
    if (sign === stack.sign && isOlder(draft, sign, oldest))
      throw noRecipe(draft, `Automatic setup needs ${sign} ${oldest} or later.`);
  checkTypeScript(draft);
  if (stack.note) draft.notes.push(stack.note);
  if (command.endsWith(' src/server.js')) fitServer(draft);
  else fitCommand(draft);
  const name = (manifest.name || basename(resolve(folder))).match(/[a-z\d]+/gi)?.join('-') ?? 'app';
  replace(draft, /\bleasehold\(\{/g, `leasehold({ name: '${name.slice(0, 64)}',`);

  const hasSignup = sources.some(({ path, text }) => /[/'"]signup\b/.test(`${path} ${text}`));
  const route = hasSignup ? '/demosignup' : '/signup';
  replace(draft, /\bsignup\b/g, route.slice(1));
  const wranglerBlock = blocks.find(([path]) => path === 'wrangler.jsonc')?.[1];
  const isWorker = stack.hosts.includes('cloudflare');
  const edits = isWorker ? fitWorker(draft, route, wranglerBlock) : [];
  if (stack.sign === 'next') fitNext(draft, route);
  if (stack.jobsFile) replace(draft, /^src\/jobs\.js$/g, stack.jobsFile);
  if (BUNDLES.test(command) && existsSync(join(folder, 'tsconfig.json'))) fitTypeScript(draft);
  if (stack.sign === '@sveltejs/kit') fitSvelteKit(draft, route);
  if (stack.sign === 'astro') fitAstro(draft, route);
  if (stack.sign === '@react-router/node') fitReactRouter(draft);
  if (stack.sign === 'nuxt') fitNuxt(draft);
  if (stack.sign === 'nitro') fitNitro(draft);
  if (stack.sign === '@nestjs/core') fitNest(draft);
  fitNames(draft);
  fitSchema(draft);
  fitDatabase(draft, isWorker);
  fitCheckJs(draft);
  fitLinter(draft);
  fitConsoleRule(draft);
  fitNodeEnv(draft);
  const changes = [...draft.files.map((file) => toChange(draft, file)), ...edits];
  for (const { path } of changes) checkInside(draft, path);
  const fullRoute = posix.join('/', findNestPrefix(draft), route);
  const formatter = findFormatter(draft);
  return {
    stack: draft.stack,
    changes,
    formatter,
    lintCommand: getLintCommand(draft, changes),
    command: draft.command.replace('npx', findRunner(draft)),
    route: fullRoute,
    notes: [
      ...(formatter ? [`The new files will be formatted with ${formatter.name}.`] : []),
      ...listPrerequisites(draft),
      ...draft.notes,
      ...listResolverNotes(draft),
      ...listServiceNotes(draft),
      ...listWorkerNotes(draft),
      ...(isWorker ? [] : listPoolNotes(draft)), // a Worker keeps no connection between requests
      `Anyone can call ${fullRoute}. Remove this example before you deploy.`,
    ],
  };
}

/** An older compiler fails on our declarations as soon as a file imports them, and with it the app's build, tests and `dev`. */
function checkTypeScript(draft: Draft): void {
  const config = readText(join(draft.folder, 'tsconfig.json'));
  if (config === '') return;
  // The smallest update, because a compiler from 5.7 on rejects the app's own use of Buffer beside an old @types/node.
  if (isOlder(draft, 'typescript', '5.4'))
    throw rejected(
      'no_recipe',
      `Leasehold's types need TypeScript 5.4 or later. Nothing has changed. Run "${findManager(draft)} add -D typescript@~5.4", then run init again.`,
    );
  if (isOlder(draft, 'typescript', '5.7') && !/^[^/\n]*"skipLibCheck":\s*true/m.test(config))
    draft.notes.push(
      `Before TypeScript 5.7, Leasehold's types need "skipLibCheck": true. Add it to "compilerOptions" in tsconfig.json, unless that file inherits it.`,
    );
}

/** The app's own script may load variables, generate code or choose a port. */
function fitCommand(draft: Draft): void {
  const { scripts = {} } = draft.manifest;
  // These emulate the host, so a script without them would run no job.
  const emulator = /-- (netlify|wrangler) /.exec(draft.command)?.[1] ?? '';
  const names = ['dev', 'start:dev', ...(isWatchScript(scripts['start']) ? ['start'] : [])];
  const script = names.find((name) => scripts[name]?.includes(emulator));
  if (script) draft.command = `npx leasehold dev -- ${findManager(draft)} run ${script}`;
  else if (scripts['dev'])
    draft.notes.push(
      `Your "dev" script does not mention ${emulator}. If it starts ${emulator} indirectly, put that script after "leasehold dev --" instead.`,
    );
}

/** An app that moves from another queue often has a jobs.ts, or a folder jobs/ that the new file would hide. */
function fitNames(draft: Draft): void {
  const taken = new Set(draft.sources.map(({ path }) => toModule(path)));
  if (
    draft.files.some(
      ({ path }) => posix.basename(path).startsWith('jobs.') && taken.has(toModule(path)),
    )
  )
    replace(draft, /(?<=^|\/)jobs(?=[.'])/g, 'jobs-leasehold');
}

/** The first job uses what the app has, so that nothing must be installed or updated. */
function fitSchema(draft: Draft): void {
  // These versions were the first with Standard Schema.
  if (getRange(draft, 'zod') && !isOlder(draft, 'zod', '3.24')) {
    if (isOlder(draft, 'zod', '4')) replace(draft, /z\.email\(\)/g, 'z.string().email()');
  } else if (getRange(draft, 'valibot') && !isOlder(draft, 'valibot', '1')) {
    replace(draft, /\{ z \}(?= from)/g, '* as v');
    replace(draft, /\{ z \}/g, 'v');
    replace(draft, /'zod'/g, "'valibot'");
    replace(draft, /z\.object.*\)/g, 'v.object({ to: v.pipe(v.string(), v.email()) })');
  } else {
    replace(draft, /^.*'zod'.*\n/gm, '');
    replace(draft, /\{ defineJob \}/g, '{ defineJob, unchecked }');
    replace(
      draft,
      /z\.object.*\)/g,
      hasTypedJobs(draft) ? 'unchecked<{ to: string }>()' : 'unchecked()',
    );
    draft.notes.push(
      'The example does not validate its payload. To add validation, set "schema" to a zod (3.24 or later), valibot or arktype schema.',
    );
  }
}

function hasTypedJobs({ files }: Draft): boolean {
  return files.some(({ path, text }) => CREATES_JOBS.test(text) && path.endsWith('ts'));
}

/** The jobs reach the database in the same way as the app, also when it is deployed. */
function fitDatabase(draft: Draft, isWorker: boolean): void {
  const { names } = findAppDatabase(draft.folder, {});
  const binding = names.find((one) => one.binding)?.binding;
  const variables = names.filter((one) => !one.binding).map(({ name }) => name);
  // The type of a Worker's bindings is generated, and may not have this one.
  const pick = (name: string, type: string): string =>
    isWorker && hasTypedJobs(draft)
      ? `(env as unknown as { ${name}: ${type} }).${name}`
      : `env['${name}']`;
  const choose = (code: string): void =>
    replace(draft, /jobs: \[sendWelcome\]/g, `jobs: [sendWelcome], database: (env) => ${code}`);
  if (isWorker && binding) {
    replace(
      draft,
      /(?<=^import \{ leasehold \}.*\n)/gm,
      "import { hyperdrive } from 'leasehold/hyperdrive';\n",
    );
    choose(`hyperdrive(${pick(binding, '{ connectionString: string }')})`);
  } else if (variables[0] && !variables.includes('DATABASE_URL'))
    choose(pick(variables[0], 'string'));
}

/** The recipes in JavaScript have no annotations, so they would fail the type check of an app that includes such files. */
function fitCheckJs(draft: Draft): void {
  const configs = ['tsconfig.json', 'jsconfig.json'].map((name) =>
    readText(join(draft.folder, name)),
  );
  if (!/^[^/\n]*"checkJs":\s*true/m.test(configs.join('\n'))) return;
  draft.files = draft.files.map(({ path, text }) => ({
    path,
    text: path.endsWith('js') && !findFile(draft.folder, path) ? `// @ts-nocheck\n${text}` : text,
  }));
}

/**
 * typescript-eslint forbids comments that turn off the type check, and code without types, so the examples would fail the app's
 * lint. Other apps get no exemption, because ESLint rejects the name of a rule that it doesn't have.
 */
function fitLinter(draft: Draft): void {
  if (
    !['typescript-eslint', '@typescript-eslint/eslint-plugin'].some((one) => getRange(draft, one))
  )
    return;
  draft.files = draft.files.map(({ path, text }) => ({
    path,
    text: text
      .replace(/^(?=\/\/ @ts-nocheck)/, '/* eslint-disable */\n')
      .replaceAll(
        /^ *(?=\/\/ @ts-ignore)/gm,
        '$&// eslint-disable-next-line @typescript-eslint/ban-ts-comment\n$&',
      ),
  }));
}

/** Only an app that has the rule gets the exemption, because ESLint reports one that is not needed. */
function fitConsoleRule(draft: Draft): void {
  const forbids = readdirSync(draft.folder)
    .filter((name) => /^(?:\.eslintrc|eslint\.config\.)/.test(name))
    .some((name) =>
      /\bno-console['"]?:(?![^,}]*\b(?:off|0)\b)/.test(readText(join(draft.folder, name))),
    );
  if (!forbids) return;
  draft.files = draft.files.map(({ path, text }) => ({
    path,
    text:
      CREATES_JOBS.test(text) && !text.startsWith('/* eslint-disable')
        ? `/* eslint-disable no-console -- the example prints its emails */\n${text}`
        : text,
  }));
}

/** The default resolver of eslint-plugin-import ignores the `exports` of a package. */
function listResolverNotes(draft: Draft): string[] {
  if (
    !getRange(draft, 'eslint-plugin-import') ||
    getRange(draft, 'eslint-import-resolver-typescript')
  )
    return [];
  return [
    `If ESLint reports import/no-unresolved for Leasehold, its resolver ignores "exports". In that case, add this to the "rules" of your ESLint configuration:
    'import/no-unresolved': ['error', { ignore: ['^leasehold/'] }],`,
  ];
}

/** The person runs it, because it must come after the lines that they add by hand. */
function getLintCommand(draft: Draft, changes: readonly Change[]): string | undefined {
  if (!getRange(draft, 'eslint')) return undefined;
  const paths = changes
    .filter(({ path }) => /\.[cm]?[jt]sx?$/.test(path))
    .map(({ path }) => (/^[\w./+-]+$/.test(path) ? path : `'${path.replaceAll("'", `'\\''`)}'`));
  return `${findRunner(draft)} eslint --fix ${paths.join(' ')}`;
}

/** If the app's type for NODE_ENV lacks 'test', the comparison would not compile, and its tests may say 'testing'. */
function fitNodeEnv(draft: Draft): void {
  if (draft.sources.some(({ text }) => /\binterface ProcessEnv\b/.test(text)))
    replace(
      draft,
      /process\.env(?:\.NODE_ENV|\['NODE_ENV'\]) !== 'test'/g,
      "!String(process.env['NODE_ENV']).startsWith('test')",
    );
}

function readConfig({ sources }: Draft, tool: string): string {
  const file = sources.find(({ path }) => path.startsWith(`${tool}.config.`));
  return file?.text.replaceAll(/^\s*\/\/.*/gm, '') ?? '';
}

function fitSvelteKit(draft: Draft, route: string): void {
  const hooks = findFile(draft.folder, 'src/hooks.server.js');
  const own = hooks ? read(draft.folder, hooks) : '';
  if (/\bhandle\b/.test(own)) {
    replace(draft, /^export const handle\b[^;]*;\n/gm, '');
    // A test that imports the hooks gives them only the parts of an event that they have used so far.
    const isTested = draft.sources.some(({ text }) => /\/hooks\.server(?:\.[jt]s)?['"]/.test(text));
    const pathname = `event.url${isTested ? '?' : ''}.pathname`;
    draft.notes.push(
      `In ${hooks}, add this line at the top of your "handle" (the first one, if you use sequence). /leasehold does its own authentication.
    if (${pathname}.startsWith('/leasehold')) return jobs.fetch(event.request);
If a "handle" redirects or requires a login, add this line at the top of it to let the example route through:
    if (${pathname} === '${route}') return resolve(event);`,
    );
  }
  draft.notes.push(
    'SvelteKit does not load .env into process.env. Unless your dev script loads it, use "leasehold dev" to run jobs in development. Otherwise Leasehold reports that its database is not set, and the rest of your app works as before.',
  );
  if (draft.stack === 'SvelteKit on Vercel')
    draft.notes.push(
      `Once deployed, sleeps, retries and crons need a cron on Vercel: see ${findPage(draft.folder, draft.page)}`,
    );
  // A function has nothing to start.
  if (!draft.files.some(({ text }) => text.includes('function init('))) return;
  if (isOlder(draft, '@sveltejs/kit', '3')) replace(draft, /\$app\/env\b/g, '$app/environment');
  if (isOlder(draft, '@sveltejs/kit', '2.10.1'))
    draft.notes.push(
      'Update @sveltejs/kit to 2.10.1 or later. Your version never calls the "init" hook.',
    );
  if (/^import \{[^}]*\bbuilding\s*[,}]/m.test(own))
    replace(draft, /^import \{ building \}.*\n/gm, '');
  if (/^export (?:(?:const|let|(?:async )?function) init\b|\{[^}]*\binit\s*[,}])/m.test(own)) {
    replace(draft, /export async function init\(/g, 'async function startJobs(');
    draft.notes
      .push(`In ${hooks}, add this line at the end of your "init" function, and make sure the function is async.
    await startJobs();`);
  }
}

function fitAstro(draft: Draft, route: string): void {
  if (isOlder(draft, 'astro', '5')) {
    // It has no `isPrerendered`, so the build would run jobs. serve.js requests this path.
    replace(
      draft,
      /!isPrerendered/g,
      "import.meta.env.DEV || url.pathname.startsWith('/leasehold')",
    );
    replace(draft, /isPrerendered/g, 'url');
    if (!/\boutput:\s*['"](?:server|hybrid)/.test(readConfig(draft, 'astro')))
      draft.notes.push("Before Astro 5, the new routes need output: 'hybrid' in astro.config.");
  }
  // A new src/middleware.js would hide src/middleware/index.ts, and with it the app's login.
  const own = draft.sources.find(({ path }) => /^src\/middleware(?:\/index)?\.\w+$/.test(path));
  if (own === undefined) return;
  move(draft, (path) => (path === 'src/middleware.js' ? own.path : path));
  replace(draft, /export async function onRequest/g, 'async function startJobs');
  if (own.path.endsWith('ts')) {
    const types = ": import('astro').APIContext, next: import('astro').MiddlewareNext)";
    replace(draft, /, next\)/g, types);
    replace(draft, /let running/g, "let running: import('leasehold/node').Running | undefined");
  }
  draft.notes.push(
    `In ${own.path}, export onRequest = sequence(startJobs, yours), with sequence from 'astro:middleware'. Your middleware must let ${route} and /leasehold through. /leasehold does its own authentication.`,
  );
}

function fitReactRouter(draft: Draft): void {
  const config = readConfig(draft, 'react-router');
  const app = /\bappDirectory:\s*['"]([\w./-]+)['"]/.exec(config)?.[1] ?? 'app';
  const routes = findFile(draft.folder, posix.join(app, 'routes.js'));
  // It finds the new files by their names. A second entry would be a duplicate route id.
  if (routes && /\bflatRoutes\(/.test(read(draft.folder, routes))) {
    draft.files = draft.files.filter(({ path }) => path !== 'app/routes.js');
    replace(draft, /routes\/leasehold\.js/g, 'routes/leasehold.$.js');
    draft.notes.push(`flatRoutes() in ${routes} must cover the two new routes.`);
  }
  move(draft, (path) => posix.normalize(path.replace(/^app\//, `${app}/`)));
  // The types that it generates import each route, so one in JavaScript would fail the app's type check.
  if (hasTypedJobs(draft)) {
    replace(draft, /(?<=routes\/[\w.$]+)\.js\b|\.js$/g, '.ts');
    const style = findImportStyle(draft.sources);
    replace(draft, /(?<=\/jobs(?:\.server)?)(?:\.js)?'/g, style ? `.${style}'` : "'");
    replace(draft, /\(\{ request \}\)/g, '({ request }: { request: Request })');
    typeRequestBody(draft);
  }
  if (/\bprerender\b/.test(config) && isOlder(draft, '@react-router/dev', '7.5.2'))
    draft.notes.push(
      'Update React Router to 7.5.2 or later, or your build will run jobs while prerendering.',
    );
}

/** Nuxt 3 looks for server/ in `srcDir`, and Nuxt 4 at the top. */
function fitNuxt(draft: Draft): void {
  const config = readConfig(draft, 'nuxt');
  const getFolder = (key: string): string | undefined => {
    // The options of modules, which lie deeper, have such keys too.
    const match = new RegExp(
      `(?:^(?: {0,2}|\\t)|Config\\(\\{\\s*)${key}\\b(?::\\s*['"]([\\w./-]+)['"])?`,
      'm',
    ).exec(config);
    if (match && !match[1]) throw noRecipe(draft, `This app's ${key} is not a literal path.`);
    return match?.[1];
  };
  const isInSource = isOlder(draft, 'nuxt', '4') && !/compatibilityVersion:\s*4/.test(config);
  const server =
    getFolder('serverDir') ?? posix.join((isInSource && getFolder('srcDir')) || '', 'server');
  move(draft, (path) => posix.join(server, posix.relative('server', path)));
}

/** Nitro loads plugins and routes only from a `serverDir`, and `routesDir` is relative to that. */
function fitNitro(draft: Draft): void {
  const vite = readConfig(draft, 'vite');
  // Plugins before it may have options with the same names.
  const config = `${/\bnitro[(:][^]*/.exec(vite)?.[0] ?? ''}\n${readConfig(draft, 'nitro')}`;
  const getFolder = (key: string): string | undefined =>
    new RegExp(`\\b${key}:\\s*['"]([\\w./-]+)['"]`).exec(config)?.[1];
  const server = getFolder('serverDir');
  const routes = config.includes('routesDir') ? getFolder('routesDir') : 'routes';
  if (!vite.includes('nitro/vite') || !server || !routes)
    throw noRecipe(
      draft,
      'Automatic setup for Nitro needs its Vite plugin, and literal paths for serverDir and routesDir.',
    );
  move(draft, (path) =>
    posix.join(server, posix.relative('server', path).replace(/^routes/, routes)),
  );
}

/** Jest does not find `jobs.ts` under the name `jobs.js`. */
function fitNest(draft: Draft): void {
  const style = findImportStyle(draft.sources) ?? (draft.manifest.type === 'module' ? 'js' : '');
  replace(draft, /\.js(?=';)/g, style && `.${style}`);
  if (draft.sources.some(({ text }) => /\bJobsModule\b/.test(text)))
    replace(draft, /JobsModule/g, 'LeaseholdModule');
  if (!findFile(draft.folder, 'src/app.module.ts')) {
    draft.files = draft.files.filter(({ path }) => path !== 'src/app.module.ts');
    draft.notes.push(
      'There is no src/app.module.ts. Add the new module to the imports of your root module.',
    );
  }
  if (!listAppSources(draft).some(({ text }) => /enableShutdownHooks|SIGTERM/.test(text)))
    draft.notes.push(`To let running steps finish on SIGTERM, add this before app.listen():
    app.enableShutdownHooks();`);
  if (listAppSources(draft).some(({ text }) => /APP_GUARD|useGlobalGuards/.test(text)))
    draft.notes.push(toGuardNote(draft, style && `.${style}`));
}

/** NestJS has no decorator for a public route, so each app defines its own. */
function toGuardNote(draft: Draft, extension: string): string {
  const decorator =
    /^export (?:const|function) ((?:Is)?Public(?:Route)?|(?:Skip|No)(?:Jwt)?(?:Auth|Guards?)|(?:Allow)?Anonymous)\b/m;
  for (const { path, text } of listAppSources(draft)) {
    const name = decorator.exec(text)?.[1];
    if (name === undefined) continue;
    const from = posix
      .relative('src', path)
      .replace(/^(?!\.\.\/)/, './')
      .replace(/\.ts$/, extension);
    return `To let the example through your global guard, add this import to the new module, and the decorator above its @Post:
    import { ${name} } from '${from}';
    @${name}()`;
  }
  return 'Your global guard also applies to the example route. If the guard requires a login, mark that route as public.';
}

/** Returns what NestJS puts before each route. Empty if there is no such prefix, or it is not a literal. */
function findNestPrefix(draft: Draft): string {
  const call = /^[^/*\n]*\.setGlobalPrefix\(\s*['"`]([\w./-]+)['"`]\s*[,)]/m;
  return (
    listAppSources(draft)
      .map(({ text }) => call.exec(text)?.[1])
      .find(Boolean) ?? ''
  );
}

/** A link, or the `main` of a Worker, can lead out of the project or into an installed package. */
function checkInside(draft: Draft, path: string): void {
  const { folder } = draft;
  let existing = join(folder, path);
  while (!existsSync(existing)) existing = dirname(existing);
  const inner = relative(realpathSync(folder), realpathSync(existing));
  if (isAbsolute(inner) || /^(?:\.\.|node_modules)(?:[\\/]|$)/.test(inner))
    throw noRecipe(draft, `${path} would be outside this project.`);
}

/** The app's own code will import the jobs. Without `allowJs`, they would have no types there. */
function fitTypeScript(draft: Draft): void {
  replace(draft, /\/jobs\.js'/g, "/jobs'");
  replace(draft, /\/jobs\.js$/g, '/jobs.ts');
}

/** With Cloudflare's types or ts-reset, the body is `unknown`. */
function typeRequestBody(draft: Draft): void {
  replace(draft, /= await request\.json\(\)/g, '= (await request.json()) as { email: string }');
}

function fitNext(draft: Draft, route: string): void {
  const has = (path: string): boolean => existsSync(join(draft.folder, path));
  // Next.js ignores src/ once the top folder has app/.
  if (!has('app') && !has('pages') && (has('src/app') || has('src/pages')))
    move(draft, (path) => path.replace(/^(?:app|lib)\//, 'src/$&'));
  if (isOlder(draft, 'next', '15.1')) {
    replace(draft, /leasehold\/next/g, 'leasehold/serverless');
    replace(
      draft,
      /\{ GET.*jobs\.route/g,
      '{ fetch: GET, fetch: POST, fetch: PUT, fetch: PATCH, fetch: DELETE } = jobs',
    );
    draft.notes.push(
      'leasehold/next needs Next.js 15.1, so these files use leasehold/serverless. On your own server, run a separate worker.',
    );
  }
  // Yarn installs the newest pg for us, even if that of the app would do.
  if (readInstalled(draft.folder, 'leasehold/node_modules/pg/package.json'))
    draft.notes.push(
      `Leasehold installed a second copy of pg, so Turbopack may warn that pg "can't be external". Jobs will still run. To keep one copy, update your pg, or dedupe it with ${findManager(draft)}.`,
    );
  for (const { path } of draft.sources) {
    if (/^(?:src\/)?(?:middleware|proxy)\.[jt]s$/.test(path))
      draft.notes.push(
        `If ${path} redirects, rewrites or requires a login, it must skip the example route and /leasehold, which does its own authentication. Exclude both from its matcher, or add this line at the top of its function (rename "request" to match your parameter):
    if (/^\\/(leasehold|${route.slice(1)})(\\/|$)/.test(request.nextUrl.pathname)) return NextResponse.next(); // from 'next/server'`,
      );
    if (/^(?:src\/)?instrumentation\.[jt]s$/.test(path) && draft.stack === 'Next.js')
      draft.notes.push(
        `On your own server, call jobs.start() in your ${path}: see "Self-hosting" in ${findPage(draft.folder, draft.page)}`,
      );
  }
  // Under `leasehold dev`, all of this works without it, so nobody would notice before production.
  if (draft.stack === 'Next.js')
    draft.notes.push(
      `Once deployed, sleeps, retries and crons need Queues or a cron on Vercel, or jobs.start() on your own server: see ${findPage(draft.folder, draft.page)}`,
    );
  for (const key of new Set(readConfig(draft, 'next').match(/\b(?:basePath|pageExtensions)\b/g)))
    draft.notes.push(
      `Your next.config sets ${key}. Check that the new routes and their URLs work with that setting.`,
    );
  if (has('tsconfig.json')) {
    typeRequestBody(draft);
    return;
  }
  replace(draft, /\.ts$/g, '.js');
  replace(draft, /: Request\b/g, '');
}

interface Wrangler {
  readonly main?: string;
  readonly compatibility_date?: string;
  readonly compatibility_flags?: readonly string[];
  readonly migrations?: readonly object[];
  readonly exports?: Readonly<Record<string, { readonly type?: string }>>;
  readonly vars?: Readonly<Record<string, unknown>>;
  readonly previews?: Pick<Wrangler, 'vars'>;
  /** An environment inherits each setting but `vars`, unless it has its own. Nothing is merged. */
  readonly env?: Readonly<Record<string, Wrangler>>;
  readonly assets?: {
    readonly not_found_handling?: string;
    readonly run_worker_first?: boolean | readonly string[];
  };
}

/** Flags that Leasehold needs, and the compatibility date from which each is the default. */
const FLAGS = { nodejs_compat: '2026-08-04', enable_ctx_exports: '2025-11-17' };

/** The runtime of an older one lacks `exports`, by which a Worker reaches its timer. */
const OLDEST_WRANGLER = '4.54';

const TIMER_EXPORT = { type: 'durable-object', storage: 'sqlite' };
const ENVIRONMENT = 'LEASEHOLD_ENVIRONMENT';

/** Returns the edit of the Worker's configuration, which keeps its comments. */
function fitWorker(draft: Draft, route: string, block = '{}'): Change[] {
  const { folder, notes } = draft;
  const path = ['wrangler.json', 'wrangler.jsonc'].find((name) => existsSync(join(folder, name)));
  if (path === undefined)
    throw noRecipe(
      draft,
      'This app has no wrangler.jsonc. If it has a wrangler.toml, convert that (the keys are the same), and run init again.',
    );
  if (isOlder(draft, 'wrangler', OLDEST_WRANGLER))
    throw rejected(
      'old_wrangler',
      `Leasehold needs wrangler ${OLDEST_WRANGLER} or later. Nothing has changed. Run "${findManager(draft)} add -D wrangler@4", then run init again.`,
    );
  const schema = readInstalled(folder, 'wrangler/config-schema.json');
  const hasPreviews = schema === '' || schema.includes('"previews"');
  let text = read(folder, path);
  const errors: ParseError[] = [];
  const own = parse(text, errors, { allowTrailingComma: true }) as Wrangler;
  if (errors.length > 0) throw noRecipe(draft, `${path} has a syntax error.`);

  let summary = '';
  const formattingOptions = { insertSpaces: !/^\t/m.test(text), tabSize: 2 };
  const set = (keys: (string | number)[], value: unknown): void => {
    text = applyEdits(text, modify(text, keys, value, { formattingOptions }));
  };
  const add = (keys: string[], value: unknown): void => {
    set(keys, value);
    summary += `${keys.join('.')}: ${JSON.stringify(value)}\n`;
  };
  const append = (keys: string[], items: readonly unknown[], present: readonly unknown[] = []) => {
    const known = new Set(present.map((item) => JSON.stringify(item)));
    for (const item of items.filter((one) => !known.has(JSON.stringify(one)))) {
      set([...keys, -1], item);
      summary += `${keys.join('.')}: add ${JSON.stringify(item)}\n`;
    }
  };

  replace(draft, /leasehold\/node/g, 'leasehold/cloudflare');
  const [base, singlePage] = readWranglerBlocks().map((one) => parse(one) as Wrangler);
  const { main } = parse(block) as Wrangler;
  if (main !== undefined) {
    const wrapper = main === base?.main ? wrapMain(draft, main, own.main) : main;
    // The app may wrap the generated Worker already.
    if (own.main) replace(draft, /\.open-next\/worker\.js/g, posix.normalize(own.main));
    set(['main'], wrapper);
    summary += `main: "${wrapper}", which imports "${own.main}"\n`;
    for (const [name, stage] of Object.entries(own.env ?? {})) {
      if (stage.main === undefined) continue;
      if (posix.normalize(stage.main) === posix.normalize(own.main ?? ''))
        add(['env', name, 'main'], wrapper);
      else notes.push(`env.${name} has a different main file. Wrap it as ${wrapper} does.`);
    }
  }

  for (const name of [undefined, ...Object.keys(own.env ?? {})]) {
    const at = name === undefined ? [] : ['env', name];
    // Read again, because an environment inherits the edits of the top level.
    const top = parse(text) as Wrangler;
    const stage = name === undefined ? top : (top.env?.[name] ?? {});
    const all = { ...top, ...stage };

    // Wrangler rejects `migrations` beside a Durable Object in `exports`.
    if (!Object.values(all.exports ?? {}).some(({ type }) => type === TIMER_EXPORT.type))
      append([...at, 'migrations'], base?.migrations ?? [], all.migrations);
    else if (!all.exports?.['LeaseholdTimer']) {
      add([...at, 'exports', 'LeaseholdTimer'], TIMER_EXPORT);
      if (all.migrations?.length && !stage.migrations) add([...at, 'migrations'], []);
    }

    const flags = all.compatibility_flags ?? [];
    const missing = Object.entries(FLAGS)
      .filter(([flag, since]) => (all.compatibility_date ?? since) < since && !flags.includes(flag))
      .map(([flag]) => flag);
    if (missing.length > 0)
      append([...at, 'compatibility_flags'], [...flags, ...missing], stage.compatibility_flags);

    // A Worker can't ask what it is deployed as. Without a name, it would run production's jobs in a copy of its database.
    if (hasPreviews && !all.previews?.vars?.[ENVIRONMENT])
      add([...at, 'previews', 'vars', ENVIRONMENT], 'preview');
    if (name !== undefined && !/prod|live/i.test(name) && !stage.vars?.[ENVIRONMENT])
      add([...at, 'vars', ENVIRONMENT], name);

    const first = stage.assets?.run_worker_first;
    if (
      stage.assets?.not_found_handling === 'single-page-application' &&
      typeof first !== 'boolean'
    ) {
      const paths = (singlePage?.assets?.run_worker_first ?? []) as readonly string[];
      const keys = [...at, 'assets', 'run_worker_first'];
      append(
        keys,
        paths.map((one) => one.replace('/signup', route)),
        first,
      );
      notes.push(
        `Only the paths in ${keys.join('.')} reach your Worker. Add your own API paths there.`,
      );
    }
  }
  notes.push(
    'The Leasehold timer is a Durable Object, so your Worker will not get version URLs. Use "wrangler preview" instead.',
  );
  return summary === '' ? [] : [{ action: 'edit', path, text, summary }];
}

/** Puts the files beside the app's main file, and returns the path of the one that wraps it. */
function wrapMain(draft: Draft, wrapper: string, main: string | undefined): string {
  const { folder } = draft;
  const code = main !== undefined && existsSync(join(folder, main)) ? read(folder, main) : '';
  if (main === undefined || !/^export default (?!class\b)/m.test(code))
    throw noRecipe(draft, "The default export of this Worker's main file is not an object.");
  const toPath = (path: string): string => posix.join(posix.dirname(main), posix.basename(path));
  const isTyped = /\.tsx?$/.test(main);
  replace(draft, /\.\/index\.js/g, `./${posix.basename(main)}`);
  if (isTyped) replace(draft, /\/jobs\.js/g, '/jobs.ts');
  move(draft, toPath);
  return toPath(wrapper);
}

function toChange(draft: Draft, { path, text }: SourceFile): Change {
  const taken = findFile(draft.folder, path);
  if (taken === undefined) return { action: 'create', path, text };
  // All other files would import the wrong one.
  if (CREATES_JOBS.test(text))
    throw noRecipe(
      draft,
      `Automatic setup needs to create ${taken}, but that file already exists.`,
    );
  return { action: 'by hand', path: taken, text };
}

/** Replaces a name everywhere: in paths, in code and in the command. */
function replace(draft: Draft, pattern: RegExp, name: string): void {
  const apply = (text: string): string => text.replaceAll(pattern, () => name);
  draft.files = draft.files.map(({ path, text }) => ({ path: apply(path), text: apply(text) }));
  draft.command = apply(draft.command);
}

/** Moves files, and keeps the imports between them right. */
function move(draft: Draft, toPath: (path: string) => string): void {
  draft.files = draft.files.map(({ path, text }) => ({
    path: toPath(path),
    text: text.replaceAll(/(?<=from ')\.[^']+/g, (target) => {
      const moved = toPath(posix.join(posix.dirname(path), target));
      return posix.relative(posix.dirname(toPath(path)), moved).replace(/^(?!\.\.\/)/, './');
    }),
  }));
}

/** Also finds the file under another extension, because a new `hooks.js` would hide the app's `hooks.ts`. */
function findFile(folder: string, path: string): string | undefined {
  if (existsSync(join(folder, path))) return path;
  return ['.js', '.ts', '.mjs', '.mts', '.jsx', '.tsx']
    .map((extension) => path.replace(/\.m?[jt]sx?$/, extension))
    .find((one) => existsSync(join(folder, one)));
}

function listSources(folder: string, inner = ''): string[] {
  return readdirSync(join(folder, inner), { withFileTypes: true }).flatMap((entry) => {
    const path = posix.join(inner, entry.name);
    if (/^(?:\..*|node_modules|dist|build|out)$/.test(entry.name)) return [];
    if (!entry.isDirectory())
      return entry.isFile() && /\.(?:[cm]?[jt]sx?|svelte|vue|astro)$/.test(path) ? [path] : [];
    try {
      return listSources(folder, path);
    } catch {
      return []; // a folder of another user, such as the volume of a container
    }
  });
}

function read(folder: string, path: string): string {
  return readFileSync(join(folder, path), 'utf8');
}

function noRecipe(
  { folder, page }: Pick<Draft, 'folder' | 'page'>,
  reason = 'Automatic setup does not support this app.',
): Error {
  return rejected(
    'no_recipe',
    `${reason} Nothing has changed. To set up Leasehold manually, read ${findPage(folder, page)}`,
  );
}
