/** Shared code for all commands: the `Cli` context, the command class, pagination, short ids and typo detection. */
import { Command } from 'commander';
import type { Option } from 'commander';

import type { CallName } from '../../shared/api/calls.ts';
import { CALLS } from '../../shared/api/routes.ts';
import { withoutStep } from '../../shared/jobs/states.ts';
import { createClient } from '../../shared/client/client.ts';
import type { Client } from '../../shared/client/client.ts';
import { connect, createApi, LeaseholdApiError } from '../../shared/client/connection.ts';
import type { ApiClient, ClientOptions } from '../../shared/client/connection.ts';
import { DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE } from '../../shared/lib/limits.ts';
import { findConnection } from './connection.ts';
import type { Connection, ConnectionOptions } from './connection.ts';
import { didYouMean } from '../../shared/lib/suggest.ts';
import { CliError, EXIT, notFound, rejected, usageError } from './errors.ts';
import { readSettings } from './settings.ts';
import type { Settings } from './settings.ts';
import { painter, printable, printableJson, table } from './terminal.ts';
import type { Column, Paint, Terminal } from './terminal.ts';

/** Options that every command accepts. */
export interface GlobalOptions extends ConnectionOptions {
  readonly envFile?: string;
  readonly json?: boolean;
  /** False if `--no-color` was passed. */
  readonly color?: boolean;
}

/** The context that is passed to a command's action. */
export interface Cli {
  readonly terminal: Terminal;
  readonly settings: Settings;
  readonly json: boolean;
  readonly paint: Paint;
  readonly connection: () => Connection;
  readonly client: () => CliClient;
  /** Prints the string that `text` returns. With `--json`, prints `value` as JSON instead. */
  readonly print: (value: unknown, text: () => string) => void;
  /** Prints `rows` as a table, or the message `none` if there are no rows. With `--json`, prints `value` instead. */
  readonly rows: <Row>(
    value: unknown,
    columns: readonly Column<Row>[],
    rows: readonly Row[],
    none: string,
  ) => void;
  /** Prints a line to standard error. Does nothing with `--json`. */
  readonly note: (text: string) => void;
  /** Sets the command's exit code without throwing an error. */
  readonly endWith: (code: number) => void;
}

/** A client that can also make the API's internal calls. */
export interface CliClient extends Client {
  readonly api: ApiClient<CallName>;
}

export function createCliClient(options: ClientOptions): CliClient {
  return { ...createClient(options), api: createApi(connect(options), CALLS) };
}

export function openCli(
  terminal: Terminal,
  options: GlobalOptions,
  endWith: (code: number) => void,
): Cli {
  const json = options.json === true;
  const write = (value: unknown): void => terminal.out(`${printableJson(value)}\n`);
  const settings = readSettings(terminal, options.envFile);
  const connection = (): Connection =>
    findConnection({ ...terminal, env: settings.variables }, options);
  return {
    note: (text) => {
      if (!json) terminal.err(`${text}\n`);
    },
    terminal,
    settings,
    json,
    paint: painter(usesColour(terminal, options, 'out')),
    connection,
    client: () => createCliClient(connection()),
    print: (value, text) => {
      if (json) write(value);
      else terminal.out(text());
    },
    rows: (value, columns, rows, none) => {
      if (json) write(value);
      else if (rows.length === 0) terminal.err(`${none}\n`);
      else terminal.out(table(columns, rows, terminal.columns));
    },
    endWith,
  };
}

/** True if the stream is a terminal, unless NO_COLOR (https://no-color.org), `--no-color` or `--json` is set. */
export function usesColour(
  { colours, env }: Terminal,
  options: GlobalOptions,
  stream: 'out' | 'err',
): boolean {
  return colours[stream] && options.color !== false && !env['NO_COLOR'] && options.json !== true;
}

/** Adds commands to the program. */
export type Register = (program: CliCommand) => void;

/** A Commander command that passes a `Cli` to its action. Its subcommands do the same. */
export class CliCommand extends Command {
  readonly #open: (options: GlobalOptions) => Cli;

  constructor(name: string | undefined, open: (options: GlobalOptions) => Cli) {
    super(name);
    this.#open = open;
  }

