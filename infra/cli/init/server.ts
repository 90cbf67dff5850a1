/**
 * Adapts the recipe for a plain server (Node, Bun, Deno, Express, Fastify, Hono) to an app.
 *
 * These apps have no standard layout, so we start by finding the file that creates the server. The jobs file goes next to it,
 * using the same language and module format, and the app is started with its existing script. If we don't recognize any server,
 * we add the recipe's example server as a new file.
 */
import { existsSync } from 'node:fs';
import { join, posix } from 'node:path';

import { findManager } from '../../dev/app-packages.ts';
import { guessPort } from '../../dev/dev.ts';
import { printable } from '../terminal.ts';
import { findImportStyle, isOlder, listAppSources, toModule } from './app.ts';
import { findRecipe } from './recipes.ts';
import type { Draft, SourceFile } from './recipes.ts';

/** Matches a statement such as `const app = express()`, and captures the variable name and the framework. */
const CREATES_APP =
  /(?:const|let|var) (\w+)(?::[^=\n]+)? = (?:await |new |require\(['"])?(?:OpenAPI)?(express|[Ff]astify|Hono)(?:['"]\))?[<(].*/g;
/** Matches the first line of a handwritten `fetch` handler, and captures the name of its request parameter. */
const HANDLES_FETCH =
  /\b(?:fetch(?:: (?:async )?)?|Deno\.serve\((?:async )?)\((\w+)[^()\n]*\)(?::[^={\n]+)?(?: =>)? \{$/m;
const SERVES = /^export default \{|\bserve(?:<.*>)?\(/m;
/** Matches names of auxiliary servers (health checks, admin APIs, queue dashboards), which use another port or path. */
const SIDE_SERVER = /worker|bull|health|metrics|admin/i;
const RUNS_SOURCES = /\b(?:tsx|ts-node|nodemon)\b/;
/** Matches a script that runs the compiler without starting a server, such as `tsc --watch`. */
const ONLY_COMPILES = /^(?:(?:rimraf|rm) [^&]*&& *)?(?:npx )?tsc(?: [^&|;]*)?$/;
const HANDLES_SIGTERM =
  /['"](?:SIGTERM|close-with-grace|@godaddy\/terminus|[\w-]*graceful-shutdown)['"]/;
const LISTENS = /\.listen\(|\b(?:Bun|Deno)\.serve\(|\bserve\(\{/;
const IMPORTS = /\b(?:from |import\(|require\()['"]([^'"]+)['"]/g;
const TYPE_IMPORTS = /^import type [^'"]*['"].*/gm;
/**
 * Test runners that don't set NODE_ENV. Each entry has a pattern that finds the runner in the app's npm scripts, and a condition
 * for the generated code that is false under that runner.
 */
const OUTSIDE_TESTS = [
  [/\b(?:mocha|jasmine)\b/, "!('describe' in globalThis)"],
  [/ --test(?![\w-])/, "!process.env['NODE_TEST_CONTEXT']"],
] as const;

/** Source files, each paired with its import path relative to the app's root. */
type Modules = readonly (readonly [name: string, file: SourceFile])[];

export function fitServer(draft: Draft): void {
  const { manifest, sources } = draft;
  const has = (path: string): boolean => existsSync(join(draft.folder, path));
  const script = findScript(manifest.scripts ?? {});
  const scriptText = manifest.scripts?.[script ?? ''] ?? '';
  const candidates = rankSources(listAppSources(draft), scriptText);
  const listener = candidates.find(({ text }) => LISTENS.test(text));
  const own = candidates.find(({ text }) => text.search(CREATES_APP) >= 0 || findFetch(text));
  const plain = manifest.type === 'module' ? 'js' : 'mjs';
  const hasServer = listener || sources.some((one) => one.path.startsWith('src/server.'));
  const path =
    own?.path ??
    `src/${hasServer ? 'leasehold-example' : 'server'}.${has('tsconfig.json') ? 'ts' : plain}`;
  const extension = posix.extname(path).replace(/x$/, '');
  const isTyped = extension.endsWith('ts');

  if (own && script) {
    draft.command = `npx leasehold dev -- ${findManager(draft)} run ${script}`;
    // If a package only exports its server, the file that starts the server is often in examples/.
    const example = sources.find((one) => /^examples?\//.test(one.path) && LISTENS.test(one.text));
    if (example && !listener)
      draft.notes.push(
        `Only ${example.path} opens a port. If your "${script}" script does not start a server, run that file after "leasehold dev --" instead.`,
      );
  } else {
    draft.command = draft.command.replace('src/server.js', () => (own && listener?.path) ?? path);
    if (isTyped) draft.command = draft.command.replace('-- node ', '-- npx tsx ');
  }

  let [jobs = '', server = ''] = draft.files.map(({ text }) => text);
  const entry = own && findEntry(own, candidates);
  const place = own && findStartPlace(entry ?? own);
  const start = entry ? '' : `${place ? `\n// ${place}\n` : ''}${toStartLine(draft)}\n`;
  if (own) server = toFetchLines(draft, own) ?? toAddedLines(draft, own, start) ?? server;
  // Hardcode the app's port in the example server, so that it matches the URLs that we print. The port may come from .env, which
  // that server might not load.
  else server = server.replace('3000', guessPort({ command: [], folder: draft.folder, env: {} }));
  if (!own && hasServer)
    draft.notes.push(
      `${path} is a standalone server. To use your own server instead, route /leasehold to jobs.handler(req, res) or jobs.fetch(request), and call jobs.start().`,
    );
  // Pass errors to `next`. Express 4 doesn't catch rejected promises, so one invalid request would crash the process.
  if (draft.stack === 'Express' && isOlder(draft, 'express', '5'))
    server = server.replace(
      /async \(req, res\) => \{\n {2}await (.*);\n {2}(.*);/,
      '(req, res, next) => {\n  $1.then(() => $2, next);',
    );
  const imported = isTyped
    ? findImportExtension(
        extension,
        findImportStyle(own ? [own] : []) ?? findImportStyle(sources),
        `${draft.command} ${scriptText}`,
      )
    : extension;
  server = server.replace('./jobs.js', `./jobs${imported}`);
  // Avoid `await`, because CommonJS has no top-level await, and the app may create its server in a synchronous function.
  if (own || isTyped) server = server.replaceAll(/^await /gm, 'void ');
  if (isTyped) server = addTypes(server);
  else if (own && isCommonJs(own)) {
    server = toCommonJs(server);
    jobs = `${toCommonJs(jobs)}\nmodule.exports = { jobs, sendWelcome };\n`;
  }
  draft.files = [
    { path: posix.join(posix.dirname(path), `jobs${extension}`), text: jobs },
    { path, text: server },
  ];
  if (entry === undefined) return;
  const from = posix.relative(posix.dirname(entry.path), posix.join(posix.dirname(path), 'jobs'));
  const text = `// At the top, after the other imports:
import { jobs } from '${from.startsWith('../') ? '' : './'}${from}${imported}';

// ${place ?? 'At the end of the file:'}
${toStartLine(draft)}
`;
  draft.files.push({ path: entry.path, text: isCommonJs(entry) ? toCommonJs(text) : text });
}

/**
 * Picks the npm script that starts the server in development. `start` is the last resort, because it often runs compiled output,
 * which won't include the code we add. If `dev` only runs the compiler, we know that `start` runs compiled output, so we don't
 * pick `start` at all.
 */
function findScript(scripts: Readonly<Record<string, string>>): string | undefined {
  const runningSources = Object.entries(scripts)
    .filter(([name, text]) => /^(?:dev|start|serve|watch)\b/.test(name) && RUNS_SOURCES.test(text))
    .map(([name]) => name)
    .filter((name) => !SIDE_SERVER.test(name));
  const start = ONLY_COMPILES.test(scripts['dev'] ?? '') ? [] : ['start'];
  return ['dev', 'start:dev', 'dev:api', 'dev:server', ...runningSources, ...start].find(
    (name) => scripts[name] && !ONLY_COMPILES.test(scripts[name]),
  );
}

/**
 * Returns the file that calls `listen`, if the app is created in a different file (`own`). Otherwise returns undefined.
 *
 * The worker should start in the file that listens. Scripts may import `own` too, for example to list its routes, and a running
 * worker would keep those scripts from exiting.
 */
function findEntry(own: SourceFile, candidates: readonly SourceFile[]): SourceFile | undefined {
  const serves = (text: string): boolean => LISTENS.test(text) || SERVES.test(text);
  if (serves(own.text)) return undefined;
  const modules = toModules([own]);
  return candidates.find(
    (file) =>
      serves(file.text) && !SIDE_SERVER.test(file.path) && listImported(file, modules).length > 0,
  );
}

/**
 * Returns an instruction that tells the user where to start the worker, or undefined if anywhere will do. If `listen` is called
 * inside a block, such as an `if`, the worker must start there too. Such a file may also run as a one-off command that skips the
 * block, and a worker would keep that command from exiting.
 */
function findStartPlace({ text }: SourceFile): string | undefined {
  const lines = text.split('\n');
  const index = lines.findIndex((line) => LISTENS.test(line) && !/^\s*[/*]/.test(line));
  const line = lines[index] ?? '';
  if (!/^(?:\s|if\b)/.test(line)) return undefined;
  return `Before the statement on line ${index + 1}, under the same conditions: ${printable(line.trim())}`;
}

function toModules(sources: readonly SourceFile[]): Modules {
  return sources.map((file) => [`/${toModule(file.path)}`, file]);
}

/**
 * Lists the modules that a file imports. An alias such as `@/` or `#` can point to any folder, so aliased imports are matched by
 * the rest of their path.
 */
function listImported({ path, text }: SourceFile, modules: Modules): SourceFile[] {
  return [...text.replaceAll(TYPE_IMPORTS, '').matchAll(IMPORTS)].flatMap(([, from = '']) => {
    if (!/[./#]/.test(from)) return [];
    const isRelative = from.startsWith('.');
    const rest = isRelative
      ? posix.join(posix.dirname(path), from)
      : from.replace(/^(?:[^/]*\/|#)/, '');
    const wanted = `/${toModule(rest)}`;
    return modules
      .filter(([name]) => (isRelative ? name === wanted : name.endsWith(wanted)))
      .map(([, file]) => file);
  });
}

function isCommonJs({ text }: SourceFile): boolean {
  return /\brequire\(/.test(text) && !/^import /m.test(text);
}

/**
 * Sorts source files by how likely they are to contain the main server. Searching for code such as `express()` isn't enough,
 * because subrouters and OpenAPI generators contain it too.
 * - The file that the npm script runs comes first, followed by the files it imports.
 * - Ties go to shallow paths and conventional names, such as `server.ts`.
 * - Auxiliary servers, such as health checks, come last, even if the script starts them.
 */
function rankSources(sources: readonly SourceFile[], script: string): SourceFile[] {
  const modules = toModules(sources);
  const loaded = new Set(sources.filter(({ path }) => script.includes(path)));
  for (const file of loaded) for (const other of listImported(file, modules)) loaded.add(other);
  const rank = ({ path }: SourceFile): number =>
    script.includes(path)
      ? 0
      : path.split('/').length + (/\b(?:app|server|index|main)\.\w+$/.test(path) ? 0 : 0.5);
  return sources.toSorted(
    (a, b) =>
      Number(SIDE_SERVER.test(a.path)) - Number(SIDE_SERVER.test(b.path)) ||
      Number(loaded.has(b)) - Number(loaded.has(a)) ||
      rank(a) - rank(b),
  );
}

/**
 * Returns the code that starts the worker, guarded so that it doesn't run in tests. Tests also load the server, and there a
 * worker would either fail for lack of a database or keep the process alive.
 */
function toStartLine(draft: Draft): string {
  const scripts = Object.values(draft.manifest.scripts ?? {}).join(' ');
  const conditions = [
    "process.env['NODE_ENV'] !== 'test'",
    ...OUTSIDE_TESTS.filter(([runner]) => runner.test(scripts)).map(([, condition]) => condition),
  ];
  const start = `if (${conditions.join(' && ')}) void jobs.start()`;
  // Don't add a second SIGTERM handler, because whichever one exits first would interrupt the other.
  return listAppSources(draft).some(({ text }) => HANDLES_SIGTERM.test(text))
    ? `${start};\n// Call this first in your shutdown handler, so that running steps finish: await (await jobs.start()).stop();`
    : `${start}.then((running) => {\n  process.on('SIGTERM', () => void running.stop().then(() => process.exit())); // lets running steps finish\n});`;
}

function findFetch(text: string): RegExpExecArray | null {
  const start = text.search(SERVES);
  const pattern = new RegExp(HANDLES_FETCH, 'gm');
  pattern.lastIndex = start;
  return start < 0 ? null : pattern.exec(text);
}

/**
 * Returns the lines to add to a handwritten `fetch` handler, if there is one. We prefer that handler because it sees every
 * request, whereas a framework in the same file may only receive some paths.
 */
function toFetchLines(draft: Draft, file: SourceFile): string | undefined {
  const { text } = file;
  const match = findFetch(text);
  if (match === null) return undefined;
  const [statement, request = ''] = match;
  return `// At the top:
import { jobs, sendWelcome } from './jobs.js';

// After line ${text.slice(0, match.index).split('\n').length}: ${printable(statement)}
if (new URL(${request}.url).pathname.startsWith('/leasehold')) return jobs.fetch(${request});
if (new URL(${request}.url).pathname === '/signup')
  return (async () => {
    await jobs.enqueue(sendWelcome, { to: (await ${request}.json()).email });
    return new Response('Check your inbox.');
  })();

// ${findStartPlace(file) ?? 'At the end of the file:'}
${toStartLine(draft)}
`;
}

/**
 * Returns the lines to add to an Express, Fastify or Hono app, with comments that say where they go. Returns undefined if the
 * file uses none of these frameworks.
 */
function toAddedLines(draft: Draft, { text }: SourceFile, start: string): string | undefined {
  const matches = [...text.matchAll(CREATES_APP)];
  const match =
    matches.find(([, name]) => name === 'app') ??
    matches.findLast(([, name = '']) => !SIDE_SERVER.test(name)) ??
    matches.at(-1);
  if (match === undefined) return undefined;
  const [statement, name = '', framework = ''] = match;
  draft.stack = framework.replace(/^./, (letter) => letter.toUpperCase());
  const recipe = findRecipe(draft.page, draft.stack)?.files['src/server.js'] ?? '';
  const [, imports, lines = ''] =
    /^(import \{ jobs.*)\n\nconst app = .*\n([^]*)^const starting/m.exec(recipe) ?? [];
  return `// At the top:
${imports}

// After the statement on line ${text.slice(0, match.index).split('\n').length}: ${printable(statement)}
${lines.replaceAll(/^app\b/gm, name)}${start}`;
}

/** Chooses the extension for importing a TypeScript file. Tools differ on this, so it follows the app's convention. */
function findImportExtension(
  extension: string,
  style: string | undefined,
  command: string,
): string {
  if (style === undefined ? /\bts-node|\bnodemon\b/.test(command) : style === '') return '';
  const isNative = style
    ? style === 'ts'
    : /\b(?:deno|node) (?!.*\btsx\b).*\.[cm]?ts\b/.test(command);
  return isNative ? extension : extension.replace('ts', 'js');
}

function addTypes(code: string): string {
  return code
    .replace(/req(?:uest)?\.body|\(await [\w.]+\.json\(\)\)/, '($& as { email: string })')
    .replace('json(req)', '($& as Promise<{ email: string }>)')
    .replace('signUp(request)', 'signUp(request: Request)');
}

function toCommonJs(code: string): string {
  return code
    .replaceAll(/^import (.*) from (.*);/gm, 'const $1 = require($2);')
    .replaceAll(/^export /gm, '');
}
