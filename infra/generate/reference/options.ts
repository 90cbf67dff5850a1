import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

import { markdownTable } from '../../site/markdown.ts';
import { listSettings } from '../../../shared/queues/settings.ts';

const TARGET = ['functions/extensions/event-target.ts', 'TargetOptions'] as const;

/** Interfaces whose members the pages list, by the name of their place. */
const INTERFACES = {
  'job-options': [
    'shared/handlers/define-job.ts',
    'JobOptions',
    'shared/jobs/defined-options.ts',
    'DefinedOptions',
  ],
  'cron-options': ['shared/handlers/define-job.ts', 'CronOptions'],
  'event-options': ['shared/jobs/define-event.ts', 'EventOptions'],
  'publish-options': ['shared/jobs/define-event.ts', 'PublishOptions'],
  'enqueue-options': ['shared/jobs/options.ts', 'EnqueueOptions'],
  'app-options': ['functions/app/options.ts', 'LeaseholdOptions'],
  'relay-options': ['functions/extensions/relay.ts', 'RelayOptions', ...TARGET],
  'nats-options': ['functions/extensions/nats.ts', 'NatsOptions', ...TARGET],
  'start-options': ['functions/app/resident.ts', 'StartOptions'],
  'serverless-options': ['functions/platforms/serverless/leasehold.ts', 'ServerlessOptions'],
  context: [
    'shared/handlers/context.ts',
    'JobContext',
    'shared/handlers/context.ts',
    'AttemptContext',
  ],
  steps: ['shared/steps/types.ts', 'Steps'],
  'step-options': ['shared/steps/types.ts', 'StepOptions'],
  'schedule-options': ['shared/schedules/write.ts', 'ScheduleTimes'],
  'schedule-functions': ['functions/app/action-types.ts', 'Schedules'],
  'queue-functions': ['functions/app/action-types.ts', 'Queues'],
  'job-filter': [
    'functions/app/action-types.ts',
    'JobFilter',
    'functions/app/action-types.ts',
    'PageOptions',
  ],
  functions: ['functions/app/jobs.ts', 'JobsApi'],
} as const;

/** One table per interface. Each row is the comment of a member, so the editor and the page say the same. */
export const OPTION_TABLES: Readonly<Record<string, () => string>> = {
  ...Object.fromEntries(
    Object.entries(INTERFACES).map(([place, sources]) => [place, () => memberTable(sources)]),
  ),
  'queue-settings': queueTable,
};

function queueTable(): string {
  const rows = membersOf(read('shared/queues/settings.ts'), 'QueueOptions').map(
    ([cell = '', ...rest]) => {
      const settings = listSettings().filter(({ option }) => cell === `\`${option}\``);
      return [cell, settings.map(({ name }) => `\`${name}\``).join(', '), ...rest];
    },
  );
  return markdownTable(['in `queues`', 'in SQL and HTTP', 'what it does', 'default'], rows);
}

/** @param sources files, each followed by the name of an interface in it */
function memberTable(sources: readonly string[]): string {
  const rows = sources.flatMap((name, at) =>
    at % 2 === 0 ? [] : membersOf(read(sources[at - 1] ?? ''), name),
  );
  const hasDefaults = rows.some(([, , whenLeftOut]) => whenLeftOut !== '');
  return hasDefaults
    ? markdownTable(['option', 'what it does', 'default'], rows)
    : markdownTable(
        ['name', 'what it does'],
        rows.map((row) => row.slice(0, 2)),
      );
}

function read(path: string): string {
  return readFileSync(fileURLToPath(new URL(`../../../${path}`, import.meta.url)), 'utf8');
}

const MEMBER = /^ {2}(?:\/\*\*((?:(?!\*\/)[^])*)\*\/\n {2})?(?:readonly )?(\w+)\??[:(<]/gm;

function membersOf(source: string, name: string): string[][] {
  const [, body] =
    new RegExp(`^export interface ${name}\\b[^]*?\\{\\n([^]*?)^\\}`, 'm').exec(source) ?? [];
  if (body === undefined) throw new Error(`The interface ${name} has moved.`);
  // Of several overloads, the last one with a comment counts.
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

/** The comment in one line, without its tags. Pages that it names become links. */
function textOf(comment: string): string {
  return comment
    .replaceAll(/^ *\* ?/gm, '')
    .replace(/^@[^]*/m, '')
    .replaceAll(/\s+/g, ' ')
    .replaceAll(/ \(docs\/([\w/-]+\.md)\)/g, ' ([more](../$1))')
    .trim();
}
