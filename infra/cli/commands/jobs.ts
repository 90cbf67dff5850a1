/** The commands that find, show and change jobs and their steps, and `wake`. */
import { Argument, Option } from 'commander';

import type { Client } from '../../../shared/client/client.ts';
import { PRIORITIES } from '../../../shared/jobs/options.ts';
import type { Priority } from '../../../shared/jobs/options.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { MAX_WAIT_SECONDS, MAX_WAKE_QUEUES } from '../../../shared/lib/limits.ts';
import type { JobChild } from '../../../shared/steps/api.ts';
import {
  ERROR_HELP,
  findFingerprint,
  readPages,
  rejectTypos,
  wholeId,
  withPaging,
} from '../cli.ts';
import type { Cli, PageOptions, Register } from '../cli.ts';
import { EXIT, notFound, rejected, usageError } from '../errors.ts';
import type { ExitCode } from '../errors.ts';
import { jobColumns, jobText } from '../job-text.ts';
import { pastTime, readJsonInput, seconds, secondsWithin, SINCE_HELP } from '../options.ts';
import { inWords, STATE_FILTERS, table } from '../terminal.ts';
import type { Terminal } from '../terminal.ts';

interface ListOptions extends PageOptions {
  readonly queue?: string;
  readonly state?: keyof typeof STATE_FILTERS;
  readonly error?: string;
  readonly type?: string;
  readonly tag?: string;
  readonly orderingKey?: string;
  readonly dedupKey?: string;
  readonly since?: string;
  readonly until?: string;
}

const MAX_WAIT = 24 * 60 * 60;
/** A search for a rare word would otherwise read all jobs. */
const MAX_SEARCH_REQUESTS = 5;

const LIST_EXAMPLES = `
Examples
  leasehold list cus_4711 --state dead
  leasehold list refund customer_id:cus_4711
  leasehold list card declined
  leasehold list --queue emails --state running
  leasehold list --tag nightly --since yesterday --all --json`;

export const jobCommands: Register = (program) => {
  program
    .command('get')
    .description('show a job with its attempts and steps')
    .argument('<job>', 'its id')
    .option('--payload', 'also show payload, headers and results')
    .option('--wait <duration>', 'wait this long for the job to end', secondsWithin(1, MAX_WAIT))
    .addHelpText(
      'after',
      `
Exit codes with --wait: ${EXIT.done} if the job succeeded, ${EXIT.failed} if it ended in another way or needs a person, ${EXIT.timeUp} if the time is up.

Example
  leasehold get 0193a1b2-c3d4-7e5f-8a6b-0123456789ab --wait 2m`,
    )
    .runs(
      async (cli, id: string, options: { readonly payload?: boolean; readonly wait?: number }) => {
        const client = cli.client();
        const job =
          options.wait === undefined
            ? await client.api.getJob({ id })
            : await waitForEnd(client, cli.terminal, id, options.wait);
        if (job === undefined) throw notFound(`job ${id}`);
        cli.print(job, () => jobText(cli, job, options.payload));
        if (options.wait !== undefined) cli.endWith(exitCodeAfterWait(job));
      },
    );

  const list = program
    .command('list')
    .description('list or search jobs, the newest first')
    .argument(
      '[words...]',
      'a short id, part of a type or of an error message, a tag, a key, a payload value, or field:value',
    )
    .option('--error <error>', `jobs with this last error: ${ERROR_HELP}`)
    .option('--queue <queue>')
    .addOption(new Option('--state <state>').choices(Object.keys(STATE_FILTERS)))
    .option('--type <type>')
    .option('--tag <tag>')
    .option('--ordering-key <key>')
    .option('--dedup-key <key>')
    .option('--since <time>', `jobs created ${SINCE_HELP}`)
    .option('--until <time>', 'jobs created before this time')
    .addHelpText('after', LIST_EXAMPLES);
  withPaging(list).runs(listJobs);

  program
    .command('cancel')
    .description('cancel a job; a running one stops at its next heartbeat')
    .argument('<job>', 'its id')
    .option('--reason <text>', 'the reason, for the log')
    .option('--children', 'also cancel its open children')
    .runs(
      async (
        cli,
        id: string,
        options: { readonly reason?: string; readonly children?: boolean },
      ) => {
        const outcome = await cli.client().cancel(id, options);
        if (outcome === 'not_found') throw notFound(`job ${id}`);
        if (outcome === 'already_ended') throw rejected('job_ended', 'The job has already ended.');
        const text = {
          cancelled: 'Cancelled.',
          cancel_requested: 'The job is running. It stops at its next heartbeat.',
        }[outcome];
        cli.print({ id, outcome }, () => `${text}\n`);
      },
    );

  program
    .command('edit')
    .description('reschedule a waiting job, or change its priority')
    .argument('<job>', 'its id')
    .option('--run-at <time>', 'start at this time, such as 2030-01-31T12:00:00Z')
    .option('--delay <duration>', 'start after this time, such as 15m; 0 means now', seconds)
    .addOption(new Option('--priority <class>').choices([...PRIORITIES]))
    .runs(
      async (
        cli,
        id: string,
        options: {
          readonly runAt?: string;
          readonly delay?: number;
          readonly priority?: Priority;
        },
      ) => {
        if (options.runAt !== undefined && options.delay !== undefined) {
          throw usageError('Use --run-at or --delay, not both.');
        }
        const runAt =
          options.delay === undefined
            ? options.runAt
            : new Date(cli.terminal.now() + options.delay * 1000).toISOString();
        const edit = defined({ run_at: runAt, priority: options.priority });
        if (Object.keys(edit).length === 0) {
          throw usageError('Use --run-at, --delay or --priority.');
        }
        const job = await cli.client().api.editJob({ id, ...edit });
        cli.print(job, () => jobText(cli, job));
      },
    );
};

