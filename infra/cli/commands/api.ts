/**
 * `leasehold api <call>` exposes every HTTP API call as a command. The commands are derived from the API's definitions, so adding
 * an `operation()` requires no change here.
 *
 * - The call's name becomes the command name: `putQueue` becomes `put-queue`.
 * - Path parameters become arguments: `put-queue <queue>`.
 * - Query and body fields become options: `max_attempts` becomes `--max-attempts`. `--body` accepts all fields as JSON.
 *
 * The command converts each string to its field's type, and reports unknown or missing fields. The service validates the values.
 */
import { InvalidArgumentError, Option } from 'commander';
import type { Command } from 'commander';
import * as z from 'zod';

import { OPERATIONS } from '../../../shared/api/operations.ts';
import type { DescribedCall } from '../../../shared/api/operations.ts';
import { toCallRequest } from '../../../shared/api/calls.ts';
import type { CallName } from '../../../shared/api/calls.ts';
import { connect, LeaseholdApiError, toApiError } from '../../../shared/client/connection.ts';
import { OUTCOME_TEXTS } from '../../../shared/actions/outcomes.ts';
import { sendToEitherSlash } from '../../../shared/lib/either-slash.ts';
import { EventStreamParser } from '../../../shared/lib/event-stream.ts';
import { isJsonObject, parseJsonString } from '../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';
import { didYouMean } from '../../../shared/lib/suggest.ts';
import type { Cli, CliCommand } from '../cli.ts';
import { wholeId } from '../cli.ts';
import { EXIT, usageError } from '../errors.ts';
import { readJsonInput } from '../input.ts';
import { pastTime, several, TIME_HELP } from '../options.ts';
import { facts, printable, printableJson, table } from '../terminal.ts';
import type { Terminal } from '../terminal.ts';

const HELP = `
"leasehold api <call> --help" shows the fields of a call. Pass them as options, or as JSON with --body. An option overrides the
same field in --body.

Examples
  leasehold api list-errors --queue payments
  leasehold api put-queue emails --max-attempts 8 --concurrency null
  leasehold api enqueue-jobs --body @jobs.json --json`;

const JSON_HELP = 'JSON, @file, or - for standard input';

/**
 * Adds a subcommand for each API call, grouped by OpenAPI tag.
 *
 * @param named if this is a call's name, only that call is added, because reading the fields of all
 * takes longer than the request
 */
export function addCalls(api: CliCommand, named?: string): void {
  api.usage('<call> [arguments] [options]').addHelpText('after', HELP);
  api.configureHelp({ showGlobalOptions: true, subcommandTerm: callTerm });
  const only = OPERATIONS.find(({ id }) => dashed(id) === named);
  for (const call of only ? [only] : OPERATIONS)
    addCall(api.commandsGroup(`${call.tag}:`), call, readFields(call));
}

/** Lists the API calls by printing the help for `leasehold api`, or a JSON list with `--json`. */
export function listCalls(cli: Cli, api: CliCommand): void {
  const calls = OPERATIONS.map(({ id, route, summary }) => ({ name: dashed(id), route, summary }));
  cli.print({ calls }, () => `${api.helpInformation()}${HELP}\n`);
}

function addCall(api: CliCommand, call: DescribedCall, fields: readonly Field[]): void {
  const command = api.command(dashed(call.id)).summary(call.summary);
  command.description(`${call.summary}. ${call.description}`);
  const params = Object.keys(call.params ?? {});
  // If a parameter is a job id, name its argument `job`. `command.runs` then accepts a short id for it.
  for (const name of params) {
    const isJob = name === 'id' && /^\/v1\/(jobs|dead-jobs|leases)\//.test(call.path);
    command.argument(`<${isJob ? 'job' : dashed(name)}>`);
  }
  for (const { name, option } of fields) {
    command.addOption(option);
    if (option.isBoolean()) command.addOption(new Option(`--no-${dashed(name)}`).hideHelp());
  }
  if (call.body !== undefined)
    command.option('--body <json>', `the entire request body: ${JSON_HELP}`);
  command.addHelpText('after', helpText(call, command));
  command.runs(async (cli, ...args: unknown[]) => {
    const path = Object.fromEntries(params.map((name, at) => [name, args[at]]));
    const input = { ...(await readInput(cli.terminal, fields, command.opts())), ...path };
    if (typeof input['job'] === 'string') input['job'] = await wholeId(cli, input['job']);
    checkPath(call, path);
    const isJson = Object.values(call.responses).every(({ mediaType }) => mediaType === undefined);
    await (isJson ? sendJson : sendRaw)(cli, call, input);
  });
}

