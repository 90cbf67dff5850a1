/** The `events` command, and what `get` prints for an event. */
import { describeEffects, listReached } from '../../../shared/actions/receipt-text.ts';
import { DEFAULT_PAGE_SIZE } from '../../../shared/lib/limits.ts';
import type { Receipt } from '../../../shared/actions/published-events.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { readPages } from '../cli.ts';
import type { Cli, PageOptions, Register } from '../cli.ts';
import { wholeNumber } from '../options.ts';
import { printable, table } from '../terminal.ts';
import type { Column } from '../terminal.ts';

const MAX_LIMIT = 100_000;

const COLUMNS: readonly Column<Receipt>[] = [
  { title: 'ID', value: ({ id }) => id },
  { title: 'TYPE', value: ({ type }) => type },
  { title: 'KEY', value: ({ key }) => key },
  { title: 'PUBLISHED', value: ({ published_at }) => published_at },
  { title: 'JOBS', value: describeEffects },
];

export const listEventsCommand: Register = (program) => {
  program
    .command('events')
    .description('list published events with what they did, newest first')
    .option('--type <type>')
    .option('--key <key>', 'needs --type')
    .option('--tag <tag>')
    .option(
      '--limit <n>',
      `show at most this many (default: ${DEFAULT_PAGE_SIZE})`,
      wholeNumber(1, MAX_LIMIT),
    )
    .option('--cursor <cursor>', 'continue from the next_cursor of an earlier list')
    .option('--all', 'show everything')
    .addHelpText(
      'after',
      `
To see the jobs of one event, use "leasehold get <id>".

Example
  leasehold events --type order.paid --key 42`,
    )
    .runs(listEvents);
};

async function listEvents(
  cli: Cli,
  options: PageOptions & Partial<Record<'type' | 'key' | 'tag', string>>,
): Promise<void> {
  const { type, key, tag } = options;
  const { api } = cli.client();
  const { items, cursor } = await readPages(options, async (limit, at) => {
    const page = await api.listPublishedEvents({ type, key, tag, limit, cursor: at });
    return { items: page.events, cursor: page.next_cursor };
  });
  cli.rows({ events: items, next_cursor: cursor }, COLUMNS, items, 'No events match.');
  if (cursor !== null) cli.note(`To see more events, use --all, or --cursor ${cursor}`);
}

/** Prints the event with this id. Returns false if there is none that the token may read. */
export async function printEvent(cli: Cli, id: string): Promise<boolean> {
  const event = await cli
    .client()
    .api.getPublishedEvent({ id })
    .catch((error: unknown) => {
      if (error instanceof LeaseholdError && ['not_found', 'forbidden'].includes(error.code))
        return undefined;
      throw error;
    });
  if (event !== undefined) cli.print(event, () => eventText(event));
  return event !== undefined;
}

function eventText(event: Receipt): string {
  const lines = [
    `Event ${event.id}  ${event.type}`,
    `Published at ${event.published_at} by ${event.published_by}`,
    ...(event.key === null ? [] : [`Key: ${event.key}`]),
    ...(event.tags.length === 0 ? [] : [`Tags: ${event.tags.join(', ')}`]),
    `${describeEffects(event)}.`,
  ];
  const jobs = listReached(event);
  const columns: readonly Column<(typeof jobs)[number]>[] = [
    { title: 'JOB', value: ({ job_id }) => job_id },
    { title: 'TYPE', value: ({ type }) => type },
    { title: 'EFFECT', value: ({ effect }) => effect },
  ];
  const head = lines.map((line) => `${printable(line)}\n`).join('');
  return jobs.length === 0 ? head : `${head}\n${table(columns, jobs, undefined)}`;
}