async function listJobs(cli: Cli, words: readonly string[], options: ListOptions): Promise<void> {
  const { api } = cli.client();
  const { queue, state, type, tag } = options;
  const filter = {
    queue,
    type,
    tag,
    ...(state === undefined ? {} : STATE_FILTERS[state]),
    search: words.join(' ') || undefined,
    fingerprint: await findFingerprint(cli, options),
    ordering_key: options.orderingKey,
    dedup_key: options.dedupKey,
    from: pastTime(options.since, cli.terminal.now()),
    until: pastTime(options.until, cli.terminal.now()),
  };
  const isSearch = words.length > 0;
  const paging = isSearch ? { ...options, maxRequests: MAX_SEARCH_REQUESTS } : options;
  let backTo = null as string | null;
  const { items, cursor } = await readPages(paging, async (limit, at) => {
    const page = await api.listJobs({ ...filter, limit, cursor: at });
    cli.noteCoverage(page);
    backTo = page.searched_back_to;
    return { items: page.jobs, cursor: page.next_cursor };
  });
  if (items.length === 0) await rejectTypos(cli, options);
  const page = { jobs: items, next_cursor: cursor, searched_back_to: backTo };
  cli.rows(page, jobColumns(cli), items, 'No jobs match.');
  if (isSearch && cursor !== null) {
    cli.note(`Searched back to ${backTo}. For older jobs, use --all, or --cursor ${cursor}`);
  } else cli.more(cursor);
}

/** Wait only for jobs in these states. A job that needs a person may take days, so don't wait for it. */
const UNENDED = ['pending', 'running'];

/** Waits until a job has ended or the time is up, with long polls to the service. */
export async function waitForEnd(
  client: Client,
  { now, signal }: Terminal,
  id: string,
  waitSeconds: number,
): Promise<Job> {
  const until = now() + waitSeconds * 1000;
  for (;;) {
    const left = Math.max(0, Math.ceil((until - now()) / 1000));
    const wait = Math.min(left, MAX_WAIT_SECONDS);
    const job = await client.api.getJob({ id, wait }, { signal });
    if (job === undefined) throw notFound(`job ${id}`);
    if (!UNENDED.includes(job.state) || now() >= until) return job;
  }
}

/** The exit code after waiting for a job. */
export function exitCodeAfterWait({ state }: Job): ExitCode {
  if (state === 'succeeded') return EXIT.done;
  return UNENDED.includes(state) ? EXIT.timeUp : EXIT.failed;
}