function dashed(name: string): string {
  return name.replaceAll(/_|(?=[A-Z])/g, '-').toLowerCase();
}

/** Formats a command's name and arguments, such as `put-queue <queue>`. */
function callTerm(command: Command): string {
  const args = command.registeredArguments.map((argument) => `<${argument.name()}>`);
  return [command.name(), ...args].join(' ');
}

function helpText({ route, access, example }: DescribedCall, command: CliCommand): string {
  const isOpen = access === 'public' || access === 'any_token';
  const scope = isOpen ? '' : ` The token needs the scope ${[access].flat().join(' or ')}.`;
  const text = `\nCalls ${route}.${scope}`;
  if (example === undefined) return text;
  return `${text}\n\nExample\n  leasehold api ${callTerm(command)} --body '${JSON.stringify(example)}'`;
}

type Schema = z.core.JSONSchema.JSONSchema;

/** A query parameter or a field of the request body. */
interface Field {
  readonly name: string;
  readonly option: Option;
  readonly isRequired: boolean;
  readonly kind: Kind;
  readonly isNullable: boolean;
}

/** How a value is entered on the command line. `texts` is a repeatable option. `time` also accepts `2h` or `yesterday`. */
type Kind = 'text' | 'texts' | 'number' | 'boolean' | 'time' | 'json' | 'job';

function readFields({ query, body }: DescribedCall): Field[] {
  const input = query ?? body;
  if (input === undefined) return [];
  const rules = z.toJSONSchema(input, { io: 'input', unrepresentable: 'any' });
  return Object.entries(rules.properties ?? {}).map(([name, schema]) => {
    const forms = toForms(schema);
    const [form = {}, ...others] = forms.filter(({ type }) => type !== 'null');
    const mixed = name === 'job' ? 'job' : 'json';
    const kind = others.length > 0 ? mixed : toKind(form, query !== undefined);
    const isNullable = forms.some(({ type }) => type === 'null');
    const isRequired = rules.required?.includes(name) === true;
    const help = [
      isRequired && 'required',
      describe(name, kind, form),
      isNullable && 'or null',
      form.default != null && `default: ${JSON.stringify(form.default)}`,
    ];
    const value = kind === 'boolean' ? '' : ` <${kind === 'texts' ? 'text' : kind}>`;
    const option = new Option(`--${dashed(name)}${value}`, help.filter(Boolean).join('; '));
    if (kind === 'texts') option.argParser(several);
    if (kind === 'number') option.argParser((text) => checkNumber(text, isNullable));
    return { name, option, isRequired, kind, isNullable };
  });
}

/** Splits a union schema into its alternatives, each of which has a single type. */
function toForms(schema: Schema | boolean | undefined): Schema[] {
  if (typeof schema !== 'object') return [];
  const { anyOf, ...shared } = schema;
  if (anyOf !== undefined) return anyOf.flatMap((form) => toForms({ ...shared, ...form }));
  return [schema.type].flat().map((type) => ({ ...schema, type }) as Schema);
}

function toKind({ type, format, items }: Schema, isQuery: boolean): Kind {
  if (type === 'integer' || type === 'number') return 'number';
  if (type === 'boolean') return 'boolean';
  // Accept relative times only in query parameters, because `2h` means two hours ago. That suits a filter, but would be
  // misleading in a body field such as `--run-at 2h`.
  if (type === 'string') return format === 'date-time' && isQuery ? 'time' : 'text';
  const takesTexts = !Array.isArray(items) && toForms(items).some((one) => one.type === 'string');
  return takesTexts ? 'texts' : 'json';
}

