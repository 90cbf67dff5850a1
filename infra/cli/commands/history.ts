/** The commands that read the event log: what people changed, and what happened to jobs. */
import { Option } from 'commander';

import type { ApiInput } from '../../../shared/client/connection.ts';
import { followLog } from '../../../shared/client/follow-log.ts';
import type { Change, LogEvent } from '../../../shared/history/api.ts';
import { LOG_EVENT_TYPES } from '../../../shared/history/log.ts';
import { defined } from '../../../shared/lib/collections.ts';
import type { LogLine } from '../../../shared/output/api.ts';
import { printPages, readPages, rejectTypos, withPaging } from '../cli.ts';
import type { Cli, CliCommand, PageOptions, Register } from '../cli.ts';
import { notFound } from '../errors.ts';
import { pastTime, secondsWithin, SINCE_HELP, wholeNumber } from '../options.ts';
import {
  eventName,
  inWords,
  jobsText,
  paintEvent,
  printable,
  printableJson,
  relativeText,
} from '../terminal.ts';
import type { Column, Paint } from '../terminal.ts';

interface ChangeOptions extends PageOptions {
  readonly since?: string;
  readonly queue?: string;
  readonly actor?: string;
}

export const changesCommand: Register = (program) => {
  const changes = program
    .command('changes')
    .description('show what people changed: pauses, settings, schedules and retries')
    .option('--since <time>', SINCE_HELP)
    .option('--queue <queue>', 'only this queue')
    .option('--actor <name>', 'only changes by this person')
    .addHelpText('after', '\nExample\n  leasehold changes --since yesterday');
  withPaging(changes).runs(async (cli, options: ChangeOptions) => {
    const { api } = cli.client();
    const since = pastTime(options.since, cli.terminal.now());
    await printPages(cli, options, 'changes', columns(cli), 'No changes.', (page) =>
      api.listChanges({ since, queue: options.queue, actor: options.actor, ...page }),
    );
  });
};

function columns({ terminal }: Cli): readonly Column<Change>[] {
  return [
    { title: 'WHEN', value: ({ at }) => relativeText(at, terminal.now()) },
    { title: 'WHO', value: ({ actor }) => actor, canShrink: true },
    { title: 'QUEUE', value: ({ queue }) => queue, canShrink: true },
    { title: 'WHAT', value: whatText },
    {
      title: 'DETAILS',
      value: ({ fields, reason }) => [fieldsText(fields), reason].filter(Boolean).join('; '),
      canShrink: true,
    },
  ];
}

function whatText({ type, schedule, count, job_id: id }: Change): string {
  const verb = inWords(type.replace(/^(schedule|queue)_/, ''));
  if (schedule !== null) return `${verb} schedule ${schedule}`;
  if (id !== null) return `${verb} job ${id.slice(-8)}`;
  return `${verb} ${count === null ? 'the queue' : jobsText(count)}`;
}

interface EventFilter {
  readonly queue?: string;
  readonly actor?: string;
  readonly type?: string;
}

interface TailOptions extends EventFilter {
  readonly job?: string;
  readonly cursor?: string;
  readonly limit?: number;
  readonly for?: number;
}

const MAX_TAIL_SECONDS = 7 * 24 * 60 * 60;
const MAX_TAIL_EVENTS = 1_000_000;

