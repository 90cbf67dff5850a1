/** The `retry` command. */
import { OUTCOME_TEXTS } from '../../../shared/actions/outcomes.ts';
import { resolveMatching, toDryRun } from '../../../shared/client/resolve-matching.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { MAX_MATCHING_JOBS, MAX_RETRIES_PER_SECOND } from '../../../shared/lib/limits.ts';
import type { DryRun, ActionResponse } from '../../../shared/api/actions.ts';
import { ERROR_HELP, findFingerprint, parseJob, rejectTypos, wholeId } from '../cli.ts';
import type { Cli, Register } from '../cli.ts';
import { EXIT, rejected, usageError } from '../errors.ts';
import { repeatsText } from '../job-text.ts';
import { pastTime, SINCE_HELP, wholeNumber } from '../options.ts';
import { printable, table } from '../terminal.ts';
import type { Column } from '../terminal.ts';

const HELP = `
Pass job ids or a filter. With a filter, nothing changes unless the number of matching jobs equals the number
that you pass to --expect or confirm at the prompt. --yes accepts the current number without asking.

A failed step runs again only if the handler started no other step after it. If it did (a refund, for example), the job stays dead
with the outcome error_handled. Use "leasehold rerun" instead. To preview what a retry would run, use "leasehold get <id>".

Examples
  leasehold retry 0193a1b2-c3d4-7e5f-8a6b-0123456789ab --reason 'the mail server is back'
  leasehold retry --error 'Gateway answered 401' --dry-run
  leasehold retry --queue emails --expect 42 --reason 'the mail server is back'`;

const HANDLED_ADVICE = `
error_handled: the handler or the parent job continued after the error, for example by issuing a refund.
Start over as a new job with "leasehold rerun <id>", or run only the failed step with --anyway.
If its join has cancelled the other children, --anyway is refused too.
`;

const ADVICE: Readonly<Record<string, string>> = {
  error_handled: HANDLED_ADVICE,
  undo_pending: `\nundo_pending: ${OUTCOME_TEXTS['undo_pending']} "leasehold get <id>" lists them.\n`,
  not_undone: `\nnot_undone: ${OUTCOME_TEXTS['not_undone']}\n`,
};

export const retryCommands: Register = (program) => {
  program
    .command('retry')
    .description('retry dead or escalated jobs, with a full set of attempts')
    .argument('[jobs...]', 'job ids or keys')
    .option('--reason <text>', 'reason to record in the log; required except with --dry-run')
    .option('--queue <queue>', 'filter: dead jobs in this queue')
    .option('--type <type>', 'filter: jobs of this type')
    .option('--tag <tag>', 'filter: jobs with this tag')
    .option('--error <error>', `filter: jobs with this error: ${ERROR_HELP}`)
    .option('--since <time>', `filter: jobs that died ${SINCE_HELP}`)
    .option('--until <time>', 'filter: jobs that died before this time')
    .option(
      '--expect <n>',
      'with a filter: the exact number of jobs that must match',
      wholeNumber(0, MAX_MATCHING_JOBS),
    )
    .option('--dry-run', 'with a filter: only show which jobs match')
    .option('--yes', 'with a filter: do not ask for confirmation')
    .option(
      '--from-step <name>',
      'with ids: run this step and all later ones again, even finished ones',
    )
    .option('--anyway', 'run the failed step again even after an undo; the undo is not reversed')
    .option(
      '--per-second <n>',
      'start at most this many jobs per second',
      wholeNumber(1, MAX_RETRIES_PER_SECOND),
    )
    .addHelpText('after', HELP)
    .runs(retry);
};