/** Returns the help text that describes which values a field accepts. */
function describe(name: string, kind: Kind, form: Schema): string | undefined {
  if (kind === 'boolean') return `set to true; for false, use --no-${dashed(name)}`;
  if (kind === 'texts') return 'repeatable';
  if (kind === 'job')
    return 'a job id, or a key as JSON, such as {"queue":"orders","dedup_key":"17"}';
  if (kind === 'time') return TIME_HELP;
  if (kind === 'json') {
    const names = Object.keys(form.properties ?? {});
    return names.length === 0 ? JSON_HELP : `${JSON_HELP}; an object with ${names.join(', ')}`;
  }
  if (form.enum !== undefined) return `one of ${form.enum.join(', ')}`;
  if (form.maximum !== undefined) return `${form.minimum ?? 0} to ${form.maximum}`;
  return form.description ?? form.format;
}

function checkNumber(text: string, isNullable: boolean): string {
  if (/^-?\d+(\.\d+)?$/.test(text) || (isNullable && text === 'null')) return text;
  throw new InvalidArgumentError(`It must be a number${isNullable ? ', or null' : ''}.`);
}

/**
 * Merges `--body` and the individual options into the call's input.
 *
 * @throws {CliError} if a field is unknown, or a required field is missing
 */
async function readInput(
  terminal: Terminal,
  fields: readonly Field[],
  options: Readonly<Record<string, string | string[] | boolean | undefined>>,
): Promise<JsonObject> {
  const { body: text } = options;
  const body = typeof text === 'string' ? await readJsonInput(terminal, '--body', text) : {};
  if (!isJsonObject(body)) throw usageError('--body must be a JSON object.');
  const names = fields.map(({ name }) => name);
  const unknown = Object.keys(body).find((name) => !names.includes(name));
  if (unknown !== undefined) {
    const remedy = didYouMean(unknown, names) || ` Valid fields: ${names.join(', ')}.`;
    throw usageError(`--body has an unknown field "${unknown}".${remedy}`);
  }
  const input = { ...body };
  for (const field of fields) {
    const { name, option, isRequired } = field;
    const value = options[option.attributeName()];
    if (value !== undefined) input[name] = await toValue(terminal, field, value);
    else if (isRequired && !(name in input))
      throw usageError(`This call requires ${option.flags}.`);
  }
  return input;
}

async function toValue(
  terminal: Terminal,
  { name, kind, isNullable }: Field,
  value: string | string[] | boolean,
): Promise<JsonValue> {
  if (isNullable && String(value) === 'null') return null;
  if (typeof value !== 'string') return value;
  if (kind === 'json' || (kind === 'job' && value.startsWith('{')))
    return await readJsonInput(terminal, `--${dashed(name)}`, value);
  if (kind === 'time') return pastTime(value, terminal.now()) ?? null;
  return kind === 'number' ? Number(value) : value;
}

/**
 * Validates path parameters. We can't leave this to the service, because an empty value or `..` changes the URL, and the request
 * would go to another route.
 */
function checkPath({ params = {} }: DescribedCall, path: Readonly<Record<string, unknown>>): void {
  for (const [name, schema] of Object.entries(params)) {
    const problem = schema.safeParse(path[name]).error?.issues[0];
    if (problem !== undefined) throw usageError(`The ${name} ${problem.message}.`);
  }
}

/** Sends a call with the client's retries and idempotency key, and prints its response. */
async function sendJson(cli: Cli, call: DescribedCall, input: object): Promise<void> {
  const { signal, columns } = cli.terminal;
  const { value } = await connect(cli.connection()).send(call.id as CallName, input as never, {
    signal,
  });
  const response = (value ?? {}) as JsonObject;
  // Exit with a nonzero code if the job wasn't changed, so that scripts can detect it.
  const { outcome } = response;
  if ('results' in response && typeof outcome === 'string' && outcome in OUTCOME_TEXTS)
    cli.endWith(outcome === 'not_found' ? EXIT.notFound : EXIT.failed);
  cli.print(response, () => {
    const parsed: unknown = Object.values(call.responses)[0]?.body?.safeParse(response).data;
    const sorted = sortLike(parsed as JsonValue, response) as JsonObject;
    return responseText(sorted, columns) || 'Done.\n';
  });
}

