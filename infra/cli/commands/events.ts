/** The commands for events: `publish` and `remove-listener`. */
import type { ApiInput } from '../../../shared/client/connection.ts';
import { defined } from '../../../shared/lib/collections.ts';
import type { Cli, Register } from '../cli.ts';
import { readJsonInput } from '../input.ts';
import { namedValues, SCHEMA_HELP, schemaName, several } from '../options.ts';
import { connectAsOwner } from '../owner.ts';
import { printable } from '../terminal.ts';

interface PublishOptions {
  readonly id?: string;
  readonly key?: string;
  readonly aggregateType?: string;
  readonly aggregateId?: string;
  readonly tag?: string[];
  readonly header?: ApiInput<'publishEvent'>['headers'];
}

export const eventCommands: Register = (program) => {
  program
    .command('publish')
    .description('publish an event')
    .argument('<type>')
    .argument('[payload]', 'JSON, @file, or - for standard input')
    .option('--id <uuid>', 'the id of the event, which makes the command idempotent')
    .option('--key <key>', 'the key that waitFor and cancelOn match on')
    .option('--aggregate-type <type>', 'for the outbox: what the event is about, such as order')
    .option('--aggregate-id <id>', 'for the outbox: which one, such as 42')
    .option('--tag <tag>', 'a tag for the event and its jobs; repeatable', several)
    .option('--header <name=value>', 'a header for the event and its jobs; repeatable', namedValues)
    .addHelpText(
      'after',
      `
Starts the event's listeners, ends waits, cancels jobs and reaches the outbox. If the app has the event's definition, it computes
the key and the aggregate. The token must name the event: leasehold token --scope outbox --event <type>

Example
  leasehold publish order.paid '{"orderId":"42"}'`,
    )
    .runs(publish);

  program
    .command('remove-listener')
    .description('stop sending events to a job that you have deleted or renamed')
    .argument('<type>', "the job's type")
    .option('--schema <name>', SCHEMA_HELP, schemaName)
    .addHelpText(
      'after',
      `
Drops the events that are waiting for the listener. Run it as the database user that runs the migrations. It spares the listeners
that running code has. If code with the listener comes back, it declares the listener again.

Example
  leasehold remove-listener crm.sync --env-file .env`,
    )
    .runs(removeListener);
};

async function publish(
  cli: Cli,
  type: string,
  input: string | undefined,
  { id, key, aggregateType, aggregateId, tag, header }: PublishOptions,
): Promise<void> {
  const payload =
    input === undefined ? input : await readJsonInput(cli.terminal, 'The payload', input);
  const aggregate = { aggregate_type: aggregateType, aggregate_id: aggregateId };
  const published = await cli.client().api.publishEvent({
    type,
    ...defined({ id, payload, key, ...aggregate, tags: tag, headers: header }),
  });
  const outbox = published.version === null ? '' : `; version ${published.version} in the outbox`;
  cli.print(published, () => `${published.id}  published${outbox}\n`);
}

async function removeListener(
  cli: Cli,
  type: string,
  { schema }: { readonly schema?: string },
): Promise<void> {
  const query = connectAsOwner(cli, 'remove-listener', schema, 'remove_failed');
  const removed = await query<{ events: string[]; deliveries: number }>(
    'select events, deliveries from leasehold.remove_listener($1)',
    [type],
  );
  cli.print(
    { type, ...removed },
    () => `Removed the listener "${printable(type)}". Events dropped: ${removed?.deliveries}.\n`,
  );
}
