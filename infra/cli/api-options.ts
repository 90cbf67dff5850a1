/** The options of commands that create jobs. They derive from the API's schemas, so a new job option needs no edit here. */
import { Option } from 'commander';
import * as z from 'zod';

import * as fields from '../../shared/api/fields.ts';
import { createOptionSchemas } from '../../shared/jobs/options.ts';
import type { CliCommand } from './cli.ts';
import { jsonValue, namedValues, secondsWithin, several, wholeNumber } from './options.ts';

const SCHEMAS = createOptionSchemas(z.array, fields).request;

/** The options of a job, with the field names of the API. */
type JobFields = { [Name in keyof typeof SCHEMAS]?: z.input<(typeof SCHEMAS)[Name]> };

/** The name of each value and a description, for the help. A field without an entry gets a general text. */
const HELP: Readonly<Record<string, readonly [value: string, description: string]>> = {
  priority: ['class', 'which jobs start first'],
  max_attempts: ['n', "instead of the queue's setting"],
  max_unknown_attempts: ['n', 'attempts after unclassified errors'],
  escalate_after: ['n', 'failures until the job needs a person, if the queue allows that'],
  retry_budget_seconds: ['duration', 'start no retry later than this after the first due time'],
  schema_version: ['n', 'schema version of the payload'],
  ordering_key: ['key', 'jobs with the same key run one after another'],
  dedup_key: ['key', 'allow only one unfinished job with this key'],
  on_duplicate: ['what', 'what to do if there is a job with the same --dedup-key'],
  unique_key: ['key', 'add the job only once per type and key'],
  debounce_key: ['key', 'replace the waiting job of this type with this key'],
  debounce_seconds: ['duration', 'with --debounce-key: wait until it is quiet for this long'],
  max_wait_seconds: ['duration', 'with --debounce-key: wait at most this long in all'],
  expires_in_seconds: ['duration', 'cancel the job if it starts later than this after it is due'],
  tags: ['tag', 'a tag to find the job by; repeat it for more'],
  headers: ['name=value', 'a header of the job; repeat it for more'],
  payload_types: ['json', 'values of the payload that are no plain JSON, such as {"at":"Date"}'],
} satisfies { [Name in keyof JobFields]: readonly [string, string] };

const OPTIONS = Object.entries(SCHEMAS).map(
  ([name, schema]) => [name, createOption(name, schema)] as const,
);

/** Adds the options of a job to a command. */
export function withJobOptions(command: CliCommand): CliCommand {
  for (const [, option] of OPTIONS) command.addOption(option);
  return command;
}

/** Picks the options of a job from the values of a command. */
export function toJobFields(values: object): JobFields {
  return pickFields(values, (_, option) => option.attributeName());
}

/** Picks the options of a stored job. With its unique key, a copy would never be added. */
export function copyJobFields(job: object): JobFields {
  return pickFields({ ...job, unique_key: null }, (name) => name);
}

function pickFields(source: object, key: (name: string, option: Option) => string): JobFields {
  const values = new Map<string, unknown>(Object.entries(source));
  const entries = OPTIONS.map(([name, option]) => [name, values.get(key(name, option))] as const);
  return Object.fromEntries(entries.filter(([, value]) => value != null));
}

/**
 * Creates the option for a field. The service checks what the option cannot check.
 *
 * `max_attempts` becomes `--max-attempts`. `retry_budget_seconds` becomes `--retry-budget`, and takes a duration. A list or an
 * object becomes a singular that can be repeated: `--tag`, `--header`.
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
