/**
 * Adds Leasehold's functions to a SAM template, or creates one. We only insert lines, and never
 * print the YAML again, so that comments, short forms and quotes stay as they are. We leave
 * `Globals` alone, because it would hand the database's URL to every function.
 */
import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join, relative } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isMap, isScalar, parseDocument } from 'yaml';
import type { Pair, ParsedNode } from 'yaml';

import { findManager } from '../../dev/app-packages.ts';
import { findTemplate, listFunctions, parseTemplate } from '../../dev/sam/template.ts';
import { readUtf8 } from '../input.ts';
import { findPage, getRange, toModule } from './app.ts';
import { checkInside, noRecipe, replace } from './draft-files.ts';
import type { Change } from './draft-files.ts';
import { findRecipe, HOSTS, SAM, SAM_TEMPLATE } from './recipes.ts';
import type { Draft, SourceFile } from './recipes.ts';

/** The recipe's file with the handlers, without its extension. */
const HANDLERS = 'src/job-handlers';
const PAGE = HOSTS.aws.page;

/** Adapts the recipe to the app, and returns the change to its template. */
export function fitSam(draft: Draft, route: string): Change[] {
  const { folder, manifest, sources, notes } = draft;
  const template = findTemplate(folder);
  const isOnAws = HOSTS.aws.signs.some(
    (sign) => (sign.includes('.') && existsSync(join(folder, sign))) || getRange(draft, sign),
  );
  // The app already deploys to AWS in some other way, or keeps its template elsewhere.
  if (template === undefined && isOnAws)
    throw noRecipe(
      draft,
      'On AWS, automatic setup needs a SAM template in this folder or above, saved as UTF-8.',
    );

  const isTyped =
    existsSync(join(folder, 'tsconfig.json')) || sources.some(({ path }) => path.endsWith('.ts'));
  if (isTyped) {
    // An ES module may need the extension, and Jest can't resolve it in CommonJS.
    if (manifest.type !== 'module') replace(draft, /\.js'/g, "'");
    replace(draft, /\.js$/g, '.ts');
    replace(draft, /\(event\)/g, '(event: { body?: string })');
  }
  const missing = ['@aws-sdk/client-lambda', 'esbuild'].filter(
    (name) => manifest.dependencies?.[name] === undefined,
  );
  const manager = findManager(draft);
  const flag = manager.endsWith('npm') ? ' --save-prod' : '';
  if (missing.length > 0)
    notes.push(`Install these as dependencies, because "sam build" skips dev dependencies:
    ${manager} add${flag} ${missing.join(' ')}`);
  notes.push(
    `To add jobs from another function, give it the Environment and Policies of LeaseholdSignup. To deploy, read ${findPage(folder, PAGE)}`,
  );

  const ours = writeEntries(folder, template, `${HANDLERS}.${isTyped ? 'ts' : 'js'}`, route);
  if (template === undefined) return [{ action: 'create', path: SAM_TEMPLATE, text: ours }];
  checkInside({ ...draft, folder: dirname(template) }, basename(template));
  const path = relative(folder, template);
  readUtf8(folder, path); // rejects other encodings, but would drop a byte order mark
  const summary = withoutTransform(ours);
  const text = insertEntries(readFileSync(template, 'utf8'), summary);
  return [text === undefined ? byHand(path, summary) : { action: 'edit', path, text, summary }];
}

/**
 * Returns the lines for the template if the app has our handlers, but no function runs them. That
 * is how `init` leaves a template that it can't edit, so a second run must not say that all is
 * well.
 */
export function listMissingFunctions(folder: string, sources: readonly SourceFile[]): Change[] {
  const handlers = sources.find(({ path }) => toModule(path) === HANDLERS);
  const template = findTemplate(folder);
  if (handlers === undefined || template === undefined) return [];
  if (listFunctions(folder).some(({ handler }) => handler.endsWith('.work'))) return [];
  const route = `/${/\b\w*signup\b/.exec(handlers.text)?.[0] ?? 'signup'}`;
  const ours = writeEntries(folder, template, handlers.path, route);
  return [byHand(relative(folder, template), withoutTransform(ours))];
}

/** Returns the recipe's template, with the app's paths. */
function writeEntries(
  folder: string,
  template: string | undefined,
  entry: string,
  route: string,
): string {
  const code = relative(template ? dirname(template) : folder, folder).replaceAll('\\', '/') || '.';
  const isPlain = /^(?:\.|[a-z][\w./-]*)$/i.test(code);
  return (findRecipe(PAGE, SAM)?.files[SAM_TEMPLATE] ?? '')
    .replace(/.*\n/, '')
    .replaceAll(`${HANDLERS}.js`, entry)
    .replaceAll(/\bsignup\b/g, route.slice(1))
    .replaceAll('CodeUri: .', () => `CodeUri: ${isPlain ? code : JSON.stringify(code)}`);
}

function withoutTransform(template: string): string {
  return template.replace(/^Transform:.*\n/m, '');
}

function byHand(path: string, entries: string): Change {
  const isJson = path.endsWith('.json');
  const text = isJson ? `${JSON.stringify(parseTemplate(entries), undefined, 2)}\n` : entries;
  return { action: 'by hand', path, text };
}

/**
 * Inserts our entries into each section. Returns undefined unless the result holds exactly the old
 * entries and ours.
 */
function insertEntries(file: string, ours: string): string | undefined {
  const mark = file.startsWith('\uFEFF') ? '\uFEFF' : '';
  let text = file.slice(mark.length);
  try {
    const expected = parseTemplate(text);
    const added = parseTemplate(ours);
    for (const [, name = '', lines = ''] of ours.matchAll(/^(\w+):\n((?: .*\n)+)/gm)) {
      if (Object.keys(added[name] ?? {}).some((key) => key in (expected[name] ?? {})))
        return undefined;
      expected[name] = { ...expected[name], ...added[name] };
      text = insertSection(text, name, lines);
    }
    return isDeepStrictEqual(parseTemplate(text), expected) ? mark + text : undefined;
  } catch {
    return undefined; // the file or the result isn't valid YAML
  }
}

/**
 * Puts `lines`, which are indented in steps of two, at the top of a section, in the file's style.
 */
function insertSection(text: string, name: string, lines: string): string {
  const { contents } = parseDocument(text, { logLevel: 'silent' });
  const find = (key: string): Pair<ParsedNode, ParsedNode | null> | undefined =>
    isMap(contents)
      ? contents.items.find((one) => isScalar(one.key) && one.key.value === key)
      : undefined;
  const lineStart = (at = 0): number => text.slice(0, at).lastIndexOf('\n') + 1;
  const column = (at = 0): number => at - lineStart(at);
  const [section, resources] = [find(name), find('Resources')];
  const margin = column(resources?.key.range[0]);
  const entries = [section?.value, resources?.value].find((one) => isMap(one));
  const step = entries ? column(entries.range[0]) - margin : 2;
  const newline = /\r?\n/.exec(text)?.[0] ?? '\n';
  const insert = (at: number, block: string): string =>
    text.slice(0, at) +
    block
      .replaceAll(/^ *(?=\S)/gm, ({ length }) => ' '.repeat(margin + (length / 2) * step))
      .replaceAll('\n', newline) +
    text.slice(at);

  if (section) return insert(text.indexOf('\n', section.key.range[0]) + 1, `${lines}\n`);
  // Adding to an unfinished last line would give a block of text there one more line break.
  if (name === 'Parameters' || !text.endsWith('\n')) {
    // The comments right above `Resources` belong to it.
    const above = text.slice(0, lineStart(resources?.key.range[0]));
    const comments = /(?<=^|\n)(?: *#.*\r?\n)*$/.exec(above)?.[0] ?? '';
    return insert(above.length - comments.length, `${name}:\n${lines}\n`);
  }
  const end = /^\.\.\.\s/m.exec(text)?.index ?? text.length;
  return insert(end, `${name}:\n${lines}`);
}
