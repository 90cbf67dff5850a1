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

/** The roles that the comment after a routine names. None if it ends in `; internal`, because we promise nothing about such a routine. */
function listPublicRoles(routine: string): string[] {
  return /^comment on function .* is 'roles: ([a-z, ]+)';$/m.exec(routine)?.[1]?.split(', ') ?? [];
}

/** Arguments without a default stand in the call. The others can be given by name. */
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

/** The arguments and columns that the comment of a routine keeps out of its public signature. */
export function listInternalNames(routine: string): string[] {
  return /^-- Only for our own worker: ([^.]*)/m.exec(routine)?.[1]?.match(/\w+/g) ?? [];
}

/** The first sentence of the comment, without the name of the function. */
function summaryOf(name: string, routine: string): string {
  const comment = routine
    .slice(0, routine.search(/^(?!--)/m))
    .replaceAll(/^-- ?/gm, '')
    .replaceAll('\n', ' ');
  const [, text = ''] =
    new RegExp(`^leasehold\\.${name}: (.*?)(?:\\.(?= |$)| {2})`).exec(comment) ?? [];
  return sentence(text);
}
