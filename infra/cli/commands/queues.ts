/** The queue commands: `status`, `pause` and `resume`. */
import type { CappedCount } from '../../../shared/lib/fields.ts';
import { describeDelays, describeWait } from '../../../shared/health/wait-reason.ts';
import type { QueueOverview, SwitchedQueue } from '../../../shared/queues/schemas.ts';
import type { Stats } from '../../../shared/api/stats.ts';
import { describeProblem, type Problem } from '../../../shared/health/problems.ts';
import type { Cli, Register } from '../cli.ts';
import { durationText, printable } from '../terminal.ts';
import type { Column } from '../terminal.ts';

interface SwitchOptions {
  readonly reason?: string;
}

export const queueCommands: Register = (program) => {
  program
    .command('status')
    .description('show the health of all queues, longest wait first')
    .addHelpText(
      'after',
      `
A + means that there are more jobs than were counted.
FAILED 1H counts failed attempts, expirations and caught errors in the last hour.

Example
  leasehold status --json | jq '.queues[] | select(.dead.count > 0) | .name'`,
    )
    .runs(async (cli) => {
      const { api } = cli.client();
      const [overview, hour] = await Promise.all([
        api.readOverview({}),
        api.readStats({ range: '1h' }),
      ]);
      cli.rows(overview, columns(cli, hour, overview.problems), overview.queues, 'No queues.');
      for (const problem of overview.problems)
        cli.note(`${printable(describeProblem(problem, Date.parse(overview.at)))}.`);
      for (const { name, wait_reason: reason, delayed_by } of overview.queues) {
        const delays = describeDelays(delayed_by).join(', ');
        if (delays) cli.note(`${printable(name)}: ${delays}.`);
        if (reason === null || ['pause', 'backlog', 'worker', 'no_worker'].includes(reason.cause))
          continue;
        cli.note(`${printable(name)}: ${describeWait(reason, Date.parse(overview.at))}.`);
      }
      if (overview.left_out > 0) cli.note(`${overview.left_out} more queues are not shown.`);
      const { complete_until: until } = hour;
      if (until !== null)
        cli.note(`Statistics only go up to ${until}. Run the command again to catch up.`);
    });

  program
    .command('pause')
    .description('pause a queue: no new jobs start, and running jobs finish')
    .argument('<queue>')
    .option('--reason <text>', 'reason to record in the log')
    .runs(async (cli, name: string, { reason }: SwitchOptions) => {
      const queue = await cli.client().api.pauseQueue({ queue: name, reason });
      cli.print(queue, () => switchText(queue, 'paused'));
    });

  program
    .command('resume')
    .description('resume a paused queue')
    .argument('<queue>')
    .option('--reason <text>', 'reason to record in the log')
    .runs(async (cli, name: string, { reason }: SwitchOptions) => {
      const queue = await cli.client().api.resumeQueue({ queue: name, reason });
      cli.print(queue, () => switchText(queue, 'active'));
    });
};

function columns(
  { terminal, paint }: Cli,
  { parts }: Stats,
  problems: readonly Problem[],
): readonly Column<QueueOverview>[] {
  const getWorst = ({ name }: QueueOverview) => problems.find(({ queue }) => queue === name)?.kind;
  const getColor = ({ name }: QueueOverview) =>
    problems.some(({ queue, severity }) => queue === name && severity === 'critical')
      ? 'red'
      : 'yellow';
  const getLastHour = ({ name }: QueueOverview, series: 'done' | 'failed') =>
    parts.find((part) => part.name === name)?.[series].reduce((sum, one) => sum + one) ?? 0;
  return [
    { title: 'QUEUE', value: ({ name }) => name, canShrink: true },
    {
      title: 'STATE',
      value: (queue) => (queue.paused ? 'paused' : (getWorst(queue) ?? 'active')),
      paint: (cell, queue) =>
        queue.paused || getWorst(queue) ? paint(cell, getColor(queue)) : cell,
    },
    {
      title: 'OLDEST JOB',
      value: ({ oldest_job: job }) =>
        job && durationText(Math.max(0, terminal.now() - Date.parse(job.since))),
    },
    { title: 'QUEUED', value: ({ queued }) => countText(queued) },
    { title: 'RUNNING', value: ({ running }) => countText(running) },
    { title: 'WAITING', value: ({ waiting }) => countText(waiting) },
    { title: 'RETRYING', value: ({ retrying }) => countText(retrying) },
    { title: 'SCHEDULED', value: ({ scheduled }) => countText(scheduled) },
    {
      title: 'DEAD',
      value: ({ dead }) => countText(dead),
      paint: (cell, queue) => (queue.dead.count > 0 ? paint(cell, getColor(queue)) : cell),
    },
    {
      title: 'ESCALATED',
      value: ({ escalated }) => countText(escalated),
      paint: (cell, { escalated }) => (escalated.count > 0 ? paint(cell, 'yellow') : cell),
    },
    { title: 'OK 1H', value: (queue) => getLastHour(queue, 'done') },
    { title: 'FAILED 1H', value: (queue) => getLastHour(queue, 'failed') },
  ];
}

function countText({ count, capped }: CappedCount): string {
  return capped ? `${count}+` : String(count);
}

function switchText({ name, changed }: SwitchedQueue, state: string): string {
  return `${printable(name)} ${changed ? 'is' : 'was already'} ${state}.\n`;
}
