import { LeaseholdError } from '../../shared/errors.ts';
import { createBatchCall } from '../../shared/jobs/batch/batch-call.ts';
import type { BatchCall } from '../../shared/jobs/batch/batch-call.ts';
import { newJobOf } from '../../shared/jobs/define-job.ts';
import type { Enqueue, InputOf, Job } from '../../shared/jobs/define-job.ts';
import { handlerOf } from '../../shared/jobs/handler-of.ts';
import type { HandlerContext } from '../../shared/jobs/handler.ts';
import type { Env, JobContext } from '../../shared/jobs/job-context.ts';
import type { Log } from '../../shared/ports.ts';
import type { NewJob } from '../../shared/queue/jobs/new-job.ts';
import { openTransactionOf } from '../../shared/transaction/open-transaction.ts';
import { webClock } from '../web-ports.ts';

/** What happened in a test. */
export interface Ran {
  /** What `run` returned. */
  readonly result: unknown;
  /** The jobs that it added. They did not run. */
  readonly enqueued: readonly { readonly type: string; readonly payload: unknown }[];
}

/** What happened in the test of a batch. */
export interface RanBatch extends Pick<Ran, 'enqueued'> {
  /** How each job ended, in the order of the payloads. */
  readonly outcomes: readonly ({ readonly result: unknown } | { readonly error: unknown })[];
}

type AddedJobs = Ran['enqueued'][number][];

/** Parts of what the job gets. A test names only the bindings that the job uses. */
type Given = Partial<Omit<JobContext, 'env'>> & { readonly env?: Partial<Env> };

type ContextArgs<Input> = [Input] extends [undefined]
  ? [payload?: undefined, context?: Given]
  : [payload: Input, context?: Given];

const QUIET: Log = { info: () => undefined, warn: () => undefined, error: () => undefined };

/**
 * Runs a job once, without a database. What the job throws, this throws. There are no retries.
 *
 * @param context replaces parts of what the job gets, such as `env`
 * @example
 * const ran = await runOnce(sendWelcome, { to: 'ada@example.com' }, { env: { MAIL_KEY: 'test' } });
 * expect(ran.enqueued).toEqual([{ type: 'email.tips', payload: { to: 'ada@example.com' } }]);
 */
export async function runOnce<J extends Job>(
  job: J,
  ...[payload, context = {}]: ContextArgs<InputOf<J>>
): Promise<Ran> {
  const enqueued: AddedJobs = [];
  const result = await runInTest(job, await newJobOf(job, [payload]), context, { enqueued });
  return { result, enqueued };
}

/**
 * Calls `runBatch` once, with one job per payload, without a database. It throws only if a payload does not fit the schema.
 *
 * @example const { outcomes } = await runBatchOnce(indexProduct, [{ id: 1 }, { id: 2 }]);
 */
export async function runBatchOnce<J extends Job>(
  job: J,
  payloads: readonly InputOf<J>[],
  context: Given = {},
): Promise<RanBatch> {
  const enqueued: AddedJobs = [];
  const jobs = await Promise.all(payloads.map((payload) => newJobOf(job, [payload])));
  const batchCall = createBatchCall(jobs.map(({ id }) => id));
  const runs = jobs.map(async (one) => {
    try {
      return { result: await runInTest(job, one, context, { enqueued, batchCall }) };
    } catch (error) {
      batchCall.leave(one.id);
      return { error };
    }
  });
  return { outcomes: await Promise.all(runs), enqueued };
}

async function runInTest(
  job: Job,
  { id, payload: stored }: NewJob,
  { env = {}, ...given }: Given,
  { enqueued, batchCall }: { readonly enqueued: AddedJobs; readonly batchCall?: BatchCall },
): Promise<unknown> {
  const enqueue: Enqueue = async (other, ...args) => {
    const added = await newJobOf(other, args);
    enqueued.push({ type: added.type, payload: added.payload });
    return { id: added.id, outcome: 'created', dueAt: new Date(added.dueAt ?? webClock.now()) };
  };
  const { signal } = new AbortController();
  let result: unknown;
  const context: JobContext = {
    signal,
    progress: () => undefined,
    idempotencyKey: id,
    fencingToken: '1',
    attempt: 1,
    note: null,
    lease: { jobId: id, owner: 'test', fencingToken: '1' },
    effect: async (key, run) => await run({ idempotencyKey: `${id}/${key}`, signal }),
    fetch: (url, init) => fetch(url, init),
    timeLeftMs: () => Number.POSITIVE_INFINITY,
    clock: webClock,
    log: QUIET,
    env: env as Env,
    enqueue,
    // The test's own database: there, your changes are committed, and no table of Leasehold is needed.
    finish: async (db, run) => {
      const publish = (): Promise<never> => Promise.reject(noEvents());
      result = await openTransactionOf(db)(async (tx) => await run(tx, enqueue, publish));
    },
    finishBatch: async (sql, queries, end) => {
      await ('batch' in sql ? sql.batch(queries) : sql.transaction([...queries]));
      result = end;
    },
    ...given,
  };
  const handler = handlerOf(job, { extend: () => context });
  const prepared = await handler?.prepare(stored);
  if (prepared?.ok !== true) {
    throw new LeaseholdError('invalid_request', `The job "${job.type}" has no \`run\` function.`);
  }
  const returned: unknown = await prepared.run(
    {
      id,
      queue: job.queue,
      type: job.type,
      headers: {},
      schemaVersion: 1,
      attempt: context.attempt,
      maxAttempts: 1,
      createdAt: new Date(webClock.now()),
    },
    context satisfies HandlerContext,
    batchCall,
  );
  return returned ?? result;
}

function noEvents(): LeaseholdError {
  return new LeaseholdError('invalid_request', 'runOnce has no outbox, so it cannot publish.');
}
