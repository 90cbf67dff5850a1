import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';
import type { BlockedKeys, QueueDocument, SwitchedQueue } from '../../../shared/queues/schemas.ts';
import { printPages, unknownName, withPaging } from '../cli.ts';
import type { Cli, PageOptions, Register } from '../cli.ts';
import { usageError } from '../errors.ts';
import { facts, printable, relativeText } from '../terminal.ts';
import type { Column } from '../terminal.ts';

interface SwitchOptions {
  readonly reason?: string;
}

export const queueCommands: Register = (program) => {
  const queues = program.command('queues').description('list, show and configure queues');

  withPaging(queues.listCommand().description('list queues by name')).runs(
    async (cli, options: PageOptions) => {
      const { listQueues } = cli.client().api;
      await printPages(cli, options, 'queues', queueColumns(cli), 'No queues.', listQueues);
    },
  );

  queues
    .command('get')
    .description('show the settings of a queue')
    .argument('<queue>')
    .runs(async (cli, name: string) => {
      const queue = await cli.client().api.getQueue({ queue: name });
      if (queue === undefined) throw await unknownName(cli, 'queue', name);
      cli.print(queue, () => queueText(queue));
    });

  queues
    .command('set')
    .description('change settings of a queue; the others stay as they are')
    .argument('<queue>')
    .argument('[settings...]', 'name=value; the value null removes a limit or the target')
    .option('--create', 'create the queue if it does not exist')
    .addHelpText(
      'after',
      `
The settings have the same names as in PUT /v1/queues/{queue}.

Examples
  leasehold queues set emails max_attempts=8 concurrency_limit=20
  leasehold queues set reviews --create delivery=pull`,
    )
    .runs(
      async (
        cli,
        name: string,
        settings: readonly string[],
        { create = false }: { readonly create?: boolean },
      ) => {
        const client = cli.client();
        const wanted = parseSettings(settings);
        if (!create && (await client.api.getQueue({ queue: name })) === undefined) {
          throw await unknownName(cli, 'queue', name, 'Use --create to create it.');
        }
        const queue = await client.api.putQueue({ ...wanted, queue: name });
        cli.print(queue, () => queueText(queue));
      },
    );

  queues
    .command('delete')
    .description('delete a queue that has neither jobs nor schedules')
    .argument('<queue>')
    .runs(async (cli, name: string) => {
      const client = cli.client();
      if ((await client.api.getQueue({ queue: name })) === undefined)
        throw await unknownName(cli, 'queue', name);
      await client.api.deleteQueue({ queue: name });
      cli.print({ name, outcome: 'deleted' }, () => `Deleted the queue ${printable(name)}.\n`);
    });

  withPaging(
    queues
      .command('keys')
      .description('show ordering keys with waiting jobs, and the job that they wait for')
      .argument('<queue>'),
  ).runs(async (cli, queue: string, options: PageOptions) => {
    const { api } = cli.client();
    const columns: readonly Column<BlockedKeys['keys'][number]>[] = [
      { title: 'ORDERING KEY', value: ({ ordering_key }) => ordering_key },
      { title: 'WAITING', value: ({ waiting }) => waiting },
      { title: 'BLOCKED BY', value: ({ blocked_by }) => blocked_by },
      { title: 'ITS STATE', value: ({ blocked_by_state }) => blocked_by_state },
    ];
    await printPages(cli, options, 'keys', columns, 'No ordering key has waiting jobs.', (page) =>
      api.listBlockedKeys({ queue, ...page }),
    );
  });

  program
    .command('pause')
    .description('pause a queue: no new jobs start, and running jobs finish')
    .argument('<queue>')
    .option('--reason <text>', 'the reason, for the log')
    .runs(async (cli, name: string, { reason }: SwitchOptions) => {
      const queue = await cli.client().api.pauseQueue({ queue: name, reason });
      cli.print(queue, () => switchText(queue, 'paused'));
    });

  program
    .command('resume')
    .description('resume a paused queue')
    .argument('<queue>')
    .option('--reason <text>', 'the reason, for the log')
    .runs(async (cli, name: string, { reason }: SwitchOptions) => {
      const queue = await cli.client().api.resumeQueue({ queue: name, reason });
      cli.print(queue, () => switchText(queue, 'active'));
    });
};

function queueColumns({ terminal, paint }: Cli): readonly Column<QueueDocument>[] {
  return [
    { title: 'QUEUE', value: ({ name }) => name },
    {
      title: 'STATE',
      value: ({ paused }) => (paused === null ? 'active' : 'paused'),
      paint: (cell, { paused }) => (paused === null ? cell : paint(cell, 'yellow')),
    },
    { title: 'DELIVERY', value: ({ delivery }) => delivery },
    { title: 'ATTEMPTS', value: ({ max_attempts }) => max_attempts },
    { title: 'LEASE', value: ({ lease_seconds }) => `${lease_seconds} s` },
    { title: 'LIMIT', value: ({ concurrency_limit }) => concurrency_limit },
    {
      title: 'SINCE',
      value: ({ paused }) =>
        paused === null ? null : `${relativeText(paused.since, terminal.now())} by ${paused.by}`,
    },
    { title: 'WHY', value: ({ paused }) => paused?.reason, canShrink: true },
  ];
}

function queueText({ paused, ...queue }: QueueDocument): string {
  const switched =
    paused === null
      ? 'no'
      : `since ${paused.since} by ${paused.by}: ${paused.reason ?? 'no reason given'}`;
  return facts([...Object.entries(queue), ['paused', switched]]);
}

function switchText({ name, changed }: SwitchedQueue, state: string): string {
  return `${printable(name)} ${changed ? 'is' : 'was already'} ${state}.\n`;
}

/** Reads `name=value` settings. The service checks the names and values. */
function parseSettings(settings: readonly string[]): JsonObject {
  return Object.fromEntries(
    settings.map((setting) => {
      const at = setting.indexOf('=');
      if (at < 1) throw usageError(`"${setting}" is not name=value.`);
      return [setting.slice(0, at), settingValue(setting.slice(at + 1))];
    }),
  );
}

function settingValue(text: string): JsonValue {
  if (text === 'null' || text === '') return null;
  return /^-?\d+$/.test(text) ? Number(text) : text;
}