/** Sends a GET whose response isn't JSON. Prints plain text as is, and an event stream as one JSON line per message. */
async function sendRaw(cli: Cli, call: DescribedCall, input: object): Promise<void> {
  const { signal, out } = cli.terminal;
  const { url, authorization } = connect(cli.connection());
  const { path, query = {} } = toCallRequest(call.id as CallName, input);
  const target = new URL(`${url}${path}`);
  for (const [key, value] of Object.entries(query)) target.searchParams.set(key, String(value));
  const init = { headers: await authorization(), redirect: 'manual', signal } as const;
  const response = await sendToEitherSlash(target.href, (to) => fetch(to, init)).catch(
    failConnection,
  );
  const { ok, status, headers, body } = response;
  if (!ok || body === null || !headers.get('content-type')?.startsWith('text/event-stream')) {
    const text = await response.text().catch(failConnection);
    if (!ok) throw toApiError(status, headers, text);
    cli.print({ text }, () => text.split('\n').map(printable).join('\n'));
    return;
  }
  await printEvents(body, out);
}

/** Prints each server-sent event as a line of JSON. */
export async function printEvents(
  body: ReadableStream<Uint8Array<ArrayBuffer>>,
  out: Terminal['out'],
): Promise<void> {
  const parser = new EventStreamParser();
  try {
    for await (const chunk of body.pipeThrough(new TextDecoderStream())) {
      for (const { data, ...message } of parser.push(chunk)) {
        const parsed = parseJsonString(data);
        out(`${printableJson({ ...message, data: parsed.ok ? parsed.value : data }, 0)}\n`);
      }
    }
  } catch (error) {
    failConnection(error);
  }
  if (parser.isInEvent) failConnection(new Error('The stream ended in the middle of a message.'));
}

function failConnection(cause: unknown): never {
  const details = { status: 0, code: 'no_response', cause };
  throw new LeaseholdApiError('The connection failed.', details);
}

/**
 * Puts the fields of `value` in the same order as in `model`, with any extra fields last. Postgres orders JSON keys by length,
 * whereas our schemas list the most important fields, such as the name, first.
 */
function sortLike(model: JsonValue | undefined, value: JsonValue): JsonValue {
  if (Array.isArray(model) && Array.isArray(value)) {
    return value.map((item: JsonValue, at) => sortLike(model[at] as JsonValue, item));
  }
  if (model === undefined || !isJsonObject(model) || !isJsonObject(value)) return value;
  const names = Object.keys({ ...model, ...value });
  return Object.fromEntries(
    names.map((name) => [name, sortLike(model[name], value[name] ?? null)]),
  );
}

/** The table width to use when the output isn't a terminal. */
const DEFAULT_COLUMNS = 160;

/**
 * Formats a response as readable text. Lists of objects come first, each under its name, followed by the remaining fields, one
 * per line.
 */
function responseText(response: JsonObject, width = DEFAULT_COLUMNS): string {
  const lists: string[] = [];
  const rest: Record<string, JsonValue> = {};
  for (const [name, value] of Object.entries(response)) {
    const items = Array.isArray(value) ? value.filter(isJsonObject) : [];
    if (items.length === 0) rest[name] = value;
    else lists.push(`${printable(name)}:\n${listText(items, width)}`);
  }
  return [...lists, facts(flatten(rest))].filter(Boolean).join('\n');
}

/** Formats items as a table, or as one paragraph per item if the table would be too wide. Omits empty fields. */
function listText(items: readonly JsonObject[], width: number): string {
  const rows = items.map((item) => new Map(flatten(item).filter(([, text]) => text !== '')));
  const titles = new Set(rows.flatMap((row) => [...row.keys()]));
  const columns = [...titles].map((title) => ({
    title,
    value: (row: ReadonlyMap<string, string>) => row.get(title),
  }));
  const text = table(columns, rows, undefined);
  if (text.split('\n').every((line) => line.length <= width)) return text;
  return rows.map((row) => facts([...row])).join('\n');
}

/**
 * Flattens an object into pairs of field name and text. The names are escaped, because payload keys are untrusted input.
 *
 * @example flatten({ dead: { count: 2 }, tags: ['a', 'b'] }) // [['dead.count', '2'], ['tags', 'a, b']]
 */
function flatten(object: JsonObject, prefix = ''): [name: string, text: string][] {
  return Object.entries(object).flatMap(([key, value]) => {
    const name = prefix + printable(key);
    if (isJsonObject(value)) return flatten(value, `${name}.`);
    const texts = [value ?? []]
      .flat()
      .map((one) => (typeof one === 'string' ? one : JSON.stringify(one)));
    return [[name, texts.join(', ')]];
  });
}
