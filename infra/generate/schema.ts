/**
 * Folds the migrations into `docs/internals/schema.sql`, which shows today's tables. It works on
 * their text, because the catalogue doesn't have their comments. A change that it can't fold stays
 * a statement of its own. `test/repo/schema.test.ts` compares the result with a migrated database.
 */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { ROOT } from './source-files.ts';

export const SCHEMA_FILE = join(ROOT, 'docs/internals/schema.sql');

/** A piece of SQL, and the comment above it. */
interface Commented {
  readonly comment: string;
  readonly code: string;
}

/** A table with its indexes and triggers, or another object. */
interface Definition {
  readonly name: string;
  readonly head: Commented;
  /** The columns and constraints of a table, or the attributes of a type. */
  readonly members: Commented[];
  /** What follows the members, such as storage options. */
  readonly tail: string;
  readonly extras: Commented[];
}

const HEADER = `-- Today's tables, for reading. Generated from migrations/ by \`npm run reference\`. Do not edit.
-- To install them, use Leasehold's migrator, which also adds the functions.
`;
const TOKEN = /--.*|'(?:[^']|'')*'|(\$\w*\$)[^]*?\1|[(),;[\]]/g;
const CHANGES_DATA = /^(?:insert|update|delete|with|select|do|analyze)\b/;
const WITH_MEMBERS =
  /^(create (?:unlogged )?(?:table|type) leasehold\.(\w+)(?: as)?) \(([^]*?)\n\)([^]*)$/;
const ALTER = /^alter (?:table|type) leasehold\.(\w+)\b([^]*)$/;
const NAME = /^create (?:or replace |unique |constraint )?\w+ (?:leasehold\.)?(\w+)/;

export function createSchemaText(): string {
  const definitions: Definition[] = [];
  for (const [index, file] of globSync('migrations/[0-9]*.sql', { cwd: ROOT })
    .toSorted()
    .entries()) {
    // The first line says which release the file is from.
    const text = readFileSync(join(ROOT, file), 'utf8').replace(/^.*\n/, '');
    for (const statement of split(text, ';')) {
      // In an upgrade, a comment that stands alone is a heading.
      const comment =
        index === 0 ? statement.comment : (statement.comment.split('\n\n').at(-1) ?? '');
      apply(definitions, { comment, code: statement.code });
    }
  }
  return `${HEADER}${definitions.map(print).join('\n\n')}\n`;
}

/** Splits SQL at each separator that is outside of brackets, strings and comments. */
function split(text: string, separator: ',' | ';'): Commented[] {
  const pieces: string[] = [];
  let [start, depth] = [0, 0];
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token === '(' || token === '[') depth += 1;
    else if (token === ')' || token === ']') depth -= 1;
    else if (token === separator && depth === 0) {
      // A comment on the same line belongs to what it follows.
      const note = /^ *(--.*)/.exec(text.slice(index + 1));
      pieces.push(`${note ? `${note[1]}\n` : ''}${text.slice(start, index).trimStart()}`);
      start = index + 1 + (note?.[0].length ?? 0);
    }
  }
  return [...pieces, text.slice(start)]
    .map((piece) => {
      const [, comment = '', code = ''] = /^\s*((?:--.*\s*)*)([^]*)$/.exec(piece) ?? [];
      return { comment: comment.replaceAll(/^ +| +$/gm, ''), code: code.trimEnd() };
    })
    .filter(({ code }) => code !== '');
}

function apply(definitions: Definition[], statement: Commented): void {
  const { comment, code } = statement;
  if (CHANGES_DATA.test(code)) return;
  const find = (name: string | undefined): Definition | undefined =>
    definitions.find((one) => one.name === name);

  const dropped = /^drop \w+ (?:if exists )?(?:leasehold\.)?(\w+)(?: on leasehold\.\w+)?$/.exec(
    code,
  )?.[1];
  if (dropped !== undefined) {
    remove(definitions, ({ name }) => name === dropped);
    for (const { extras } of definitions)
      remove(extras, (one) => NAME.exec(one.code)?.[1] === dropped);
    return;
  }

  const [, altered, actions = ''] = ALTER.exec(code) ?? [];
  const table = find(altered ?? /^create [^(]*?\bon leasehold\.(\w+)/.exec(code)?.[1]);
  if (table && altered) {
    for (const [at, action] of split(actions, ',').entries())
      alter(table, { comment: (at === 0 ? comment : '') + action.comment, code: action.code });
  } else if (table) table.extras.push(statement);
  else {
    const [, head = code, name = NAME.exec(code)?.[1] ?? '', members = '', tail = ''] =
      WITH_MEMBERS.exec(code) ?? [];
    if (code.startsWith('create or replace view')) remove(definitions, (one) => one.name === name);
    definitions.push({
      name,
      head: { comment, code: head },
      members: split(members, ','),
      tail,
      extras: [],
    });
  }
}

function alter({ name, head, members, extras }: Definition, { comment, code }: Commented): void {
  const added = /^add (?:column |attribute )?([^]*)$/.exec(code)?.[1];
  const dropped = /^drop (?:column |attribute )?(\w+)$/.exec(code)?.[1];
  const kind = head.code.startsWith('create type') ? 'type' : 'table';
  if (members.length > 0 && added !== undefined) members.push({ comment, code: added });
  else if (members.length > 0 && dropped !== undefined)
    remove(members, (one) => one.code.startsWith(`${dropped} `));
  else extras.push({ comment, code: `alter ${kind} leasehold.${name} ${code}` });
}

function remove<Item>(items: Item[], isRemoved: (item: Item) => boolean): void {
  items.splice(0, items.length, ...items.filter((item) => !isRemoved(item)));
}

function print({ head, members, tail, extras }: Definition): string {
  const isConstraint = ({ code }: Commented): number =>
    Number(/^(?:constraint|primary key|foreign key|unique|check|exclude)\b/.test(code));
  const lines = members
    .toSorted((a, b) => isConstraint(a) - isConstraint(b))
    .map(({ comment, code }) => `${comment.replaceAll(/^--/gm, '  --')}  ${code}`);
  const body = lines.length > 0 ? ` (\n${lines.join(',\n')}\n)${tail}` : '';
  return [{ ...head, code: head.code + body }, ...extras]
    .map(({ comment, code }) => `${comment}${code};`)
    .join('\n');
}
