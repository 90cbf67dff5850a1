import { isDeepStrictEqual } from 'node:util';
import { Option } from 'commander';

import { defined } from '../../../shared/lib/collections.ts';
import { MAX_MISSED_SLOTS } from '../../../shared/lib/limits.ts';
import type { ScheduleAnswer, ScheduleSummary } from '../../../shared/schedules/api.ts';
import { MISSED_POLICIES, OVERLAP_POLICIES } from '../../../shared/schedules/slots.ts';
import type { MissedPolicy, OverlapPolicy } from '../../../shared/schedules/slots.ts';
import { toJobFields, withJobOptions } from '../api-options.ts';
import { printPages, unknownName, warnOfUnknownType, withPaging } from '../cli.ts';
import type { Cli, CliCommand, PageOptions, Register } from '../cli.ts';
import { rejected } from '../errors.ts';
import { readJsonInput, several, wholeNumber } from '../options.ts';
import { facts, printable, relativeText } from '../terminal.ts';
import type { Column } from '../terminal.ts';

const CRON_HELP = 'five fields, such as "0 3 * * 1-5"';
const ZONE_HELP = 'IANA time zone, such as Europe/Berlin';

interface ScheduleOptions {
  readonly cron?: string;
  readonly timeZone?: string;
  readonly queue?: string;
  readonly type?: string;
  readonly payload?: string;
  readonly missed?: MissedPolicy;
  readonly missedLimit?: number;
  readonly overlap?: OverlapPolicy;
}

type PutOptions = ScheduleOptions & Required<Pick<ScheduleOptions, 'cron' | 'timeZone' | 'type'>>;
type EditOptions = ScheduleOptions & { readonly unset?: readonly string[] };

export const scheduleCommands: Register = (program) => {
  const schedules = program
    .command('schedules')
    .description('list, show and change recurring jobs');

  withPaging(schedules.listCommand().description('list schedules by name')).runs(
    async (cli, options: PageOptions) => {
      const { listSchedules } = cli.client().api;
      const columns = scheduleColumns(cli);
      await printPages(cli, options, 'schedules', columns, 'No schedules.', listSchedules);
    },
  );

  schedules
    .command('get')
    .description('show a schedule and its next times')
    .argument('<name>')
    .runs(async (cli, name: string) => {
      const schedule = await cli.client().api.getSchedule({ name });
      if (schedule === undefined) throw await unknownName(cli, 'schedule', name);
      show(cli, schedule);
    });

  withScheduleOptions(
    schedules
      .command('put')
      .description('create a schedule, or replace all of its settings')
      .argument('<name>')
      .requiredOption('--cron <fields>', CRON_HELP)
      .requiredOption('--time-zone <name>', ZONE_HELP)
      .option('--queue <queue>', 'default: the queue of the type')
      .requiredOption('--type <type>'),
  )
    .addHelpText(
      'after',
      `
Example
  leasehold schedules put nightly --cron '0 3 * * *' --time-zone Europe/Berlin --type report.csv`,
    )
    .runs(async (cli, name: string, options: PutOptions) => {
      const client = cli.client();
      const { cron, timeZone, type } = options;
      const passed = { ...(await toScheduleFields(cli, options)), cron, time_zone: timeZone, type };
      await rejectLostSettings(name, passed, await client.api.getSchedule({ name }));
      show(cli, await client.api.putSchedule({ payload: null, ...passed, name }));
      await warnOfUnknownType(cli, type);
    });

  withScheduleOptions(
    schedules
      .command('edit')
      .description('change settings of a schedule; the others stay as they are')
      .argument('<name>')
      .option('--cron <fields>', CRON_HELP)
      .option('--time-zone <name>', ZONE_HELP)
      .option('--queue <queue>')
      .option('--type <type>'),
  )
    .option(
      '--unset <field>',
      'reset a setting to its default, such as tags; repeat it for more',
      several,
    )
    .addHelpText(
      'after',
      `
Examples
  leasehold schedules edit nightly --cron '0 4 * * *'
  leasehold schedules edit nightly --priority low --unset max_attempts`,
    )
    .runs(async (cli, name: string, options: EditOptions) => {
      const fields = await toScheduleFields(cli, options);
      const unset = Object.fromEntries((options.unset ?? []).map((field) => [field, null]));
      show(cli, await cli.client().api.editSchedule({ ...fields, ...unset, name }));
      if (options.type !== undefined) await warnOfUnknownType(cli, options.type);
    });

  schedules
    .command('delete')
    .description('delete a schedule, but not the jobs that it has added')
    .argument('<name>')
    .runs(async (cli, name: string) => {
      const client = cli.client();
      if ((await client.api.getSchedule({ name })) === undefined)
        throw await unknownName(cli, 'schedule', name);
      await client.api.deleteSchedule({ name });
      cli.print({ name, outcome: 'deleted' }, () => `Deleted the schedule ${printable(name)}.\n`);
    });

  schedules
    .command('pause')
    .description('pause a schedule: it adds no jobs')
    .argument('<name>')
    .runs(async (cli, name: string) => {
      show(cli, await cli.client().api.pauseSchedule({ name }));
    });

  schedules
    .command('resume')
    .description('resume a paused schedule')
    .argument('<name>')
    .runs(async (cli, name: string) => {
      show(cli, await cli.client().api.resumeSchedule({ name }));
    });
};

