/** The `rerun` command, which replaces one job or runs a backfill. */
import { describeSkipped, OUTCOME_TEXTS } from '../../../shared/actions/outcomes.ts';
import type { BackfillResponse } from '../../../shared/api/actions.ts';
import { countReruns, sendBackfill } from '../../../shared/client/resolve-matching.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { MAX_MATCHING_JOBS, MAX_RETRIES_PER_SECOND } from '../../../shared/lib/limits.ts';
import { createIds } from '../../../shared/lib/web-ports.ts';
import { JOB_HELP, parseJob, rejectTypos } from '../cli.ts';
import type { Cli, Register } from '../cli.ts';
import { notFound, rejected, usageError } from '../errors.ts';
import { pastTime, SINCE_HELP, wholeNumber } from '../options.ts';
import { jobsText, requireReason } from './retry.ts';

const HELP = `
All steps run again, with new idempotency keys, so use rerun when the old job has undone its work. The new job takes over the
dedup, unique and ordering keys. The old job is marked as replaced. The new job does not get its signals and events.

--succeeded runs a backfill, oldest first. Jobs that are not safe to repeat are left out and counted. It prints its id first. If
it is interrupted, repeat it with that --id within a day, and no job runs twice. Without --id, it starts another backfill.

Examples
  leasehold rerun 0193a1b2-c3d4-7e5f-8a6b-0123456789ab --reason 'the parcel service is back'
  leasehold rerun --succeeded invoice.build --since 7d --per-second 20 --dry-run`;

interface Options extends Partial<
  Record<'succeeded' | 'id' | 'reason' | 'queue' | 'tag' | 'since' | 'until', string>
> {
  readonly perSecond?: number;
  readonly expect?: number;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

export const rerunCommand: Register = (program) => {
  program
    .command('rerun')
    .description('run a dead or escalated job again as a new job, or run a backfill')
    .argument('[job]', JOB_HELP)
    .option('--succeeded <type>', 'run the succeeded jobs of this type again')
    .option('--reason <text>', 'reason to record in the log; required except with --dry-run')
    .option('--queue <queue>', 'filter: jobs in this queue')
    .option('--tag <tag>', 'filter: jobs with this tag')
    .option('--since <time>', `filter: jobs created ${SINCE_HELP}`)
    .option('--until <time>', 'filter: jobs created before this time')
    .option('--id <uuid>', 'the id of an earlier backfill, to finish it')
    .option(
      '--per-second <n>',
      'start at most this many jobs per second',
      wholeNumber(1, MAX_RETRIES_PER_SECOND),
    )
    .option(
      '--expect <n>',
      'the exact number of jobs that must match',
      wholeNumber(0, MAX_MATCHING_JOBS),
    )
    .option('--dry-run', 'only show what would run, and until when')
    .option('--yes', 'do not ask for confirmation')
    .addHelpText('after', HELP)
    .runs(rerun, { takesKey: true });
};

async function rerun(cli: Cli, id: string | undefined, options: Options): Promise<void> {
  const { succeeded: type, reason: _reason, ...ofBackfill } = options;
  if (id === undefined && type !== undefined) return await rerunMany(cli, type, options);
  if (id === undefined || type !== undefined)
    throw usageError('Pass either a job id or --succeeded <type>.');
  // A dry run that was ignored would run the job.
  if (Object.keys(ofBackfill).length > 0) throw usageError('With a job id, pass only --reason.');
  const reason = requireReason(options);
  const added = await cli.client().api.rerunJob({ job: parseJob(id), reason });
  const { outcome = '' } = added;
  if (outcome === 'not_found') throw notFound(`job ${id}`);
  if (outcome !== 'added') throw rejected(outcome, OUTCOME_TEXTS[outcome] ?? outcome);
  cli.print(added, () => `Added job ${added.id}, which replaces ${id}.\n`);
}

async function rerunMany(cli: Cli, type: string, options: Options): Promise<void> {
  const { now, ask } = cli.terminal;
  const { queue, tag, expect, yes, id = createIds({ now }).uuidv7() } = options;
  const times = { from: pastTime(options.since, now()), until: pastTime(options.until, now()) };
  const filter = defined({ type, queue, tag, ...times });
  const request = { filter, id, per_second: options.perSecond };
  const { api } = cli.client();
  const preview = async (): Promise<BackfillResponse> => {
    const seen = await api.rerunJobs({ ...request, dry_run: true });
    if (seen.count === 0) await rejectTypos(cli, options);
    return seen;
  };
  if (options.dryRun) {
    const seen = await preview();
    return cli.print(seen, () => previewText(seen));
  }

  const reason = requireReason(options);
  if (expect === undefined && !yes && ask === undefined)
    throw usageError(
      'Cannot ask for confirmation without a terminal. Use --expect <count> or --yes.',
    );
  const seen = expect === undefined ? await preview() : undefined;
  if (seen && !yes && countReruns(seen) > 0) {
    cli.terminal.err(previewText(seen));
    const answer = await ask?.(`Run ${jobsText(countReruns(seen))} again? [y/N] `);
    if (!/^y(es)?$/i.test(answer?.trim() ?? ''))
      throw rejected('not_confirmed', 'Nothing was changed.');
  }
  // A script with --json needs this line too, because an interrupted command prints no result.
  cli.terminal.err(`If this is interrupted, repeat it with --id ${id}\n`);
  const expected_count = expect ?? seen?.count;
  const done = await sendBackfill(
    (cursor) => api.rerunJobs({ ...request, reason, expected_count, cursor }),
    (count) => cli.note(`${jobsText(count)} so far…`),
  );
  cli.print({ id, ...done }, () => `Added ${jobsText(done.count)}.\n${detailsText(done)}`);
}

function previewText(seen: BackfillResponse): string {
  return `Matching: ${jobsText(seen.count)}. ${countReruns(seen)} would run again.\n${detailsText(seen)}`;
}

function detailsText({ ends_at, ordered, skipped }: BackfillResponse): string {
  const reasons = describeSkipped(skipped).map((line) => `  ${line}\n`);
  return [
    ends_at === null ? '' : `The last one is due at ${ends_at}.\n`,
    ordered === 0 ? '' : `Later jobs wait behind the ${jobsText(ordered)} with an ordering key.\n`,
    reasons.length === 0 ? '' : `Left out:\n${reasons.join('')}`,
  ].join('');
}