export const eventCommands: Register = (program) => {
  filtered(program.command('tail'))
    .description('show events as they happen')
    .option('--job <job>', 'events of this job')
    .option('--cursor <cursor>', 'start after this event; default: start now')
    .option('--limit <n>', 'stop after this many events', wholeNumber(1, MAX_TAIL_EVENTS))
    .option('--for <duration>', 'stop after this time', secondsWithin(1, MAX_TAIL_SECONDS))
    .addHelpText(
      'after',
      `
It runs until you press Ctrl-C. If the connection breaks, it continues where it was, and no event is lost. With --json, each
event is one line. To continue later, pass the last "cursor" to --cursor.

Examples
  leasehold tail --queue emails
  leasehold tail --type dead --json | while read -r event; do …; done`,
    )
    .runs(follow);

  program
    .command('history')
    .description('show what happened to a job')
    .argument('<job>', 'its id')
    .runs(async (cli, id: string) => {
      const client = cli.client();
      const { items } = await readPages<LogEvent>({ all: true }, async (limit, after) => {
        const page = await client.api.getJobHistory({ id, limit, after });
        if (page === undefined) throw notFound(`job ${id}`);
        return { items: page.events, cursor: page.next_after };
      });
      cli.rows({ events: items }, eventColumns(cli.paint), items, 'No events.');
    });

  program
    .command('logs')
    .description('show what a job has logged')
    .argument('<job>', 'its id')
    .runs(async (cli, id: string) => {
      const client = cli.client();
      const { items } = await readPages<LogLine>({ all: true }, async (_limit, after) => {
        const page = await client.api.getJobLogs({ id, after: Number(after ?? 0) });
        return { items: page.lines, cursor: page.more ? String(page.position) : null };
      });
      cli.rows({ lines: items }, LOG_COLUMNS, items, 'No log lines.');
    });

  withPaging(filtered(program.command('events')))
    .description('show the event log, the oldest event first')
    .option('--since <time>', SINCE_HELP)
    .option('--newest', 'show the newest event first')
    .addHelpText(
      'after',
      `
With --json, each event has a "cursor". Pass it to --cursor, here or in tail, to continue after that event. With --newest,
--cursor continues with older events.

Examples
  leasehold events --since 2h --queue emails
  leasehold events --actor maria --all --json`,
    )
    .runs(async (cli, options: PageOptions & EventFilter & { newest?: true; since?: string }) => {
      const client = cli.client();
      const query: ApiInput<'readEventLog'> = defined({
        order: options.newest === true ? ('newest' as const) : undefined,
        queue: options.queue,
        actor: options.actor,
        type: LOG_EVENT_TYPES.find((type) => eventName(type) === options.type),
        since: pastTime(options.since, cli.terminal.now()),
      });
      let reached: string | null = options.cursor ?? null;
      const { items, cursor } = await readPages<LogEvent>(options, async (limit, at) => {
        const page = await client.api.readEventLog({ ...query, limit, cursor: at });
        cli.noteCoverage(page);
        reached = options.newest === true ? page.next_cursor : (page.next_cursor ?? reached);
        return { items: page.events, cursor: page.more ? page.next_cursor : null };
      });
      if (items.length === 0) await rejectTypos(cli, options);
      const value = { events: items, next_cursor: reached };
      cli.rows(value, feedColumns(cli.paint), items, 'No events match.');
      cli.more(cursor);
    });
};

function filtered(command: CliCommand): CliCommand {
  return command
    .option('--queue <queue>')
    .option('--actor <name>', 'events caused by this user or worker')
    .addOption(
      new Option('--type <type>', 'type of event').choices(LOG_EVENT_TYPES.map(eventName)),
    );
}

async function follow(cli: Cli, options: TailOptions): Promise<void> {
  const { terminal, json, paint } = cli;
  const { limit = Number.POSITIVE_INFINITY } = options;
  const say = (text: string): void => {
    if (!json) terminal.err(`${paint(text, 'gray')}\n`);
  };
  const enough = new AbortController();
  const timeUp = options.for === undefined ? [] : [AbortSignal.timeout(options.for * 1000)];
  const signal = AbortSignal.any([terminal.signal, enough.signal, ...timeUp]);
  const stream = followLog(cli.client(), { queue: options.queue, cursor: options.cursor, signal });
  // The stream covers the same database as the log without a filter.
  const newest = cli.client().api.readEventLog({ order: 'newest', limit: 1 }, { signal });
  void newest.then(cli.noteCoverage, () => undefined);
  let shown = 0;
  for await (const message of stream) {
    if (message.kind === 'cut') say('The connection was lost. Reconnecting…');
    if (message.kind === 'reset') say('The event log was replaced, so some events may be missing.');
    if (message.kind !== 'change') continue;
    for (const event of message.events) {
      if (!matches(event, options) || shown >= limit) continue;
      shown += 1;
      terminal.out(json ? `${printableJson(event, 0)}\n` : eventLine(paint, event));
    }
    if (shown >= limit) enough.abort();
  }
}

