/**
 * Makes the mutants of a SQL function: versions with one small fault, of the kind that a careless edit leaves.
 *
 * It works on tokens, and relies on our style of SQL (lower case, bodies in `$$`). The parser of Postgres would not help, because
 * it gives no positions inside PL/pgSQL statements.
 */
import { createHash } from 'node:crypto';

export interface Mutant {
  /** Such as `heartbeat-3fa91c`. It stays the same when other lines change. */
  readonly id: string;
  readonly routine: string;
  /** The range in the routine's text, and its replacement. */
  readonly from: number;
  readonly to: number;
  readonly replacement: string;
  /** Where to insert a statement that runs whenever the changed code can run. */
  readonly probeAt: number;
}

interface Token {
  readonly text: string;
  readonly from: number;
  readonly to: number;
  /** What stands in the brackets or in the `case`, if the token is such a group. */
  readonly inner?: readonly Token[];
}

type Edit = Pick<Mutant, 'from' | 'to' | 'replacement'>;
type Routines = ReadonlyMap<string, string>;

const TOKEN =
  /--.*|^#.*|'(?:[^']|'')*'|end (?:if|loop|case)\b|is (?:not )?distinct from|skip locked|[\w.]+|=>|:=|\S/gm;
const CLOSERS: Readonly<Record<string, RegExp>> = {
  '(': /^\)$/,
  '[': /^]$/,
  case: /^end( case)?$/,
};
/** The tokens between which a condition stands. */
const BOUNDARY =
  /^(?:[,;]|=>|:=|and|or|if|elsif|while|when|then|else|loop|return|select|into|as|from|join|left|cross|on|where|group|having|order|limit|offset|for|union|except|returning|do|set)$/;
const SWAPS = new Map([
  ['least', 'greatest'],
  ['greatest', 'least'],
  ['min', 'max'],
  ['max', 'min'],
  ['desc', 'asc'],
  ['skip locked', ''],
]);

/** @param routines the text of each routine, by name. The others tell which arguments of a call are optional. */
export function generateMutants(routine: string, routines: Routines): Mutant[] {
  const text = routines.get(routine) ?? '';
  const body = /\bas \$\$([^]*?)\$\$/d.exec(text)?.indices?.[1];
  if (body === undefined) return [];
  const seen = new Map<string, number>();
  return splitStatements(tokenize(text, ...body), body[0]).flatMap(({ tokens, probeAt }) =>
    [...dropStatement(tokens), ...findEdits(tokens, routines)].map((edit) => {
      const change = `${text.slice(edit.from, edit.to)}:${edit.replacement}`;
      seen.set(change, (seen.get(change) ?? 0) + 1);
      const hash = createHash('sha256').update(`${change}:${seen.get(change)}`);
      return { id: `${routine}-${hash.digest('hex').slice(0, 6)}`, routine, probeAt, ...edit };
    }),
  );
}

export function applyEdit(text: string, { from, to, replacement }: Edit): string {
  return text.slice(0, from) + replacement + text.slice(to);
}

