import { markdownTable } from '../../site/markdown.ts';
import { listSettings } from '../../../shared/queues/settings.ts';
import { sourceFiles } from '../source-files.ts';

/** Maps each table placeholder in the docs to the interfaces whose members that table lists. */
const INTERFACES = {
  'job-options': ['JobOptions', 'DefinedOptions'],
  'cron-options': ['CronOptions'],
  'event-options': ['EventOptions'],
  'publish-options': ['PublishOptions'],
  'enqueue-options': ['EnqueueOptions'],
  'app-options': ['LeaseholdOptions'],
  'relay-options': ['RelayOptions', 'TargetOptions'],
  'nats-options': ['NatsOptions', 'TargetOptions'],
  'start-options': ['StartOptions'],
  'serverless-options': ['ServerlessOptions'],
  context: ['JobContext', 'AttemptContext'],
  steps: ['Steps'],
  'step-options': ['StepOptions'],
  'schedule-options': ['ScheduleTimes'],
  'schedule-functions': ['Schedules'],
  'queue-functions': ['Queues'],
  'job-filter': ['JobFilter', 'PageOptions'],
  functions: ['JobsApi'],
};

/** The option table generators. Each row comes from a member's doc comment, so the docs always match the editor's hover text. */
export const OPTION_TABLES: Readonly<Record<string, () => string>> = {
  ...Object.fromEntries(
    Object.entries(INTERFACES).map(([place, names]) => [place, () => memberTable(names)]),
  ),
  'queue-settings': queueTable,
};

function queueTable(): string {
  const rows = membersOf('QueueOptions').map(([cell = '', ...rest]) => {
    const settings = listSettings().filter(({ option }) => cell === `\`${option}\``);
    return [cell, settings.map(({ name }) => `\`${name}\``).join(', '), ...rest];
  });
  return markdownTable(['in `queues`', 'in SQL and HTTP', 'what it does', 'default'], rows);
}

function memberTable(names: readonly string[]): string {
  const rows = names.flatMap(membersOf);
  const hasDefaults = rows.some(([, , whenLeftOut]) => whenLeftOut !== '');
  return hasDefaults
    ? markdownTable(['option', 'what it does', 'default'], rows)
    : markdownTable(
        ['name', 'what it does'],
        rows.map((row) => row.slice(0, 2)),
      );
}

const MEMBER = /^ {2}(?:\/\*\*((?:(?!\*\/)[^])*)\*\/\n {2})?(?:readonly )?(\w+)\??[:(<]/gm;

const SOURCES = ['shared', 'functions'].flatMap((folder) => sourceFiles(folder, ['.ts']));

function membersOf(name: string): string[][] {
  const pattern = new RegExp(`^export interface ${name}\\b[^]*?\\{\\n([^]*?)^\\}`, 'm');
  const [body, other] = SOURCES.flatMap(({ text }) => pattern.exec(text)?.[1] ?? []);
  if (!body || other) throw new Error(`Exactly one file must export the interface ${name}.`);
  // For an overloaded member, use the last overload that has a comment.
  const comments = new Map<string, string>();
  for (const [, comment, member = ''] of body.matchAll(MEMBER)) {
    comments.set(member, comment ?? comments.get(member) ?? '');
  }
  return [...comments].map(([member, comment]) => {
    const text = textOf(comment);
    const [, whenLeftOut = ''] = /Default: (.*?)\.(?= |$)/.exec(text) ?? [];
    return [`\`${member}\``, text.replace(/ ?Default: .*?\.(?= |$)/, ''), whenLeftOut];
  });
}

/** Flattens a doc comment to one line, drops its JSDoc tags, and turns doc paths into links. */
function textOf(comment: string): string {
  return comment
    .replaceAll(/^ *\* ?/gm, '')
    .replace(/^@[^]*/m, '')
    .replaceAll(/\s+/g, ' ')
    .replaceAll(/ \(docs\/([\w/-]+\.md)\)/g, ' ([more](../$1))')
    .trim();
}
