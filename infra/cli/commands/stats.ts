import { Option } from 'commander';

import type { CappedCount } from '../../../shared/api/fields.ts';
import { describeWait } from '../../../shared/jobs/wait-reason.ts';
import type { QueueOverview } from '../../../shared/queues/schemas.ts';
import type {
  ErrorGroup,
  Stats,
  StatsPeriod,
  StatsRange,
  WorkerList,
} from '../../../shared/stats/api.ts';
import { ERROR_HELP, findFingerprint, rejectTypos } from '../cli.ts';
import type { Cli, CliCommand, Register } from '../cli.ts';
import { durationText, printable, relativeText } from '../terminal.ts';
import type { Column } from '../terminal.ts';

/** Work that has been due for longer than this is shown in red. */
const LONG_WAIT_MS = 10 * 60 * 1000;

export const statusCommand: Register = (program) => {
  program
    .command('status')
    .description('show the health of all queues, longest wait first')
    .addHelpText(
      'after',
      `
A + means that there are more jobs than were counted. BLOCKED jobs wait for an earlier job with the same ordering key.
OK 1H and FAILED 1H count the attempts of the last hour.

Example
  leasehold status --json | jq '.queues[] | select(.dead.count > 0) | .name'`,
    )
    .runs(async (cli) => {
      const { api } = cli.client();
      const [overview, hour] = await Promise.all([
        api.readOverview({}),
        api.readStats({ range: '1h' }),
      ]);
      cli.rows(overview, columns(cli, hour), overview.queues, 'No queues.');
      for (const { name, wait_reason: reason } of overview.queues) {
        if (reason === null || ['pause', 'backlog', 'worker'].includes(reason.cause)) continue;
        cli.note(`${printable(name)}: ${describeWait(reason, Date.parse(overview.at))}.`);
      }
      if (overview.left_out > 0) cli.note(`${overview.left_out} more queues are not shown.`);
      cli.noteCoverage(overview);
      noteIfIncomplete(cli, hour);
    });
};

function columns({ terminal, paint }: Cli, { parts }: Stats): readonly Column<QueueOverview>[] {
  const getLastHour = ({ name }: QueueOverview) =>
    parts.find((part) => part.name === name)?.total ?? { done: 0, retried: 0, dead: 0 };
  const ageMs = ({ oldest_due_at: at }: QueueOverview): number =>
    at === null ? 0 : Math.max(0, terminal.now() - Date.parse(at));
  return [
    { title: 'QUEUE', value: ({ name }) => name, canShrink: true },
    {
      title: 'STATE',
      value: ({ paused }) => (paused === null ? 'active' : 'paused'),
      paint: (cell, { paused }) => (paused === null ? cell : paint(cell, 'yellow')),
    },
    {
      title: 'LONGEST WAIT',
      value: (queue) => (queue.oldest_due_at === null ? null : durationText(ageMs(queue))),
      paint: (cell, queue) => (ageMs(queue) > LONG_WAIT_MS ? paint(cell, 'red') : cell),
    },
    { title: 'WAITING', value: ({ due }) => countText(due) },
    { title: 'RUNNING', value: ({ running }) => countText(running) },
    { title: 'SCHEDULED', value: ({ delayed }) => countText(delayed) },
    { title: 'BLOCKED', value: ({ parked }) => countText(parked) },
    {
      title: 'DEAD',
      value: ({ dead }) => countText(dead),
      paint: (cell, { dead }) => (dead.count > 0 ? paint(cell, 'red') : cell),
    },
    {
      title: 'NEEDS A PERSON',
      value: ({ escalated }) => countText(escalated),
      paint: (cell, { escalated }) => (escalated.count > 0 ? paint(cell, 'yellow') : cell),
    },
    { title: 'OK 1H', value: (queue) => getLastHour(queue).done },
    { title: 'FAILED 1H', value: (queue) => getLastHour(queue).retried + getLastHour(queue).dead },
  ];
}

function countText({ count, capped }: CappedCount): string {
  return capped ? `${count}+` : String(count);
}

interface StatsOptions {
  readonly range: StatsRange;
  readonly queue?: string;
  readonly type?: string;
}

const BARS = '·▁▂▃▄▅▆▇█';
const TREND_CHARS = 12;

const STATS_HELP = `
WAIT is the time from due to started, and RUN is the time in the handler. Both show the median, and then the 95th percentile.
With --queue, there is one row per job type.

Example
  leasehold stats --queue emails --range 7d`;

const ERRORS_HELP = `
DEAD counts the jobs that are dead now. RETRIED counts the automatic retries in the range. NEW marks errors that
began in the last 24 hours. ID is the error's code, or a fingerprint of its message if it has none.

Examples
  leasehold errors --queue payments
  leasehold list --error 'Gateway answered 401'
  leasehold retry --error 'Gateway answered 401' --reason 'The key is renewed.'`;

export const statsCommands: Register = (program) => {
  withRange(program.command('stats'))
    .description('show throughput, waiting time and run time')
    .addHelpText('after', STATS_HELP)
    .runs(async (cli, options: StatsOptions) => {
      const stats = await cli.client().api.readStats(options);
      const all = { name: '(all)', total: stats.total, done: stats.series.done };
      const rows = stats.parts.length > 1 ? [...stats.parts, all] : stats.parts;
      const columns = statsColumns(options.queue === undefined ? 'QUEUE' : 'TYPE');
      cli.rows(stats, columns, rows, `No jobs ran in the last ${options.range}.`);
      noteIfIncomplete(cli, stats);
    });

  withRange(program.command('errors'))
    .description('show errors, grouped by queue, type and kind')
    .option('--error <error>', `only this error: ${ERROR_HELP}`)
    .addHelpText('after', ERRORS_HELP)
    .runs(async (cli, options: StatsOptions & { readonly error?: string }) => {
      const { error: _error, ...filter } = options;
      const fingerprint = await findFingerprint(cli, options);
      const found = await cli.client().api.listErrors({ ...filter, fingerprint });
      if (found.groups.length === 0) await rejectTypos(cli, options);
      cli.rows(found, errorColumns(cli), found.groups, `No errors in the last ${options.range}.`);
      if (found.left_out > 0) cli.note(`${found.left_out} more groups are not shown.`);
      noteIfIncomplete(cli, found);
    });
};