function withScheduleOptions(command: CliCommand): CliCommand {
  return withJobOptions(command.option('--payload <json>', 'JSON, @file, or - for standard input'))
    .addOption(
      new Option('--missed <what>', 'what to do about missed times').choices([...MISSED_POLICIES]),
    )
    .option(
      '--missed-limit <n>',
      'with --missed all: catch up on this many times at most',
      wholeNumber(1, MAX_MISSED_SLOTS),
    )
    .addOption(
      new Option('--overlap <what>', 'what to do if the previous job has not ended').choices([
        ...OVERLAP_POLICIES,
      ]),
    );
}

/** The given options, with the field names of the API. */
async function toScheduleFields({ terminal }: Cli, options: ScheduleOptions) {
  const { cron, timeZone, queue, type, payload, missed, missedLimit, overlap } = options;
  return {
    ...(payload === undefined
      ? {}
      : { payload: await readJsonInput(terminal, '--payload', payload) }),
    ...defined({
      cron,
      time_zone: timeZone,
      queue,
      type,
      missed,
      missed_limit: missedLimit,
      overlap,
    }),
    ...toJobFields(options),
  };
}

/** `put` replaces all settings. Reject it if a stored setting would be lost because it was not passed again. */
async function rejectLostSettings(
  name: string,
  passed: object,
  stored: ScheduleAnswer | undefined,
): Promise<void> {
  const { SCHEDULE_API } = await import('../../../shared/schedules/api.ts');
  const replaced = SCHEDULE_API.putSchedule.body.safeParse({ payload: null, ...passed });
  // If a setting is invalid, the service rejects the command and names the setting.
  if (stored === undefined || !replaced.success) return;
  const current = new Map<string, unknown>(Object.entries(stored));
  const lost = Object.entries(replaced.data)
    .filter(([field, value]) => !(field in passed) && !isDeepStrictEqual(current.get(field), value))
    .map(([field]) => field);
  if (lost.length === 0) return;
  throw rejected(
    'would_lose_settings',
    `This would reset ${lost.join(', ')} of ${name}. Pass them again, or change only some settings with "leasehold schedules edit".`,
  );
}

function show(cli: Cli, schedule: ScheduleAnswer): void {
  const {
    payload: _,
    payload_types: _types,
    headers,
    tags,
    failure,
    next_slots: slots,
    ...rest
  } = schedule;
  cli.print(schedule, () =>
    facts([
      ...Object.entries(rest),
      ['tags', tags && tags.join(', ')],
      ['headers', headers && JSON.stringify(headers)],
      ['last error', failure && failure.message],
      ['next retry', failure && failure.retry_at],
      ['next times', slots.join(', ')],
    ]),
  );
}

function scheduleColumns({ terminal, paint }: Cli): readonly Column<ScheduleSummary>[] {
  return [
    { title: 'NAME', value: ({ name }) => name, canShrink: true },
    { title: 'CRON', value: ({ cron }) => cron },
    { title: 'ZONE', value: ({ time_zone }) => time_zone },
    { title: 'QUEUE', value: ({ queue }) => queue, canShrink: true },
    { title: 'TYPE', value: ({ type }) => type, canShrink: true },
    {
      title: 'NEXT',
      value: ({ paused, failure, next_slot_at: next }) => {
        if (paused) return 'paused';
        if (failure !== null)
          return `failed, retry ${relativeText(failure.retry_at, terminal.now())}`;
        return next && relativeText(next, terminal.now());
      },
      paint: (cell, { paused, failure }) =>
        failure === null ? (paused ? paint(cell, 'yellow') : cell) : paint(cell, 'red'),
    },
    { title: 'LAST JOB', value: ({ last_job_id }) => last_job_id },
  ];
}
