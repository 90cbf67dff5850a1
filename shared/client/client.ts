import type { Job } from '../jobs/define-job.ts';
import type { Enqueued, JobInput, PayloadArgs } from '../jobs/enqueue.ts';
import type { CancelOutcome, JobResult, JobStatus, ResultOptions } from '../jobs/job-status.ts';
import { addThrough, pickChain } from '../jobs/middleware.ts';
import { toJobFields } from '../jobs/options.ts';
import type { EnqueueOptions } from '../jobs/options.ts';
import type { ReadJob } from '../jobs/result.ts';
import type { JsonValue } from '../lib/json.ts';
import { MAX_WAIT_SECONDS } from '../lib/limits.ts';
import type { Duration } from '../lib/time.ts';
import type { PayloadFields } from '../lib/values.ts';
import type { SignalOutcome } from '../steps/steps.ts';
import { connect, createApi, orOn } from './connection.ts';
import type {
  ApiClient,
  ApiInput,
  ApiResult,
  ClientOptions,
  Connected,
  Connection,
} from './connection.ts';

/**
 * Adds jobs and follows them from another service, as `jobs` does within the app. Functions such as `work` and `followLog` take
 * the client as their first argument.
 */
export interface Client<App = AnyApp> extends Connected {
  /**
   * Adds one job.
   *
   * @throws {LeaseholdApiError}
   * @example await client.enqueue('email.welcome', { to: 'ada@example.com' }, { delay: '10 min' });
   */
  enqueue<Type extends JobType<App>>(
    type: Type,
    ...args: EnqueueArgs<App, Type>
  ): Promise<Enqueued<Named<AppJob<App>, Type>>>;
  /**
   * Adds up to 1,000 jobs in one request: all of them or none. The result has the same order.
   *
   * @example await client.enqueueAll([{ type: 'email.welcome', payload: { to }, delay: '10 min' }]);
   */
  enqueueAll(jobs: readonly ClientJobRequest<App>[]): Promise<Enqueued[]>;
  /**
   * Reads a job with its state, attempts, progress and result. Undefined: there is no such job.
   *
   * @param options.wait waits for the job to end, but at most this long, up to `'20 s'`
   */
  get<J = unknown>(
    job: Enqueued<J> | string,
    options?: { readonly wait?: Duration },
  ): Promise<JobStatus<JobResult<J>> | undefined>;
  get<Type extends JobType<App>>(
    type: Type,
    id: string,
    options?: { readonly wait?: Duration },
  ): Promise<JobStatus<JobResult<Named<AppJob<App>, Type>>> | undefined>;
  /**
   * Waits for a job, and returns what its `run` has returned. The token needs the scope `read`.
   *
   * @param job what `enqueue` has returned, or an id. With a type before it, an id has a typed result too
   * @throws {JobFailedError | ResultTimeoutError | LeaseholdError} as `jobs.result` does. Import them from `leasehold`
   * @example const { url } = await client.result(await client.enqueue('report.build', { month }), { timeout: '20 s' });
   */
  result<J = unknown>(job: Enqueued<J> | string, options?: ResultOptions): Promise<JobResult<J>>;
  result<Type extends JobType<App>>(
    type: Type,
    id: string,
    options?: ResultOptions,
  ): Promise<JobResult<Named<AppJob<App>, Type>>>;
  /** Cancels a job. A running one is asked to stop. With `children`, the same happens to its open children. */
  cancel(
    id: string,
    options?: { readonly reason?: string; readonly children?: boolean },
  ): Promise<CancelOutcome>;
  /**
   * Sends a signal to a job, named by its id or by its queue and dedup key. `buffered`: the job does not wait for it yet.
   *
   * @param options.id a UUID. If your code repeats the call with the same id, the job gets the signal only once
   * @example await client.sendSignal({ queue: 'orders', dedupKey: 'order-17' }, 'accepted', { by: 'ada' });
   */
  sendSignal(
    job: string | { readonly queue: string; readonly dedupKey: string },
    name: string,
    payload?: unknown,
    options?: { readonly id?: string },
  ): Promise<SignalOutcome>;
  /** Starts all work that is due. Call it after the commit when you add jobs by plain SQL. */
  wake(): Promise<void>;
  /** Every call of the HTTP API. */
  readonly api: ApiClient;
}

/**
 * Creates a client of an app that runs Leasehold. It knows the types of the app's jobs, and holds none of their code.
 *
 * When a request gets no response, the client repeats it after a random pause. This is safe for writes too: the service recognises
 * each repeat by a job id, a claim id, a fencing token or an `Idempotency-Key`.
 *
 * @example
 * import type { jobs } from '@shop/jobs';
 * const client = createClient<typeof jobs>({ url: 'https://shop.example.com/leasehold', token });
 * await client.enqueue('email.welcome', { to: 'ada@example.com' });
 */
