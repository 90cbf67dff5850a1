import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { markdownTable } from '../../site/markdown.ts';
import { sections, sentence } from './table.ts';

/** The roles whose functions an app may call. */
const ROLES = [
  ['Add jobs and events', 'producer'],
  ['Send signals', 'signaler'],
  ['Run jobs', 'worker'],
  ['Receive events', 'consumer'],
] as const;

export function sqlFunctionTables(): string {
  const routines = readRoutines();
  return sections(
    ROLES.map(([title, role]) => [
      title,
      markdownTable(
        ['function', 'what it does', 'named arguments'],
        [...routines]
          .filter(([, routine]) => listPublicRoles(routine).includes(role))
          .map(([name, routine]) => rowOf(name, routine)),
      ),
    ]),
  );
}

/**
 * Returns the roles listed in a routine's `comment on function`. Returns no roles if that comment ends in `; internal`, because
 * internal routines aren't part of the public API.
 */
function listPublicRoles(routine: string): string[] {
  return /^comment on function .* is 'roles: ([a-z, ]+)';$/m.exec(routine)?.[1]?.split(', ') ?? [];
}

/** Builds a function's table row. Required arguments appear in the signature, and optional ones are listed as named arguments. */
function rowOf(name: string, routine: string): string[] {
  const [, list = ''] =
    new RegExp(`function leasehold\\.${name}\\(([^]*?)\\)\\s*(?:returns|language)`).exec(routine) ??
    [];
  const given = [...list.matchAll(/\b(p_\w+) [^,]*/g)].map(([text, argument = '']) => ({
    argument,
    hasDefault: text.includes(' default '),
  }));
  const needed = given.filter(({ hasDefault }) => !hasDefault).map(({ argument }) => argument);
  const named = given
    .filter(
      ({ argument, hasDefault }) => hasDefault && !listInternalNames(routine).includes(argument),
    )
    .map(({ argument }) => `\`${argument}\``);
  return [`\`${name}(${needed.join(', ')})\``, summaryOf(name, routine), named.join(', ')];
}

/** Returns the arguments and columns that a routine's comment excludes from its public signature. */
export function listInternalNames(routine: string): string[] {
  return /^-- Only for our own worker: ([^.]*)/m.exec(routine)?.[1]?.match(/\w+/g) ?? [];
}

/** Returns the first sentence of the routine's comment, without the leading function name. */
function summaryOf(name: string, routine: string): string {
  const comment = routine
    .slice(0, routine.search(/^(?!--)/m))
    .replaceAll(/^-- ?/gm, '')
    .replaceAll('\n', ' ');
  const [, text = ''] =
    new RegExp(`^leasehold\\.${name}: (.*?)(?:\\.(?= |$)| {2})`).exec(comment) ?? [];
  return sentence(text);
}
