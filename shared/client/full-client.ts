/** The `leasehold/pull` client. It extends client.ts with the features that don't fit in that client's 5 KB budget. */
import type { Middleware } from '../handlers/context.ts';
import type { SentResult, ResultOptions } from '../jobs/job-status.ts';
import { addThrough, pickChain } from '../jobs/middleware.ts';
import { toJobDetails, waitForResult } from '../jobs/result.ts';
import type { ReadJob } from '../jobs/result.ts';
import { guardLogger } from '../lib/guard-logger.ts';
import type { Logger } from '../lib/ports.ts';
import { encodeFields } from '../lib/values.ts';
import { buildClient, findId, readJob } from './client.ts';
import type {
  AnyApp,
  AppJob,
  Client,
  ClientJobRef,
  JobType,
  JobOfType,
  Ref,
  TypedKey,
} from './client.ts';
import { connect } from './connection.ts';
import type { ClientOptions } from './connection.ts';

export interface FullClientOptions extends ClientOptions {
  /** Middleware, outermost first. `enqueue` hooks are called for each new job, and `run` hooks for each job that `work` runs. */
  readonly use?: readonly Middleware[];
  /**
   * A logger, such as `console`, for errors that an `enqueue` hook throws after the job was stored. By default, nothing is
   * logged.
   */
  readonly logger?: Logger;
}

/**
 * A client that can also wait for a job's result. Payloads and results can contain a `Date`, `BigInt`, `Map`, `Set` or
 * `Uint8Array`.
 */
export interface FullClient<App = AnyApp> extends Client<App, 'stored'> {
  /**
   * Waits for a job to finish and returns its result. The token needs the `read` scope.
   *
   * @param job the return value of `enqueue`, a key or an id. To get a typed result for an id, pass the job's type first
   * @throws {JobFailedError | ResultTimeoutError | LeaseholdError} in the same cases as `jobs.result`. Import these classes from
   * `leasehold`
   * @example const { url } = await client.result(await client.enqueue('report.build', { month }), { timeout: '20 s' });
   */
  result<Type extends JobType<App>>(
    job: TypedKey<Type>,
    options?: ResultOptions,
  ): Promise<SentResult<JobOfType<AppJob<App>, Type>>>;
  result<J = unknown>(job: ClientJobRef<App, J>, options?: ResultOptions): Promise<SentResult<J>>;
  result<Type extends JobType<App>>(
    type: Type,
    id: string,
    options?: ResultOptions,
  ): Promise<SentResult<JobOfType<AppJob<App>, Type>>>;
}

/**
 * Creates a client that does everything `createClient` from `leasehold/client` does. It also preserves dates and other types, waits
 * for results, and runs middleware.
 *
 * @example
 * const client = createFullClient<typeof jobs>({ url: 'https://shop.example.com/leasehold', token, use: [tenants] });
 * const { url } = await client.result(await client.enqueue('report.build', { since: new Date(0) }));
 */
export function createFullClient<App = AnyApp>(options: FullClientOptions): FullClient<App> {
  const connection = { ...connect(options), use: options.use };
  const hooks = { hooks: pickChain(options.use, 'enqueue'), log: guardLogger(options.logger) };
  const read: ReadJob = (id, waitMs, signal) =>
    readJob(connection, id, Math.floor(waitMs / 1000), signal);
  return {
    ...buildClient<App, 'stored'>(connection, {
      encode: encodeFields,
      toStatus: toJobDetails,
      add: (jobs, store) => addThrough(hooks, jobs, store),
    }),
    result: async (job: Ref, ...rest: unknown[]) => {
      const id = await findId(connection, job, (rest[0] as ResultOptions | undefined)?.signal);
      return (await waitForResult(connection, read, [id, ...rest])) as never;
    },
  };
}
