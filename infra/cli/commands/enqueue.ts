import type { ApiInput, ApiResult } from '../../../shared/client/connection.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { parseJsonBytes } from '../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';
import { MAX_BATCH_JOBS } from '../../../shared/lib/limits.ts';
import { copyJobFields, toJobFields, withJobOptions } from '../api-options.ts';
import { warnOfUnknownType } from '../cli.ts';
import type { Cli, CliCommand, Register } from '../cli.ts';
import { notFound, usageError } from '../errors.ts';
import { jobText } from '../job-text.ts';
import { namedValues, readInput, readJsonInput, seconds, secondsWithin } from '../options.ts';
import { printable, relativeText } from '../terminal.ts';
import { exitCodeAfterWait, waitForEnd } from './jobs.ts';

interface EnqueueOptions {
  readonly queue?: string;
  readonly id?: string;
  readonly delay?: number;
  readonly runAt?: string;
  readonly wait?: number;
}

type CloneOptions = EnqueueOptions & { readonly set?: Readonly<Record<string, string>> };
type NewJob = ApiInput<'enqueueJob'>;

const MAX_WAIT = 24 * 60 * 60;

const EXAMPLES = `
Examples
  leasehold enqueue email.welcome '{"to":"ada@example.com"}'
  leasehold enqueue report.csv @orders.json --delay 15m --tag nightly
  leasehold enqueue report.csv - --wait 60 --json < orders.json
  leasehold enqueue-batch @jobs.jsonl

Without --id, every call adds a new job. With --id, repeating the command does not add a second one, so a script can run again
safely. The id must be a UUID version 7 that was created today.`;

const CLONE_HELP = `
The new job keeps the queue, tags, keys, headers and options of the old one, unless you pass others. With --set, a field that
holds a text stays a text. Other values are read as JSON if possible.

Example
  leasehold clone 456789ab --set amount=1200 --set customer.email=ada@example.com`;

export const enqueueCommands: Register = (program) => {
  withNewJobOptions(program.command('enqueue'), 'the queue of the type')
    .description('add a job')
    .argument('<type>')
    .argument('[payload]', 'JSON, @file, or - for standard input', 'null')
    .addHelpText('after', EXAMPLES)
    .runs(async (cli, type: string, input: string, options: EnqueueOptions) => {
      const payload = await readJsonInput(cli.terminal, 'The payload', input);
      await addJob(cli, { type, payload }, options);
    });

  withNewJobOptions(program.command('clone'), 'the same queue')
    .description('run a job again as a new job, with the same or an edited payload')
    .argument('<job>', 'its id')
    .argument('[payload]', 'a new payload: JSON, @file, or - for standard input')
    .option(
      '--set <field=value>',
      'change one field of the payload; repeat it for more',
      namedValues,
    )
    .addHelpText('after', CLONE_HELP)
    .runs(async (cli, id: string, input: string | undefined, options: CloneOptions) => {
      const job = await cli.client().api.getJob({ id });
      if (job === undefined) throw notFound(`job ${id}`);
      const base =
        input === undefined ? job.payload : await readJsonInput(cli.terminal, 'The payload', input);
      await addJob(cli, { ...toClone(job), payload: withFields(base, options.set ?? {}) }, options);
    });

  program
    .command('enqueue-batch')
    .description(`add up to ${MAX_BATCH_JOBS} jobs, all or none, from one JSON object per line`)
    .argument('<lines>', '@file, or - for standard input')
    .addHelpText(
      'after',
      `
Each line has the fields of POST /v1/jobs:
  {"type":"email.welcome","payload":{"to":"ada@example.com"}}`,
    )
    .runs(async (cli, input: string) => {
      const jobs = await readJobLines(cli, input);
      const stored = await cli.client().api.enqueueJobs({ jobs });
      const created = stored.jobs.filter(({ outcome }) => outcome === 'created').length;
      const others = stored.jobs.length - created;
      cli.print(stored, () => `${created} created, ${others} existed already\n`);
    });
};