function tokenize(text: string, start: number, end: number): Token[] {
  const matches = text.slice(start, end).matchAll(TOKEN);
  let to = start;
  const readUntil = (closer?: RegExp): Token[] => {
    const tokens: Token[] = [];
    for (let match = matches.next().value; match; match = matches.next().value) {
      const [word] = match;
      const from = start + match.index;
      to = from + word.length;
      if (closer?.test(word)) break;
      if (/^(?:--|#\w)/.test(word)) continue;
      const group = Object.hasOwn(CLOSERS, word) && { inner: readUntil(CLOSERS[word]) };
      tokens.push({ text: word, from, to, ...group });
    }
    return tokens;
  };
  return readUntil();
}

/** The head of an `if` or of a loop counts as a statement. Where no probe can stand, the start of the function is used. */
function splitStatements(tokens: readonly Token[], bodyAt: number) {
  const entry = tokens.find(({ text }) => text === 'begin')?.to ?? bodyAt;
  const statements: { tokens: Token[]; probeAt: number }[] = [];
  let isDeclaring = false;
  let open: Token[] = [];
  for (const token of tokens) {
    open.push(token);
    if (token.text === 'declare' || token.text === 'begin') isDeclaring = token.text === 'declare';
    if (!/^(?:;|begin|then|else|loop)$/.test(token.text) && token !== tokens.at(-1)) continue;
    const [first = token] = open;
    const hasRoom = !isDeclaring && first.text !== 'elsif';
    // The `or` in the head of an exception handler joins names, not conditions.
    if (!/^(?:when|exception)$/.test(first.text))
      statements.push({ tokens: open, probeAt: hasRoom ? first.from : entry });
    open = [];
  }
  return statements;
}

function dropStatement(tokens: readonly Token[]): Edit[] {
  const isWhole = /^(?:perform|delete)$/.test(tokens[0]?.text ?? '') && tokens.at(-1)?.text === ';';
  return isWhole ? [replace(tokens, 'null;')] : [];
}

function findEdits(tokens: readonly Token[], routines: Routines): Edit[] {
  return [
    ...dropConditions(tokens),
    ...tokens.flatMap((token, at) => {
      const swap = SWAPS.get(token.text);
      if (swap !== undefined) return [replace([token], swap)];
      if (token.inner === undefined) return [];
      const callee = routines.get(tokens[at - 1]?.text.split('leasehold.')[1] ?? '');
      return [
        ...(callee ? dropArguments(token.inner, callee) : []),
        ...findEdits(token.inner, routines),
      ];
    }),
  ];
}

function dropConditions(tokens: readonly Token[]): Edit[] {
  const edits: Edit[] = [];
  let before = '';
  let part: Token[] = [];
  let isBetween = false;
  let isAssigning = false;
  for (const token of [...tokens, undefined]) {
    const after = token?.text ?? ';';
    const isAssignment = isAssigning && after === '=' && /^(?:set|,)$/.test(before);
    if (token && !isAssignment && (isBetween || !BOUNDARY.test(after))) {
      if (after === 'between' || after === 'and') isBetween = after === 'between';
      part.push(token);
      continue;
    }
    if (before === 'and' || after === 'and') edits.push(replace(part, 'true'));
    else if (after === 'or' || /^(?:or|if|elsif)$/.test(before)) edits.push(replace(part, 'false'));
    else if (before === 'where') edits.push(replace(part, 'true'));
    isAssigning ||= after === 'set';
    [before, part] = [after, []];
  }
  return edits.filter(({ from, to }) => to > from);
}

/** Only optional arguments, because any test notices a missing required one. One in the middle becomes null. */
function dropArguments(tokens: readonly Token[], callee: string): Edit[] {
  const head = tokenize(callee, callee.search(/^create /m), callee.indexOf('$$'));
  const parameters = splitAtCommas(head.find(({ inner }) => inner)?.inner ?? []);
  return splitAtCommas(tokens).flatMap((argument, at, all) => {
    const name = argument[1]?.text === '=>' ? argument[0]?.text : undefined;
    const parameter = name ? parameters.find(([first]) => first?.text === name) : parameters[at];
    const previous = all[at - 1]?.at(-1);
    const isOptional = parameter?.some(({ text }) => text === 'default');
    if (!isOptional || previous === undefined || argument.at(-1)?.text === 'null') return [];
    if (name === undefined && at < all.length - 1) return [replace(argument, 'null')];
    return [{ ...replace(argument, ''), from: previous.to }];
  });
}

function splitAtCommas(tokens: readonly Token[]): Token[][] {
  const parts: Token[][] = [[]];
  for (const token of tokens) {
    if (token.text === ',') parts.push([]);
    else parts.at(-1)?.push(token);
  }
  return parts;
}

function replace(tokens: readonly Token[], replacement: string): Edit {
  return { from: tokens[0]?.from ?? 0, to: tokens.at(-1)?.to ?? 0, replacement };
}