const WORKERS_HELP = `
Workers send no sign of life, so one that has had no job is not listed. The counts begin at FIRST JOB.

Examples
  leasehold workers --queue emails
  leasehold workers --versions`;

export const workersCommand: Register = (program) => {
  program
    .command('workers')
    .description('show the workers that ran jobs in the last 24 hours')
    .option('--queue <queue>', 'only this queue')
    .option('--versions', 'show the versions of the last 90 days instead')
    .addHelpText('after', WORKERS_HELP)
    .runs(async (cli, options: { readonly queue?: string; readonly versions?: boolean }) => {
      const found = await cli.client().api.listWorkers({ queue: options.queue });
      if (options.versions === true) {
        const rows = found.versions.map((one) => ({ ...one, name: one.version }));
        cli.rows(found, workerColumns(cli, 'VERSION'), rows, 'No worker has had a version.');
      } else {
        const none = 'No worker ran a job in the last 24 hours.';
        cli.rows(found, workerColumns(cli, 'WORKER'), found.workers, none);
        if (found.left_out > 0) cli.note(`${found.left_out} more workers are not shown.`);
      }
      noteIfIncomplete(cli, found);
    });
};

function workerColumns(
  { terminal }: Cli,
  title: string,
): readonly Column<WorkerList['workers'][number]>[] {
  return [
    { title, value: ({ name }) => name },
    { title: 'RUNNING', value: ({ running }) => running },
    { title: 'DONE', value: ({ done }) => done },
    { title: 'FAILED', value: ({ failed }) => failed },
    { title: 'FIRST JOB', value: ({ first_at }) => relativeText(first_at, terminal.now()) },
    { title: 'LAST SEEN', value: ({ last_at }) => relativeText(last_at, terminal.now()) },
    { title: 'QUEUES', value: ({ queues }) => queues.join(', '), canShrink: true },
  ];
}

function noteIfIncomplete(
  cli: Cli,
  { complete_until: until }: Pick<StatsPeriod, 'complete_until'>,
): void {
  if (until !== null) cli.note(`Counted up to ${until}. Run the command again to count more.`);
}

function withRange(command: CliCommand): CliCommand {
  return command
    .addOption(new Option('--range <range>').choices(['1h', '24h', '7d']).default('24h'))
    .option('--queue <queue>', 'only this queue')
    .option('--type <type>', 'only this job type');
}

function statsColumns(title: string): readonly Column<Stats['parts'][number]>[] {
  return [
    { title, value: ({ name }) => name, canShrink: true },
    { title: 'DONE', value: ({ total }) => total.done },
    { title: 'TREND', value: ({ done }) => trendText(done) },
    { title: 'RETRIED', value: ({ total }) => total.retried },
    { title: 'DIED', value: ({ total }) => total.dead },
    { title: 'WAIT', value: ({ total }) => timeText(total.wait_p50_ms) },
    { title: 'WAIT 95%', value: ({ total }) => timeText(total.wait_p95_ms) },
    { title: 'RUN', value: ({ total }) => timeText(total.run_p50_ms) },
    { title: 'RUN 95%', value: ({ total }) => timeText(total.run_p95_ms) },
  ];
}

function errorColumns({ terminal, paint }: Cli): readonly Column<ErrorGroup>[] {
  return [
    {
      title: 'ERROR',
      value: ({ sample }) => sample.message.replaceAll(/\s*\n\s*/g, ' '),
      canShrink: true,
    },
    { title: 'ID', value: ({ fingerprint }) => fingerprint },
    { title: 'QUEUE', value: ({ queue }) => queue, canShrink: true },
    { title: 'TYPE', value: ({ type }) => type, canShrink: true },
    {
      title: 'DEAD',
      value: ({ dead }) => dead,
      paint: (cell, { dead }) => (dead > 0 ? paint(cell, 'red') : cell),
    },
    { title: 'RETRIED', value: ({ retried }) => retried },
    { title: 'TREND', value: ({ trend }) => trendText(trend) },
    { title: 'FIRST', value: ({ first_at }) => relativeText(first_at, terminal.now()) },
    { title: 'LAST', value: ({ last_at }) => relativeText(last_at, terminal.now()) },
    { title: 'NEW', value: ({ is_new }) => (is_new ? 'new' : null) },
  ];
}

function timeText(ms: number | null): string | null {
  return ms === null ? null : durationText(ms);
}

/** Draws counts as bars, such as `··▁▃█`. */
function trendText(counts: readonly number[]): string {
  const size = Math.ceil(counts.length / TREND_CHARS);
  const sums = Array.from({ length: TREND_CHARS }, (_, at) =>
    counts.slice(at * size, (at + 1) * size).reduce((sum, count) => sum + count, 0),
  );
  const most = Math.max(1, ...sums);
  return sums.map((sum) => BARS[Math.ceil((sum / most) * (BARS.length - 1))]).join('');
}