function withNewJobOptions(command: CliCommand, defaultQueue: string): CliCommand {
  command
    .option('--queue <queue>', `default: ${defaultQueue}`)
    .option('--id <uuid>', 'the id of the new job, to make repeats safe')
    .option('--delay <duration>', 'start after this time, such as 90s, 15m or 2h', seconds)
    .option('--run-at <time>', 'start at this time, such as 2030-01-31T12:00:00Z')
    .option('--wait <duration>', 'wait this long for the job to end', secondsWithin(1, MAX_WAIT));
  return withJobOptions(command);
}

async function addJob(cli: Cli, job: NewJob, options: EnqueueOptions): Promise<void> {
  const client = cli.client();
  const { queue, id, delay, runAt } = options;
  const stored = await client.api.enqueueJob({
    ...job,
    ...defined({ queue, id, delay_seconds: delay, run_at: runAt }),
    ...toJobFields(options),
  });
  await warnOfUnknownType(cli, job.type);
  if (options.wait === undefined) {
    cli.print(stored, () => storedText(cli, stored));
    return;
  }
  const ended = await waitForEnd(client, cli.terminal, stored.id, options.wait);
  cli.print(ended, () => jobText(cli, ended));
  cli.endWith(exitCodeAfterWait(ended));
}

function storedText({ terminal }: Cli, job: ApiResult<'enqueueJob'>): string {
  const what = {
    created: 'created',
    exists: 'existed already',
    duplicate: 'not added, because this job has the same dedup key or unique key',
  }[job.outcome];
  return `${job.id}  ${what}; ${printable(job.queue)}, due ${relativeText(job.run_at, terminal.now())}\n`;
}

async function readJobLines({ terminal }: Cli, input: string): Promise<NewJob[]> {
  const lines = new TextDecoder().decode(await readInput(terminal, input)).split('\n');
  const jobs: NewJob[] = [];
  for (const [index, line] of lines.entries()) {
    if (line.trim() === '') continue;
    const job = await readJsonInput(terminal, `Line ${index + 1}`, line);
    // The service checks the fields, and names each invalid one.
    jobs.push(job as unknown as NewJob);
  }
  if (jobs.length === 0) throw usageError('The input contains no jobs.');
  return jobs;
}

/** These headers say where the old job came from. */
const ORIGIN_HEADERS = new Set(['traceparent', 'tracestate', 'parent_id']);

/** The fields that a clone takes over, apart from the payload. */
function toClone(job: Job) {
  const headers = Object.entries(job.headers).filter(([name]) => !ORIGIN_HEADERS.has(name));
  return {
    ...copyJobFields(job),
    queue: job.queue,
    type: job.type,
    headers: Object.fromEntries(headers) as Record<string, string>,
  };
}

/**
 * Changes fields of a payload.
 *
 * @example withFields({ a: { b: 1 } }, { 'a.b': '2' }) // { a: { b: 2 } }
 */
function withFields(payload: JsonValue, fields: Readonly<Record<string, string>>): JsonValue {
  return Object.entries(fields).reduce(
    (value, [path, text]) => withField(value, path.split('.'), text),
    payload,
  );
}

function withField(old: JsonValue, [name, ...rest]: readonly string[], text: string): JsonValue {
  if (name === undefined) {
    const parsed = parseJsonBytes(new TextEncoder().encode(text));
    // A text of digits, such as a postcode, must not become a number.
    return parsed.ok && typeof old !== 'string' ? parsed.value : text;
  }
  if (typeof old !== 'object' || Array.isArray(old)) {
    throw usageError(`Cannot set "${name}": it is not in an object. Pass a whole payload instead.`);
  }
  const fields = (old ?? {}) as JsonObject;
  return { ...fields, [name]: withField(fields[name] ?? null, rest, text) };
}
