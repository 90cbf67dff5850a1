/** The commands that find, show and cancel jobs: `get`, `list`, `logs` and `cancel`. */
import { InvalidArgumentError } from 'commander';

import { OUTCOME_TEXTS } from '../../../shared/actions/outcomes.ts';
import type { ApiInput } from '../../../shared/client/connection.ts';
import { resolveMatching } from '../../../shared/client/resolve-matching.ts';
import { parseSearch } from '../../../shared/jobs/search-text.ts';
import { isPending, JOB_STATES } from '../../../shared/jobs/states.ts';
import type { JobState } from '../../../shared/jobs/states.ts';
import { defined } from '../../../shared/lib/collections.ts';
import {
  DEFAULT_PAGE_SIZE,
  MAX_MATCHING_JOBS,
  MAX_WAIT_SECONDS,
} from '../../../shared/lib/limits.ts';
import type { ActionResponse } from '../../../shared/api/actions.ts';
import type { LogLine } from '../../../shared/api/output.ts';
import { ERROR_HELP, findFingerprint, JOB_HELP, parseJob, readPages, rejectTypos } from '../cli.ts';
import type { Cli, PageOptions, Register } from '../cli.ts';
import { EXIT, notFound, rejected, usageError } from '../errors.ts';
import { jobColumns, jobText, logColumns } from '../job-text.ts';
import { pastTime, secondsWithin, SINCE_HELP, wholeNumber } from '../options.ts';
import { printable } from '../terminal.ts';
import { printEvent } from './published-events.ts';

interface ListOptions extends PageOptions {
  readonly queue?: string;
  readonly state?: JobState[];
  readonly error?: string;
  readonly type?: string;
  readonly tag?: string;
  readonly orderingKey?: string;
  readonly dedupKey?: string;
  readonly since?: string;
  readonly until?: string;
}

/** The maximum value of `--wait`, in seconds. */
export const MAX_WAIT = 24 * 60 * 60;
const MAX_LIMIT = 100_000;
/** Limits the number of requests per search. Otherwise, searching for a rare word would scan every job. */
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
    .description('show a job with its attempts and steps, or what an event did')
    .argument('<job>', JOB_HELP)
    .option('--payload', 'also show payload, headers and results')
    .option(
      '--wait <duration>',
      'wait up to this long for the job to finish',
      secondsWithin(1, MAX_WAIT),
    )
    .addHelpText(
      'after',
      `
Exit codes with --wait: ${EXIT.done} if the job succeeded, ${EXIT.failed} if it ended any other way or needs a person, ${EXIT.timeUp} if the wait timed out.

Example
  leasehold get 0193a1b2-c3d4-7e5f-8a6b-0123456789ab --wait 2m`,
    )
    .runs(async (cli, id: string, { payload, wait }: { payload?: boolean; wait?: number }) => {
      if (wait !== undefined) return await printWhenEnded(cli, id, wait, payload);
      const job = await cli.client().api.getJob({ id });
      if (job !== undefined) cli.print(job, () => jobText(cli, job, payload));
      else if (!(await printEvent(cli, id))) throw notFound(`job ${id}`);
    });

  program
    .command('list')
    .description('list or search jobs, newest first')
    .argument(
      '[words...]',
      'a short id, part of a type or of an error message, a tag, a key, a payload value, field:value, or a filter such as queue:emails',
    )
    .option('--error <error>', `jobs with this last error: ${ERROR_HELP}`)
    .option('--queue <queue>')
    .option('--state <states>', `one or more of ${JOB_STATES.join(', ')}`, addStates)
    .option('--type <type>')
    .option('--tag <tag>')
    .option('--ordering-key <key>')
    .option('--dedup-key <key>')
    .option('--since <time>', `jobs created ${SINCE_HELP}`)
    .option('--until <time>', 'jobs created before this time')
    .option(
      '--limit <n>',
      `show at most this many (default: ${DEFAULT_PAGE_SIZE})`,
      wholeNumber(1, MAX_LIMIT),
    )
    .option('--cursor <cursor>', 'continue from the next_cursor of an earlier list')
    .option('--all', 'show everything')
    .addHelpText('after', LIST_EXAMPLES)
    .runs(listJobs);

  program
    .command('logs')
    .description("show a job's logs")
    .argument('<job>', JOB_HELP)
    .runs(async (cli, id: string) => {
      const client = cli.client();
      const { items } = await readPages<LogLine>({ all: true }, async (_limit, after) => {
        const page = await client.api.getJobLogs({ id, after: Number(after ?? 0) });
        return { items: page.lines, cursor: page.more ? String(page.position) : null };
      });
      const job = await client.api.getJob({ id });
      if (job === undefined) throw notFound(`job ${id}`);
      cli.rows({ lines: items }, logColumns(job), items, 'No log lines.');
    });

  program
    .command('cancel')
    .description('cancel a job and its descendants, or all jobs that match a filter')
    .argument('[job]', JOB_HELP)
    .option('--queue <name>', 'filter: unfinished jobs in this queue')
    .option('--type <type>', 'filter: jobs of this type')
    .option('--tag <tag>', 'filter: jobs with this tag')
    .option(
      '--state <states>',
      'filter: jobs in these states; with a job id, "dead" cancels the job only if it is dead',
      addStates,
    )
    .option(
      '--expect <n>',
      'with a filter: the exact number of jobs that must match; required for dead jobs',
      wholeNumber(0, MAX_MATCHING_JOBS),
    )
    .option('--dry-run', 'with a filter: only count the matches')
    .option('--reason <text>', 'reason to record in the log; required with --state dead')
    .option(
      '--skip-undos',
      'skip undos, leaving the effects of finished steps in place; requires --reason',
    )
    .runs(cancel, { takesKey: true });
};