/** The service filters the stream only by queue, so the other filters apply here. */
function matches(event: LogEvent, { job, actor, type }: TailOptions): boolean {
  return (
    (job === undefined || event.job_id?.endsWith(job) === true) &&
    (actor === undefined || event.actor === actor) &&
    (type === undefined || eventName(event.type) === type)
  );
}

const TYPE_CHARS = 16;

const LOG_COLUMNS: readonly Column<LogLine>[] = [
  { title: 'AT', value: ({ at }) => at },
  { title: 'TOKEN', value: ({ fencing_token }) => fencing_token },
  { title: 'STEP', value: ({ step }) => step, canShrink: true },
  { title: 'LEVEL', value: ({ level }) => level },
  {
    title: 'MESSAGE',
    value: ({ message }) => message ?? '(dropped: too large, or the log is full)',
  },
  { title: 'FIELDS', value: ({ fields }) => detailsText(fields), canShrink: true },
];

/** The columns for events of one job. */
function eventColumns(paint: Paint): readonly Column<LogEvent>[] {
  return [
    { title: 'AT', value: ({ at }) => at },
    {
      title: 'EVENT',
      value: ({ type }) => eventName(type),
      paint: (cell, { type }) => paintEvent(paint, type, cell),
    },
    { title: 'BY', value: ({ actor }) => actor, canShrink: true },
    { title: 'TOKEN', value: ({ fencing_token }) => fencing_token },
    { title: 'DETAILS', value: ({ details }) => detailsText(details), canShrink: true },
  ];
}

/** The columns for events of many jobs and queues. */
function feedColumns(paint: Paint): readonly Column<LogEvent>[] {
  const [at, event, ...rest] = eventColumns(paint);
  return [
    ...(at === undefined || event === undefined ? [] : [at, event]),
    { title: 'QUEUE', value: ({ queue }) => queue, canShrink: true },
    { title: 'TYPE', value: ({ job_type }) => job_type, canShrink: true },
    { title: 'JOB', value: ({ job_id }) => job_id },
    ...rest,
  ];
}

/** One line for `tail`. It has no fixed columns, because the widths of later lines are unknown. */
function eventLine(paint: Paint, event: LogEvent): string {
  const type = paintEvent(paint, event.type, printable(eventName(event.type)).padEnd(TYPE_CHARS));
  // A queue often has the name of its type. Other commands accept the short id.
  const about = [...new Set([event.queue, event.job_type, event.job_id?.slice(-8)])].filter(
    Boolean,
  );
  const details = detailsText(event.details);
  const line = [
    paint(event.at, 'gray'),
    type,
    printable(about.join('  ')),
    paint(`by ${printable(event.actor)}`, 'gray'),
    ...(details === null ? [] : [printable(details)]),
  ];
  return `${line.join('  ')}\n`;
}

/** Writes details as `code=timeout retry_at=…`, without null values. */
function detailsText(details: LogEvent['details']): string | null {
  if (details === null || typeof details !== 'object' || Array.isArray(details)) {
    return details === null ? null : JSON.stringify(details);
  }
  const parts = Object.entries(details)
    .filter(([, value]) => value !== null)
    .map(([name, value]) =>
      name === 'fields' ? fieldsText(value as Change['fields']) : `${name}=${valueText(value)}`,
    );
  return parts.length === 0 ? null : parts.join(' ');
}

/** Writes changes as `max_attempts 5 → 8`. The log has no values for payloads and headers. */
function fieldsText(fields: Change['fields']): string {
  return fields
    .map((field) =>
      field.old === field.new
        ? `${field.name} changed`
        : `${field.name} ${valueText(field.old)} → ${valueText(field.new)}`,
    )
    .join(', ');
}

function valueText(value: unknown): string {
  if (value === null) return 'none';
  return typeof value === 'string' ? value : JSON.stringify(value);
}