interface RetryOptions {
  readonly reason?: string;
  readonly perSecond?: number;
  readonly fromStep?: string;
  readonly anyway?: boolean;
  readonly queue?: string;
  readonly type?: string;
  readonly tag?: string;
  readonly error?: string;
  readonly since?: string;
  readonly until?: string;
  readonly expect?: number;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

/**
 * Retries dead jobs, selected either by id or by a filter.
 *
 * @throws {CliError} if the selection is ambiguous, or the number of jobs isn't confirmed
 */
async function retry(cli: Cli, ids: readonly string[], options: RetryOptions): Promise<void> {
  const { queue, type, tag, expect, dryRun, yes } = options;
  const from = pastTime(options.since, cli.terminal.now());
  const until = pastTime(options.until, cli.terminal.now());
  const fingerprint = await findFingerprint(cli, options);
  const filter = defined({ queue, type, tag, fingerprint, died_from: from, died_until: until });
  const filtered = Object.keys(filter).length > 0;
  if (filtered === ids.length > 0)
    throw usageError('Pass either job ids or a filter such as --error or --queue.');
  const { api } = cli.client();
  const how = { per_second: options.perSecond, anyway: options.anyway };
  if (!filtered) {
    if ([expect, dryRun, yes].some((option) => option !== undefined)) {
      throw usageError('--expect, --dry-run and --yes need a filter.');
    }
    const reason = requireReason(options);
    const jobs: string[] = [];
    for (const id of ids) jobs.push(await wholeId(cli, id));
    warn(cli, options);
    report(
      cli,
      await api.retryJobs({
        jobs: jobs.map(parseJob),
        reason,
        from_step: options.fromStep,
        ...how,
      }),
    );
    return;
  }
  if (options.fromStep !== undefined)
    throw usageError('--from-step needs job ids. It cannot be used with a filter.');
  const countMatching = async (): Promise<DryRun> => {
    const seen = toDryRun(await api.retryJobs({ filter, dry_run: true }));
    if (seen.count === 0) await rejectTypos(cli, options);
    return seen;
  };
  if (dryRun === true) {
    reportDryRun(cli, await countMatching());
    return;
  }
  const reason = requireReason(options);
  warn(cli, options);
  const expected_count = expect ?? (await agreedCount(cli, yes, filter, countMatching));
  const request = { filter, expected_count, reason, ...how };
  const total: ActionResponse = { count: 0, results: [] };
  await resolveMatching(
    total,
    (cursor) => api.retryJobs({ ...request, cursor }),
    () => {
      cli.note(`${jobsText(total.count)} so far…`);
      return true;
    },
  );
  report(cli, total);
}

/** Warns about `--anyway` and `--from-step`. Unlike a normal retry, they can send the handler down a different branch. */
function warn(cli: Cli, { anyway, fromStep }: RetryOptions): void {
  if (anyway === true)
    cli.note(
      'Warning: with --anyway, steps that ran after the error are not reversed. For example, a refunded order could still ship.',
    );
  if (fromStep !== undefined)
    cli.note(
      'Warning: with --from-step, finished steps run again. For example, a customer could be charged twice.',
    );
}

/** Returns the number of matching jobs, after asking the user to confirm it. `--yes` skips the prompt. */
async function agreedCount(
  cli: Cli,
  yes: boolean | undefined,
  filter: Readonly<Record<string, string>>,
  countMatching: () => Promise<DryRun>,
): Promise<number> {
  const { ask } = cli.terminal;
  if (yes !== true && ask === undefined) {
    throw usageError(
      'Cannot ask for confirmation without a terminal. Use --expect <count> or --yes.',
    );
  }
  const seen = await countMatching();
  if (seen.more) {
    throw usageError(
      `More than ${seen.count} jobs match, which is too many for one command. Use a narrower filter.`,
    );
  }
  if (yes === true || seen.count === 0) return seen.count;
  const conditions = Object.entries(filter).map(([name, value]) => `${name} ${printable(value)}`);
  cli.terminal.err(errorsText(seen));
  const answer = await ask?.(`Retry ${jobsText(seen.count)} (${conditions.join(', ')})? [y/N] `);
  if (!/^y(es)?$/i.test(answer?.trim() ?? '')) {
    throw rejected('not_confirmed', 'Nothing was changed.');
  }
  return seen.count;
}

export function requireReason({ reason }: Pick<RetryOptions, 'reason'>): string {
  if (reason === undefined)
    throw usageError('Use --reason to say why. The reason is recorded in the log.');
  return reason;
}

function reportDryRun(cli: Cli, seen: DryRun): void {
  cli.print(seen, () => {
    const count = seen.more ? `More than ${seen.count}` : String(seen.count);
    const sample = seen.sample.map((id) => `  ${printable(id)}\n`).join('');
    const rest = seen.count > seen.sample.length && seen.sample.length > 0 ? '  …\n' : '';
    return `${count} would be retried.\n${errorsText(seen)}${sample}${rest}`;
  });
}

/** Summarizes the matching jobs' errors, so that the user can tell whether the filter is too broad. */
function errorsText({ count, errors }: DryRun): string {
  const lines = errors.map(
    ({ count: jobs, message, fingerprint }) => `${jobs} × ${message || fingerprint}`,
  );
  const others = errors.reduce((left, error) => left - error.count, count);
  if (others > 0) lines.push(`${others} with other errors`);
  return lines.map((line) => `  ${printable(line)}\n`).join('');
}

/** Prints the result. Sets a nonzero exit code if any job couldn't be retried, so that scripts can detect it. */
function report(cli: Cli, result: ActionResponse): void {
  const others = result.results.filter(({ outcome }) => outcome !== 'retried');
  cli.print(result, () => {
    const head = `Retried ${jobsText(result.count)}.\n`;
    if (others.length === 0) return head;
    const columns: readonly Column<(typeof others)[number]>[] = [
      { title: 'NOT CHANGED', value: ({ id }) => id },
      { title: 'WHY', value: ({ outcome }) => outcome },
      { title: 'CONFLICTS WITH', value: ({ clash }) => clash },
    ];
    const texts = others.map(({ id, outcome, repeats }) =>
      id && repeats ? `\n${id}: ${printable(repeatsText(id, repeats))}\n` : ADVICE[outcome],
    );
    const advice = [...new Set(texts)].join('');
    return `${head}${table(columns, others, undefined)}${advice}`;
  });
  if (others.length > 0) cli.endWith(EXIT.failed);
}

export function jobsText(count: number): string {
  return count === 1 ? '1 job' : `${count} jobs`;
}
