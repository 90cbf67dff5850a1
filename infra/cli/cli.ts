/** What every command works with: the `Cli`, the class of commands, paged lists, short ids and misspelt names. */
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
import { painter, printable, printableJson, table } from './terminal.ts';
import type { Column, Paint, Terminal } from './terminal.ts';

/** Options of every command. */
export interface GlobalOptions extends ConnectionOptions {
  readonly json?: boolean;
  /** False after `--no-color`. */
  readonly color?: boolean;
}

/** What the action of a command works with. */
export interface Cli {
  readonly terminal: Terminal;
  readonly json: boolean;
  readonly paint: Paint;
  readonly connection: () => Connection;
  readonly client: () => CliClient;
  /** Prints the result: with `--json` as JSON, otherwise the result of `text`. */
  readonly print: (value: unknown, text: () => string) => void;
  /** Prints rows as a table, or with `--json` the value. `none` is the message if there are no rows. */
  readonly rows: <Row>(
    value: unknown,
    columns: readonly Column<Row>[],
    rows: readonly Row[],
    none: string,
  ) => void;
  /** Prints a line on standard error, but not with `--json`. */
  readonly note: (text: string) => void;
  /** Sets the exit code of a command that throws no error. */
  readonly endWith: (code: number) => void;
}

/** A client that also has the internal calls of the API. */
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
  const connection = (): Connection => findConnection(terminal, options);
  return {
    note: (text) => {
      if (!json) terminal.err(`${text}\n`);
    },
    terminal,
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

/** Colours are used only on a terminal, and not with NO_COLOR (https://no-color.org), `--no-color` or `--json`. */
export function usesColour(
  { colours, env }: Terminal,
  options: GlobalOptions,
  stream: 'out' | 'err',
): boolean {
  return colours[stream] && options.color !== false && !env['NO_COLOR'] && options.json !== true;
}

/** Adds commands to the program. */
export type Register = (program: CliCommand) => void;

/** A command whose action gets a `Cli`. Its subcommands are of the same class. */
export class CliCommand extends Command {
  readonly #open: (options: GlobalOptions) => Cli;

  constructor(name: string | undefined, open: (options: GlobalOptions) => Cli) {
    super(name);
    this.#open = open;
  }

  override createCommand(name?: string): CliCommand {
    return new CliCommand(name, this.#open);
  }

  /** Commander keeps the last value of a repeated option, so `cancel --tag a --tag b` would ignore a condition. */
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
   * Sets the action of the command. It gets the arguments of the command, and then its options. If the first argument is named
   * `job`, a short id or a key arrives as the whole id. With `takesKey`, a key arrives unchanged, for `parseJob`.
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

/** Reads a key, whose fields the service checks. Returns an id unchanged. */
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
  /** Without `all`, stop after this many pages, even if they had too few items. */
  readonly maxRequests?: number;
}

interface Page<Item> {
  readonly items: readonly Item[];
  /** Where the next page starts; null: this was the last page. */
  readonly cursor: string | null;
}

/** Reads pages until it has as many items as requested. A short page is not always the last one. */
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
/** Looking for a second job with the same short id may take about two seconds. */
const MAX_REQUESTS_AFTER_MATCH = 20;

/**
 * Finds the id that ends with the 8 characters that the dashboard shows, newest jobs first. Returns any other text unchanged.
 *
 * @throws {CliError} if it finds no such job, or several
 */
export async function wholeId(cli: Cli, text: string): Promise<string> {
  if (!SHORT_ID.test(text)) return text;
  const search = text.toLowerCase();
  const { api } = cli.client();
  const read = async (_: number, cursor: string | undefined) => {
    const page = await api
      .listJobs({ search, cursor, limit: MAX_PAGE_SIZE })
      .catch(explainRejection);
    // The search also finds these characters in tags and payloads.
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

/** A search needs the scope `read`. With a token for several queues, it also needs the name of one. */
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
 * Checks a filter that matched nothing. Otherwise a typo would look like good news.
 *
 * @throws {CliError} for an unknown queue, or an unknown error code that is close to a known one
 */
export async function rejectTypos(cli: Cli, { queue, error }: NamedFilter): Promise<void> {
  const { api } = cli.client();
  // A token without the scope "read" cannot check names.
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
 * Returns the fingerprint that `--error` names. A single word is never taken for a part of a message: a script that
 * cancels the code `timeout` must not hit other errors on a day without that code.
 *
 * @throws {CliError} unless the words fit exactly one kind of error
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
