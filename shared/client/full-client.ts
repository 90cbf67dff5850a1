/** The client of `leasehold/pull`: that of client.ts, with the parts that do not fit into its 5 KB. */
import type { Middleware } from '../handlers/context.ts';
import type { JobResult, ResultOptions } from '../jobs/job-status.ts';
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
  /** Middleware, outermost first. `enqueue` hooks see each new job, and `run` hooks the jobs of `work`. */
  readonly use?: readonly Middleware[];
  /** A logger, such as `console`, for errors that an `enqueue` hook throws after its job was written. Default: no log. */
  readonly logger?: Logger;
}

/** A client that also waits for results. Its payloads and results may hold a `Date`, `BigInt`, `Map`, `Set` or `Uint8Array`. */
export interface FullClient<App = AnyApp> extends Client<App, 'stored'> {
  /**
   * Waits for a job to finish, and returns its result. The token needs the scope `read`.
   *
   * @param job the return value of `enqueue`, a key or an id. To get a typed result for an id, pass the job's type first
   * @throws {JobFailedError | ResultTimeoutError | LeaseholdError} as `jobs.result` does. Import them from `leasehold`
   * @example const { url } = await client.result(await client.enqueue('report.build', { month }), { timeout: '20 s' });
   */
  result<Type extends JobType<App>>(
    job: TypedKey<Type>,
    options?: ResultOptions,
  ): Promise<JobResult<JobOfType<AppJob<App>, Type>>>;
  result<J = unknown>(job: ClientJobRef<App, J>, options?: ResultOptions): Promise<JobResult<J>>;
  result<Type extends JobType<App>>(
    type: Type,
    id: string,
    options?: ResultOptions,
  ): Promise<JobResult<JobOfType<AppJob<App>, Type>>>;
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