const SIGNAL_HELP = `
The exit code is ${EXIT.failed} if the job has ended.

Examples
  leasehold signal 0193a1b2-c3d4-7e5f-8a6b-0123456789ab accepted '{"by":"ada"}'
  leasehold signal order-17 accepted --queue orders`;

const SIGNAL_TEXTS = {
  woken: 'Sent. The job continues now.',
  buffered: 'Sent. The job keeps the signal until it waits for it.',
  ended: 'Not sent. The job has ended.',
};

const CHILD_COLUMNS = (['id', 'state', 'queue', 'type'] as const).map((field) => ({
  title: field.toUpperCase(),
  value: (child: JobChild) => (field === 'state' ? inWords(child.state) : child[field]),
}));

export const stepCommands: Register = (program) => {
  program
    .command('signal')
    .description('send a signal to a job')
    .argument('<job-or-key>', 'its id; with --queue, its dedup key')
    .argument('<name>', 'the name of the signal')
    .argument('[payload]', 'JSON, @file, or - for standard input')
    .option('--queue <queue>', 'find the job by its dedup key in this queue')
    .option('--id <uuid>', 'id of the signal; a repeat with the same id changes nothing')
    .addHelpText('after', SIGNAL_HELP)
    .runs(
      async (
        cli,
        job: string,
        name: string,
        input: string | undefined,
        { queue, id }: { readonly queue?: string; readonly id?: string },
      ) => {
        const { api } = cli.client();
        const payload =
          input === undefined ? undefined : await readJsonInput(cli.terminal, 'payload', input);
        const signal = { name, payload, signal_id: id };
        const sent = await (queue === undefined
          ? api.signalJob({ id: await wholeId(cli, job), ...signal })
          : api.signalByKey({ queue, dedup_key: job, ...signal }));
        cli.print(sent, () => `${SIGNAL_TEXTS[sent.outcome]}\n`);
        if (sent.outcome === 'ended') cli.endWith(EXIT.failed);
      },
    );

  program
    .command('children')
    .description('list the jobs that a step has added')
    .argument('<job>', 'the id of the parent')
    .argument('<step>', 'the name of the step')
    .runs(async (cli, id: string, step: string) => {
      const found = await cli.client().api.listChildren({ id, step });
      cli.print(found, () =>
        found.children.length === 0
          ? 'No children.\n'
          : table(CHILD_COLUMNS, found.children, cli.terminal.columns),
      );
    });

  program
    .command('resolve-step')
    .description('say whether an uncertain step has happened')
    .argument('<job>', 'its id')
    .argument('<step>', 'the name of the step')
    .addArgument(new Argument('<outcome>').choices(['happened', 'not-happened']))
    .option('--result <json>', 'the result of the step: JSON, @file, or - for standard input')
    .runs(
      async (
        cli,
        id: string,
        name: string,
        outcome: string,
        { result: input }: { readonly result?: string },
      ) => {
        const result =
          input === undefined ? undefined : await readJsonInput(cli.terminal, '--result', input);
        const happened = outcome === 'happened';
        const resolved = await cli.client().api.resolveStep({ id, name, happened, result });
        cli.print(resolved, () => 'Recorded. To continue, retry the job or send it back.\n');
      },
    );
};

export const wakeCommand: Register = (program) => {
  program
    .command('wake')
    .description('start jobs that you added by SQL')
    .argument('[queues...]', 'the queues of these jobs; default: check all queues')
    .addHelpText(
      'after',
      `
The service does not notice jobs that were added by SQL. Without this command, it may find them only an hour later.

Example
  psql -c "select leasehold.enqueue(leasehold.new_job_id(), 'emails', 'email.send', '{}')" && leasehold wake emails`,
    )
    .runs(async (cli, queues: string[]) => {
      if (queues.length > MAX_WAKE_QUEUES) {
        throw usageError(`Pass at most ${MAX_WAKE_QUEUES} queues, or none to check all of them.`);
      }
      await cli.client().api.wake({ queues });
      cli.print({ outcome: 'woken' }, () => 'The service is now checking for due jobs.\n');
    });
};