  override createCommand(name?: string): CliCommand {
    return new CliCommand(name, this.#open);
  }

  /**
   * Adds an option, and makes it an error to pass that option twice, unless it is a repeatable option. By default, Commander
   * keeps only the last value, so `cancel --tag a --tag b` would silently drop a filter.
   */
  override addOption(option: Option): this {
    let count = 0;
    return super.addOption(option).on(`option:${option.name()}`, () => {
      count += 1;
      const collects = typeof this.getOptionValue(option.attributeName()) === 'object';
      if (count > 1 && option.required && !collects)
        throw usageError(`--${option.name()} can only be specified once.`);
    });
  }

  /**
   * Sets the command's action, which receives the `Cli`, the command's arguments and then its options. If the first argument is
   * named `job`, a short id or a key is first resolved to the full job id. With `takesKey`, keys are passed through unchanged, so
   * that the action can call `parseJob` itself.
   */
  runs<Args extends unknown[]>(
    action: (cli: Cli, ...args: Args) => Promise<void>,
    { takesKey = false } = {},
  ): this {
    return this.action(async (...args: Args) => {
      const cli = this.#open(this.optsWithGlobals());
      if (this.registeredArguments[0]?.name() === 'job' && typeof args[0] === 'string') {
        const job = parseJob(args[0]);
        if (typeof job === 'string') args[0] = await wholeId(cli, job);
        else if (!takesKey) args[0] = (await cli.client().api.findJob(job)).id;
      }
      await action(cli, ...args);
    });
  }
}

export const JOB_HELP = `a job id, or a key such as '{"type":"remind","dedup_key":"42"}'`;

/** Parses a job key given as JSON, and leaves validation to the service. A job id is returned unchanged. */
export function parseJob(text: string): string | Record<string, string> {
  try {
    return text.startsWith('{') ? (JSON.parse(text) as Record<string, string>) : text;
  } catch {
    throw usageError(`The key is not valid JSON. Pass ${JOB_HELP}.`);
  }
}

export interface PageOptions {
  readonly limit?: number;
  readonly cursor?: string;
  readonly all?: boolean;
  /** The maximum number of pages to read, even if they hold fewer than `limit` items. Ignored if `all` is set. */
  readonly maxRequests?: number;
}

interface Page<Item> {
  readonly items: readonly Item[];
  /** The cursor for the next page, or null if this is the last page. */
  readonly cursor: string | null;
}

/** Reads pages until it has the requested number of items. Continues after a short page, because more may follow. */
export async function readPages<Item>(
  { limit = DEFAULT_PAGE_SIZE, cursor: from, all, maxRequests = Infinity }: PageOptions,
  read: (limit: number, cursor: string | undefined) => Promise<Page<Item>>,
): Promise<Page<Item>> {
  const wanted = all === true ? Infinity : limit;
  const items: Item[] = [];
  let cursor: string | null | undefined = from;
  let requests = 0;
  do {
    requests += 1;
    const page: Page<Item> = await read(
      Math.min(MAX_PAGE_SIZE, wanted - items.length),
      cursor ?? undefined,
    );
    items.push(...page.items);
    ({ cursor } = page);
  } while (cursor !== null && items.length < wanted && (all === true || requests < maxRequests));
  return { items, cursor };
}

const SHORT_ID = /^[0-9a-f]{8}$/i;
const MAX_REQUESTS = 500;
/** Limits the search for a second job with the same short id to about two seconds. */
const MAX_REQUESTS_AFTER_MATCH = 20;

/**
 * Resolves a short id (the last 8 characters, as shown in the dashboard) to the full job id, searching the newest jobs first. Any
 * other text is returned unchanged.
 *
 * @throws {CliError} if no job matches, or if more than one does
 */
export async function wholeId(cli: Cli, text: string): Promise<string> {
  if (!SHORT_ID.test(text)) return text;
  const search = text.toLowerCase();
  const { api } = cli.client();
  const read = async (_: number, cursor: string | undefined) => {
    const page = await api
      .listJobs({ search, cursor, limit: MAX_PAGE_SIZE })
      .catch(explainRejection);
    // Keep only matches on the id, because the search also matches tags and payloads.
    const ids = page.jobs.map(({ id }) => id).filter((id) => id.endsWith(search));
    return { items: ids, cursor: page.next_cursor };
  };
  const { items, cursor } = await readPages({ limit: 1, maxRequests: MAX_REQUESTS }, read);
  const [id] = items;
  if (id === undefined) throw notFound(`job ${text}`, 'For an old job, use the full id.');
  const older =
    cursor === null
      ? { items: [], cursor }
      : await readPages({ limit: 1, cursor, maxRequests: MAX_REQUESTS_AFTER_MATCH }, read);
  const all = [...items, ...older.items];
  if (all.length > 1) {
    throw rejected('ambiguous_id', `Several ids end with ${text}. Use one of: ${all.join(', ')}`);
  }
  if (older.cursor !== null) cli.note(`Using the newest job with this short id: ${printable(id)}`);
  return id;
}

/**
 * Rethrows a rejected search with a clearer message. Searching requires the `read` scope, and a token that is restricted to
 * several queues must also specify which queue to search.
 */
function explainRejection(error: unknown): never {
  if (!(error instanceof LeaseholdApiError)) throw error;
  if (error.code !== 'forbidden' && error.code !== 'invalid_request') throw error;
  throw rejected('forbidden', 'This token cannot search for a short id. Use the full id.');
}

interface NamedFilter {
  readonly queue?: string;
  readonly error?: string;
}

/**
 * Looks for typos in a filter that matched nothing. Otherwise the user might conclude that there are no such jobs.
 *
 * @throws {CliError} if the queue doesn't exist, or if the error code is unknown but resembles a known code
 */
export async function rejectTypos(cli: Cli, { queue, error }: NamedFilter): Promise<void> {
  const { api } = cli.client();
  // Skip the check if the lookup fails, as it does when the token lacks the "read" scope.
  if (queue !== undefined && (await api.getQueue({ queue }).catch(() => null)) === undefined) {
    const names = (await api.listQueues({ limit: MAX_PAGE_SIZE })).queues.map(({ name }) => name);
    const message = `There is no queue "${queue}".${didYouMean(queue, names)}`;
    throw new CliError(message, EXIT.notFound, 'not_found');
  }
  if (error === undefined) return;
  const known = await api.listErrors({ queue, range: '7d' }).catch(() => undefined);
  const codes =
    known?.groups.flatMap(({ fingerprint }) => [withoutStep(fingerprint), fingerprint]) ?? [];
  const suggestion = codes.includes(error) ? '' : didYouMean(error, codes);
  if (suggestion === '') return;
  throw new CliError(`No job has the error "${error}".${suggestion}`, EXIT.notFound, 'not_found');
}

export const ERROR_HELP =
  'a fingerprint from "leasehold api list-errors", or a few words from the error message';

/**
 * Resolves the value of `--error` to a fingerprint, which is the id shared by all errors of the same kind. If the value has
 * several words, we search for it in error messages. A single word is taken to be an error code, and is returned unchanged.
 * Otherwise a script that filters by the code `timeout` could act on unrelated errors that merely mention that word.
 *
 * @throws {CliError} unless the words match exactly one kind of error
 */
export async function findFingerprint(
  cli: Cli,
  { queue, type, error }: NamedFilter & { readonly type?: string },
): Promise<string | undefined> {
  if (error === 'handler_error') {
    throw usageError(
      '"handler_error" matches every error that has no code. Choose a specific error from: leasehold api list-errors',
    );
  }
  if (!error?.includes(' ')) return error;
  const { groups } = await cli.client().api.listErrors({ queue, type, range: '7d' });
  if (groups.some(({ fingerprint }) => [fingerprint, withoutStep(fingerprint)].includes(error)))
    return error;
  const fitting = new Map(
    groups
      .filter(({ sample }) => sample.message.toLowerCase().includes(error.toLowerCase()))
      .map(({ fingerprint, sample }) => [fingerprint, sample.message]),
  );
  if (fitting.size === 1) return [...fitting.keys()][0];
  if (fitting.size === 0) throw notFound(`error with "${error}"`, 'See: leasehold api list-errors');
  const choices = [...fitting]
    .slice(0, 5)
    .map(([id, message]) => `${id} (${message.slice(0, 80)})`);
  throw usageError(
    `"${error}" matches ${fitting.size} errors. Use one of these fingerprints: ${choices.join(', ')}`,
  );
}
