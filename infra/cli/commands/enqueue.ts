/** The `enqueue` command. Its job options are derived from the API's schemas, so a new option requires no change here. */
import { Option } from 'commander';
import * as z from 'zod';

import * as fields from '../../../shared/lib/fields.ts';
import type { ApiResult } from '../../../shared/client/connection.ts';
import { createOptionSchemas } from '../../../shared/jobs/options.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { getTypeWarning } from '../../../shared/lib/suggest.ts';
import type { Cli, Register } from '../cli.ts';
import { readJsonInput } from '../input.ts';
import {
  jsonValue,
  namedValues,
  seconds,
  secondsWithin,
  several,
  wholeNumber,
} from '../options.ts';
import { printable, relativeText } from '../terminal.ts';
import { MAX_WAIT, printWhenEnded } from './jobs.ts';

interface EnqueueOptions {
  readonly queue?: string;
  readonly id?: string;
  readonly delay?: number;
  readonly runAt?: string;
  readonly wait?: number;
}

const EXAMPLES = `
Examples
  leasehold enqueue email.welcome '{"to":"ada@example.com"}'
  leasehold enqueue report.csv @orders.json --delay 15m --tag nightly
  leasehold enqueue report.csv - --wait 60 --json < orders.json

Without --id, every call adds a new job. With --id, repeating the command does not add a second one, so a script can run again
safely. The id must be a UUID version 7 that was created today.`;

const SCHEMAS = createOptionSchemas(z.array, fields).request;

/** A job's options, keyed by their API field names. */
type JobFields = { [Name in keyof typeof SCHEMAS]?: z.input<(typeof SCHEMAS)[Name]> };

/** Each option's value placeholder and description for `--help`. Unlisted fields get a generic description. */
const HELP: Readonly<Record<string, readonly [value: string, description: string]>> = {
  priority: ['class', 'which jobs start first'],
  max_attempts: ['n', "maximum attempts; overrides the queue's setting"],
  max_errors: ['n', 'maximum attempts that may fail with an unclassified error'],
  max_crashes: ['n', 'stop the job after this many expired leases'],
  escalate_after: ['n', 'escalate to a person after this many failures, if the queue allows it'],
  retry_for_seconds: ['duration', 'stop retrying this long after the job first became due'],
  schema_version: ['n', 'schema version of the payload'],
  ordering_key: ['key', 'jobs with the same key run one after another'],
  dedup_key: ['key', 'allow only one unfinished job with this key'],
  on_duplicate: ['what', 'what to do if there is a job with the same --dedup-key'],
  unique_key: ['key', 'add the job only once per type and key'],
  debounce_key: ['key', 'replace any waiting job that has the same type and key'],
  debounce_seconds: ['duration', 'with --debounce-key: wait this long after the last enqueue'],
  max_wait_seconds: ['duration', 'with --debounce-key: wait at most this long in total'],
  expires_in_seconds: [
    'duration',
    'cancel the job if it has not started this long after it is due',
  ],
  tags: ['tag', 'a tag to find the job by; repeatable'],
  headers: ['name=value', 'a job header; repeatable'],
  payload_types: ['json', 'types of payload values that are not plain JSON, such as {"at":"Date"}'],
} satisfies { [Name in keyof JobFields]: readonly [string, string] };

const OPTIONS = Object.entries(SCHEMAS).map(
  ([name, schema]) => [name, createOption(name, schema)] as const,
);

export const enqueueCommand: Register = (program) => {
  const command = program
    .command('enqueue')
    .description('add a job')
    .argument('<type>')
    .argument('[payload]', 'JSON, @file, or - for standard input', 'null')
    .option('--queue <queue>', "default: the job type's queue")
    .option('--id <uuid>', 'the id of the new job, which makes the command idempotent')
    .option('--delay <duration>', 'start after this delay, such as 90s, 15m or 2h', seconds)
    .option('--run-at <time>', 'start at this time, such as 2030-01-31T12:00:00Z')
    .option(
      '--wait <duration>',
      'wait up to this long for the job to finish',
      secondsWithin(1, MAX_WAIT),
    )
    .addHelpText('after', EXAMPLES)
    .runs(enqueue);
  for (const [, option] of OPTIONS) command.addOption(option);
};

async function enqueue(
  cli: Cli,
  type: string,
  input: string,
  options: EnqueueOptions,
): Promise<void> {
  const payload = await readJsonInput(cli.terminal, 'The payload', input);
  const { queue, id, delay, runAt } = options;
  const stored = await cli.client().api.enqueueJob({
    type,
    payload,
    ...defined({ queue, id, delay_seconds: delay, run_at: runAt }),
    ...toJobFields(options),
  });
  await warnOfUnknownType(cli, type);
  if (options.wait === undefined) cli.print(stored, () => storedText(cli, stored));
  else await printWhenEnded(cli, stored.id, options.wait);
}

/** Extracts the job's options from the parsed command-line options. */
function toJobFields(options: object): JobFields {
  const values = new Map<string, unknown>(Object.entries(options));
  const entries = OPTIONS.map(([name, option]) => [name, values.get(option.attributeName())]);
  return Object.fromEntries(entries.filter(([, value]) => value != null)) as JobFields;
}

/** Warns on standard error if the app doesn't define the job type. Does nothing if the token lacks read access. */
async function warnOfUnknownType(cli: Cli, type: string): Promise<void> {
  if (cli.json) return;
  // Ignore errors here. The job has already been stored, so the command must not fail.
  const { api } = cli.client();
  const known = await api.listJobTypes({}).catch(() => undefined);
  const warning = getTypeWarning(type, known?.types ?? []);
  if (warning !== undefined) cli.note(printable(`${type}: ${warning}`));
}

function storedText({ terminal }: Cli, job: ApiResult<'enqueueJob'>): string {
  const what = {
    created: 'created',
    exists: 'already exists',
    duplicate: 'not added, because this existing job has the same dedup key or unique key',
  }[job.outcome];
  return `${job.id}  ${what}; ${printable(job.queue)}, due ${relativeText(job.run_at, terminal.now())}\n`;
}

/**
 * Creates the command-line option for an API field. Any validation that the option can't do is left to the service.
 *
 * `max_attempts` becomes `--max-attempts`. `retry_for_seconds` becomes `--retry-for`, and takes a duration. A list or an object
 * becomes a repeatable option with a singular name, such as `--tag` or `--header`.
 */
function createOption(name: string, schema: z.ZodType): Option {
  const rules = z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' });
  const { type, minimum = 0, maximum = Number.MAX_SAFE_INTEGER } = rules;
  const isRepeated = type === 'array' || type === 'object';
  const flag = name.replace(isRepeated ? /s$/ : /_seconds$/, '').replaceAll('_', '-');
  const [value, description] = HELP[name] ?? ['value', `the field "${name}" of POST /v1/jobs`];
  const option = new Option(type === 'boolean' ? `--${flag}` : `--${flag} <${value}>`, description);
  if (name === 'payload_types') return option.argParser(jsonValue);
  if (rules.enum !== undefined) return option.choices(rules.enum.map(String));
  if (type === 'array') return option.argParser(several);
  if (type === 'object') return option.argParser(namedValues);
  if (name.endsWith('_seconds')) return option.argParser(secondsWithin(minimum, maximum));
  if (type === 'integer') return option.argParser(wholeNumber(minimum, maximum));
  return type === 'number' ? option.argParser(Number) : option;
}