export function createClient<App = AnyApp>(options: ClientOptions): Client<App> {
  const connection = connect(options);
  const { send } = connection;
  const read: ReadJob = async (id, waitMs, signal) => {
    const wait = Math.min(MAX_WAIT_SECONDS, Math.floor(waitMs / 1000)) || undefined;
    return (await orOn('not_found', undefined, send('getJob', { id, wait }, { signal })))?.value;
  };
  const hooks = pickChain(options.use, 'enqueue');
  return {
    enqueue: async (type, ...[payload, jobOptions]) => {
      const request: Request = { ...jobOptions, type, payload };
      const input = await toRequest(request, connection);
      const { value: added } = await addThrough(hooks, [input], ([job]) =>
        send('enqueueJob', job as ApiInput<'enqueueJob'>, { keyed: false }),
      );
      return toEnqueued(added, request.id);
    },
    enqueueAll: async (requests) => {
      if (requests.length === 0) return [];
      const jobs = await Promise.all(requests.map((request) => toRequest(request, connection)));
      const { value } = await addThrough(hooks, jobs, (all) =>
        send('enqueueJobs', { jobs: [...all] }, { keyed: false }),
      );
      return value.jobs.map((job, at) => toEnqueued(job, requests[at]?.id));
    },
    get: async (...args: unknown[]) => (await (await loadResult()).getStatus(read, args)) as never,
    result: async (...args: unknown[]) =>
      (await (await loadResult()).waitForResult(connection, read, args)) as never,
    cancel: async (id, { reason, children } = {}) => {
      const known = orOn(
        'job_ended',
        'already_ended' as const,
        cancelAll(connection, { id, reason, children }),
      );
      return await orOn('not_found', 'not_found' as const, known);
    },
    sendSignal: async (job, name, payload, { id = connection.ids.uuidv7() } = {}) => {
      const signal = { name, ...(await toPayloadFields(payload)), signal_id: id };
      const call =
        typeof job === 'string'
          ? send('signalJob', { id: job, ...signal })
          : send('signalByKey', { queue: job.queue, dedup_key: job.dedupKey, ...signal });
      return (await orOn('not_found', undefined, call))?.value.outcome ?? 'not_found';
    },
    wake: async () => {
      await send('wake', {}, { maxAttempts: 2 });
    },
    api: createApi(connection),
    '~connection': connection,
  };
}

const loadResult = () => import('../jobs/result.ts');

/** One request cancels up to 1,000 children. */
async function cancelAll(
  { send }: Connection,
  input: ApiInput<'cancelJob'>,
): Promise<CancelOutcome> {
  for (;;) {
    const { value } = await send('cancelJob', input);
    if (value.children?.capped !== true) return value.outcome;
  }
}

type AddedJob = ApiResult<'enqueueJob'>;
type Request = UntypedOptions & { readonly type: string; readonly payload?: unknown };

/** The id is new for each job, so that a repeated request adds the job only once. */
async function toRequest(
  { type, payload, ...options }: Request,
  { ids }: Connection,
): Promise<ApiInput<'enqueueJob'>> {
  const { id = ids.uuidv7(), delay_ms: delayMs, tags, ...fields } = toJobFields(options);
  return {
    ...fields,
    id,
    type,
    ...(await toPayloadFields(payload ?? null)),
    delay_seconds: delayMs && delayMs / 1000,
    tags: tags && [...tags],
  };
}

/** The code for dates and other types loads on first use, because plain JSON does not need it. */
async function toPayloadFields(payload: unknown): Promise<PayloadFields> {
  return isPlain(payload, 0)
    ? { payload: payload as JsonValue }
    : (await import('../lib/values.ts')).encodeFields(payload);
}

/** The depth ends the search in a cycle. */
function isPlain(value: unknown, depth: number): boolean {
  if (Object(value) !== value) return typeof value !== 'bigint';
  return (
    depth < 64 &&
    ((value as object).constructor === Object || Array.isArray(value)) &&
    Object.values(value as object).every((part) => isPlain(part, depth + 1))
  );
}

/** Only this call knows an id that it created. If the job exists, an earlier attempt has created it, and its response was lost. */
function toEnqueued<J>(
  { id, outcome, run_at: runAt }: AddedJob,
  usersId: string | undefined,
): Enqueued<J> {
  const isOurs = outcome === 'exists' && usersId === undefined;
  return { id, outcome: isOurs ? 'created' : outcome, runAt: new Date(runAt) };
}

/** What `createClient` needs of an app: `typeof jobs`. */
export interface AnyApp {
  readonly '~jobs'?: readonly Job[];
}

/** For jobs that no definition describes. */
export interface UntypedOptions extends EnqueueOptions {
  /** Default: the queue of the job's definition in the deployment, otherwise a queue with the name of the type. */
  readonly queue?: string;
}

type AppJob<App> = App extends { readonly '~jobs'?: infer List }
  ? Exclude<List, undefined> extends readonly (infer J extends Job)[]
    ? J
    : never
  : never;

/** The types of an app's jobs, such as `'email.welcome'`. */
export type JobType<App> = AppJob<App>['type'];

type Named<J extends Job, Type> = J extends Job ? (Type extends J['type'] ? J : never) : never;
type IsAny<Value> = 0 extends 1 & Value ? true : false;

/** Payload and options of one job. Without definitions, any payload fits. */
export type EnqueueArgs<App, Type> =
  IsAny<JobInput<Named<AppJob<App>, Type>>> extends true
    ? [payload?: unknown, options?: UntypedOptions]
    : PayloadArgs<JobInput<Named<AppJob<App>, Type>>>;

type RequestFor<J extends Job> = J extends Job
  ? { readonly type: J['type'] } & (IsAny<JobInput<J>> extends true
      ? { readonly payload?: unknown } & UntypedOptions
      : [JobInput<J>] extends [undefined]
        ? { readonly payload?: undefined } & EnqueueOptions
        : { readonly payload: JobInput<J> } & EnqueueOptions)
  : never;

/** One job for `enqueueAll`: its type, its payload and its options. */
export type ClientJobRequest<App> = RequestFor<AppJob<App>>;