/** Parses a comma-separated list such as `--state queued,scheduled`. The option can also be repeated. */
function addStates(text: string, earlier: JobState[] = []): JobState[] {
  const states = text.split(',') as JobState[];
  if (states.every((state) => JOB_STATES.includes(state))) return [...earlier, ...states];
  throw new InvalidArgumentError(`Allowed choices are ${JOB_STATES.join(', ')}.`);
}

interface CancelOptions extends Partial<Record<'queue' | 'type' | 'tag' | 'reason', string>> {
  readonly state?: JobState[];
  readonly expect?: number;
  readonly dryRun?: boolean;
  readonly skipUndos?: boolean;
}

const CANCELLED: Readonly<Record<string, string>> = {
  cancelled: 'Cancelled.',
  cancel_requested: 'The job is running. It will stop at its next write or heartbeat.',
  descendants_cancelled: 'The job had already ended. Its descendants were cancelled.',
};

async function cancel(cli: Cli, id: string | undefined, options: CancelOptions): Promise<void> {
  const { queue, type, tag, state, reason, expect: expected_count, dryRun: dry_run } = options;
  if ((id === undefined) === ((queue ?? type ?? tag) === undefined))
    throw usageError('Pass either a job id or a filter (--queue, --type or --tag).');
  const { api } = cli.client();
  const how = { reason, expected_count, dry_run, skip_undos: options.skipUndos };
  if (id !== undefined) {
    if (state?.some((one) => one !== 'dead'))
      throw usageError('With an id, --state can only be "dead".');
    const done = await api.cancelJobs({ ...how, job: parseJob(id), state: state && 'dead' });
    const { outcome = '' } = done;
    if (outcome === 'not_found') throw notFound(`job ${id}`);
    if (!(outcome in CANCELLED)) throw rejected(outcome, OUTCOME_TEXTS[outcome] ?? outcome);
    return cli.print(done, () => `${CANCELLED[outcome]}\n${sagaText(done)}`);
  }
  const send = (cursor?: string) =>
    api.cancelJobs({ ...how, filter: defined({ queue, type, tag, state }), cursor });
  const total = dry_run ? await send() : { count: 0, results: [] };
  if (!dry_run) await resolveMatching(total, send, () => true);
  const jobs = `${total.count} ${total.count === 1 ? 'job' : 'jobs'}`;
  cli.print(
    total,
    () => (dry_run ? `${jobs} would be cancelled.\n` : `Cancelled ${jobs}.\n`) + sagaText(total),
  );
}

function sagaText({ undos, pivot, preview }: ActionResponse): string {
  if (undos === undefined) return '';
  const passed =
    pivot === undefined
      ? ''
      : ` The job is past its pivot step "${printable(pivot)}", so earlier steps will not be undone.`;
  return `This ${preview ? 'would start' : 'starts'} ${undos} ${undos === 1 ? 'undo' : 'undos'}.${passed}\n`;
}

async function listJobs(cli: Cli, words: readonly string[], options: ListOptions): Promise<void> {
  const { api } = cli.client();
  const typed = parseSearch(words.join(' '));
  const { from, until, ...others } = typed.filter;
  const { queue, state, type, tag } = options;
  const filter = {
    ...(others as ApiInput<'listJobs'>),
    ...defined({
      queue,
      type,
      tag,
      state: state?.join(),
      search: typed.words.join(' ') || undefined,
      fingerprint: await findFingerprint(cli, options),
      ordering_key: options.orderingKey,
      dedup_key: options.dedupKey,
      from: pastTime(options.since ?? from, cli.terminal.now()),
      until: pastTime(options.until ?? until, cli.terminal.now()),
    }),
  };
  const isSearch = typed.words.length > 0;
  const paging = isSearch ? { ...options, maxRequests: MAX_SEARCH_REQUESTS } : options;
  let backTo = null as string | null;
  const { items, cursor } = await readPages(paging, async (limit, at) => {
    const page = await api.listJobs({ ...filter, limit, cursor: at });
    backTo = page.searched_back_to;
    return { items: page.jobs, cursor: page.next_cursor };
  });
  if (items.length === 0) await rejectTypos(cli, options);
  const page = { jobs: items, next_cursor: cursor, searched_back_to: backTo };
  cli.rows(page, jobColumns(cli), items, 'No jobs match.');
  if (cursor === null) return;
  const start = isSearch ? `Searched back to ${backTo}. For older jobs,` : 'To see more jobs,';
  cli.note(`${start} use --all, or --cursor ${cursor}`);
}

/** Long-polls until the job ends or the wait times out. Then prints the job and sets the exit code based on its state. */
export async function printWhenEnded(
  cli: Cli,
  id: string,
  waitSeconds: number,
  withPayload = false,
): Promise<void> {
  const { now, signal } = cli.terminal;
  const client = cli.client();
  const until = now() + waitSeconds * 1000;
  for (;;) {
    const left = Math.max(0, Math.ceil((until - now()) / 1000));
    const wait = Math.min(left, MAX_WAIT_SECONDS);
    const job = await client.api.getJob({ id, wait }, { signal });
    if (job === undefined) throw notFound(`job ${id}`);
    // Treat an escalated job as ended, because a person may take days to decide on it.
    const hasEnded = !isPending(job.state) && job.state !== 'running';
    if (!hasEnded && now() < until) continue;
    if (job.state !== 'succeeded') cli.endWith(hasEnded ? EXIT.failed : EXIT.timeUp);
    return cli.print(job, () => jobText(cli, job, withPayload));
  }
}
