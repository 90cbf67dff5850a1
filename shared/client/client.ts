/**
 * The HTTP client. This file's `createClient` is exported from `leasehold/client`, which must stay within 5 KB and therefore
 * supports only plain JSON. full-client.ts builds the `leasehold/pull` client by passing different `Parts` to `buildClient`.
 */
import { PUBLIC_CALLS } from '../api/routes.ts';
import type { Job } from '../handlers/define-job.ts';
import type { Enqueued, JobInput, PayloadArgs } from '../jobs/enqueue.ts';
import { isIdRef, toJobStatus } from '../jobs/job-status.ts';
import type {
  ActionResult,
  CancelOptions,
  CancelOutcome,
  JobDetails,
  SentResult,
  JobStatus,
  SingleResult,
} from '../jobs/job-status.ts';
import { toJobFields } from '../jobs/options.ts';
import type { EnqueueOptions } from '../jobs/options.ts';
import type { JsonValue } from '../lib/json.ts';
import { MAX_WAIT_SECONDS } from '../lib/limits.ts';
import { isUuid } from '../lib/names.ts';
import { toSeconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import type { JsonForm, PayloadFields } from '../lib/values.ts';
import { createNonce } from '../lib/web-ports.ts';
import type { SignalOutcome } from '../steps/types.ts';
import { connectWith, createApi, orOn } from './connection.ts';
import type {
  ApiClient,
  ApiInput,
  ApiResult,
  ClientOptions,
  Connected,
  Connection,
} from './connection.ts';

/**
 * Lets another service add and track jobs, the way `jobs` does inside the app. Functions such as `work` and `followLog` take the
 * client as their first argument.
 *
 * @template Values `'json'` if payloads and results are plain JSON, or `'stored'` if they can also contain types such as `Date`
 */
export interface Client<App = AnyApp, Values extends ValueKind = 'json'> extends Connected {
  /**
   * Atomically adds up to 10,000 jobs (at most 4 MiB) in one request. Returns the results in input order.
   *
   * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
   * @example await client.enqueue([{ type: 'email.welcome', payload: { to }, delay: '10 min' }]);
   */
  enqueue(jobs: ListOfJobsOrTypeWithPayload<App, Values>): Promise<Enqueued[]>;
  /**
   * Adds one job.
   *
   * @throws {LeaseholdApiError}
   * @example await client.enqueue('email.welcome', { to: 'ada@example.com' }, { delay: '10 min' });
   */
  enqueue<Type extends JobType<App>, Payload = unknown>(
    type: Type,
    ...args: EnqueueArgs<App, Type, Values, Payload>
  ): Promise<Enqueued<JobOfType<AppJob<App>, Type>>>;
  /**
   * Reads a job with its state, attempts, progress and result. Returns undefined if there is no such job.
   *
   * @param options.wait how long to wait for the job to finish before returning, up to `'20 s'`. Default: doesn't wait
   * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
   */
  get<Type extends JobType<App>>(
    job: TypedKey<Type>,
    options?: { readonly wait?: Duration },
  ): Promise<Status<SentResult<JobOfType<AppJob<App>, Type>>, Values> | undefined>;
  get<J = unknown>(
    job: ClientJobRef<App, J>,
    options?: { readonly wait?: Duration },
  ): Promise<Status<SentResult<J>, Values> | undefined>;
  get<Type extends JobType<App>>(
    type: Type,
    id: string,
    options?: { readonly wait?: Duration },
  ): Promise<Status<SentResult<JobOfType<AppJob<App>, Type>>, Values> | undefined>;
  /**
   * Cancels one or more jobs and their descendants. Running jobs are asked to stop. To cancel by filter, use `api.cancelJobs`.
   *
   * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
   */
  cancel(job: ClientJobRef<App>, options?: CancelOptions): Promise<SingleResult<CancelOutcome>>;
  cancel(
    jobs: readonly ClientJobRef<App>[],
    options?: CancelOptions,
  ): Promise<ActionResult<CancelOutcome>>;
  /**
   * Sends a signal to a job. The outcome is `buffered` if the job isn't waiting for it yet.
   *
   * @param options.id a UUID. If your code repeats the call with the same id, the job gets the signal only once
   * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
   * @example await client.sendSignal({ queue: 'orders', dedupKey: 'order-17' }, 'accepted', { by: 'ada' });
   */
  sendSignal<Payload>(
    job: ClientJobRef<App>,
    name: string,
    payload?: Payload & Sendable<Payload, Values>,
    options?: { readonly id?: string },
  ): Promise<SingleResult<SignalOutcome>>;
  /**
   * Starts all jobs that are due. If you add jobs in plain SQL, call this after you commit.
   *
   * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
   */
  wake(): Promise<void>;
  /** A method for each public operation of the HTTP API. */
  readonly api: ApiClient;
}

/**
 * Creates a client for an app that runs Leasehold. It uses the types of the app's jobs without importing their code.
 *
 * Payloads and results are plain JSON. For a `Date`, `BigInt`, `Map`, `Set` or bytes, and for `result` and middleware, import
 * `createFullClient` from `leasehold/pull`.
 *
 * When a request gets no response, the client retries it with backoff and jitter. Writes are safe to retry, because the service
 * deduplicates them by job id, claim id, fencing token or `Idempotency-Key`.
 *
 * @example
 * import type { jobs } from '@shop/jobs';
 * const client = createClient<typeof jobs>({ url: 'https://shop.example.com/leasehold', token });
 * await client.enqueue('email.welcome', { to: 'ada@example.com' });
 */
export function createClient<App = AnyApp>(options: ClientOptions): Client<App> {
  return buildClient(connectWith(options, PUBLIC_CALLS), {
    encode: encodeJson,
    toStatus: (job) => toJobStatus(job, (value) => value),
    add: (jobs, store) => store(jobs),
  });
}

/** The functions that `createClient` and `createFullClient` implement differently. */
interface Parts {
  readonly encode: (payload: unknown) => PayloadFields;
  readonly toStatus: (job: ApiResult<'getJob'>) => JobStatus;
  /** Adds the jobs by passing all of them to a single `store` call. */
  readonly add: <Added>(
    jobs: readonly NewJob[],
    store: (jobs: readonly NewJob[]) => Promise<Added>,
  ) => Promise<Added>;
}

export function buildClient<App, Values extends ValueKind>(
  connection: Connection,
  { encode, toStatus, add }: Parts,
): Client<App, Values> {
  const { send, ids } = connection;
  /** Builds a job's request body. The client generates the job id, so that a retried request can't add a duplicate. */
  const toNewJob = ({ type, payload, ...options }: Request): NewJob => {
    const { id = ids.uuidv7(), delay_ms: delayMs, ...fields } = toJobFields(options);
    return {
      ...fields,
      id,
      nonce: createNonce(),
      type,
      ...encode(payload ?? null),
      delay_seconds: delayMs && delayMs / 1000,
    } as NewJob;
  };
  return {
    enqueue: async (what: string | readonly Request[], ...[payload, options]: unknown[]) => {
      if (typeof what === 'string') {
        const { value } = await add(
          [toNewJob({ ...(options as object), type: what, payload })],
          ([job]) => send('enqueueJob', job as NewJob),
        );
        return toEnqueued(value) as never;
      }
      if (what.length === 0) return [] as never;
      const { value } = await add(what.map(toNewJob), (jobs) =>
        send('enqueueJobs', { jobs: jobs as NewJob[] }),
      );
      return value.jobs.map(toEnqueued) as never;
    },
    get: async (job: Ref, second?: string | GetOptions, third?: GetOptions) => {
      const isTyped = typeof second === 'string';
      const id = isTyped ? second : await findId(connection, job);
      const seconds = toSeconds((isTyped ? third : second)?.wait);
      const found = isUuid(id) && (await readJob(connection, id, seconds));
      // Treat a job of a different type as not found, because its result wouldn't match the declared return type.
      return (found && (!isTyped || found.type === job) ? toStatus(found) : undefined) as never;
    },
    cancel: async (
      job: Ref | readonly Ref[],
      { unlessStarted, skipUndos, ...same }: CancelOptions = {},
    ) => {
      const named = Array.isArray(job) ? { jobs: job.map(toRef) } : { job: toRef(job as Ref) };
      if (named.jobs?.length === 0) return { count: 0, results: [] } as never;
      return toResult(
        await send('cancelJobs', {
          ...same,
          ...named,
          unless_started: unlessStarted,
          skip_undos: skipUndos,
        }),
      );
    },
    sendSignal: async (job, name, payload, { id = ids.uuidv7(), ...same } = {}) => {
      const signal = { name, ...(payload !== undefined && encode(payload)), signal_id: id };
      return toResult(await send('signalJob', { ...same, job: toRef(job), ...signal }));
    },
    wake: async () => {
      await send('wake', {}, { maxAttempts: 2 });
    },
    api: createApi(connection, PUBLIC_CALLS),
    '~connection': connection,
  };
}

/** @internal Resolves a job reference to a job id. Returns `''` if no job has the given key. */
export async function findId(
  { send }: Connection,
  job: Ref,
  signal?: AbortSignal,
): Promise<string> {
  const ref = toRef(job);
  if (typeof ref === 'string') return ref;
  return (await orOn('not_found', undefined, send('findJob', ref, { signal })))?.value.id ?? '';
}

/** @internal Fetches a job. The server waits up to `seconds` for the job to finish before it responds. */
export async function readJob(
  { send }: Connection,
  id: string,
  seconds = 0,
  signal?: AbortSignal,
): Promise<ApiResult<'getJob'> | undefined> {
  const wait = Math.min(MAX_WAIT_SECONDS, seconds) || undefined;
  return (await orOn('not_found', undefined, send('getJob', { id, wait }, { signal })))?.value;
}

/** Refers to a job by id or by key, like `JobRef`. The job's type is a string here, because a client has no job definitions. */
export type ClientJobRef<App, J = unknown> =
  | string
  | Pick<Enqueued<J>, 'id' | '~job'>
  | { readonly queue: string; readonly dedupKey: string }
  | TypedKey<JobType<App>>;

export type TypedKey<Type> = { readonly job: Type } & (
  { readonly dedupKey: string } | { readonly debounceKey: string } | { readonly uniqueKey: string }
);

export type Ref =
  | string
  | Partial<Record<'id' | 'job' | 'queue' | 'dedupKey' | 'debounceKey' | 'uniqueKey', string>>;

function toRef(ref: Ref): ApiInput<'signalJob'>['job'] {
  if (typeof ref === 'string') return ref;
  if (isIdRef(ref)) return ref.id;
  // Send every field, so that the API can reject unknown or empty ones. We replace undefined with '', because JSON would silently
  // drop the field, and the API would never see the mistake.
  return Object.fromEntries(
    Object.entries(ref).map(([name, value]) => [
      name === 'job' ? 'type' : name.replace('Key', '_key'),
      value ?? '',
    ]),
  );
}

/** Converts the response's nulls to undefined, which is how the TypeScript API represents a missing id. */
function toResult({ value }: { readonly value: ApiResult<'signalJob'> }): never {
  return JSON.parse(JSON.stringify(value), (_key, field: unknown) => field ?? undefined) as never;
}

type GetOptions = { readonly wait?: Duration };
type NewJob = ApiInput<'enqueueJob'>;
type Request = UntypedOptions & { readonly type: string; readonly payload?: unknown };

/**
 * Rejects values that JSON can't represent, such as a `Map` or `Set`, which would silently become `{}`. Maps, sets, bytes and
 * `BigInt`s are detected by their `Symbol.toStringTag`, which plain values don't have.
 */
function encodeJson(payload: unknown): PayloadFields {
  JSON.stringify(payload, (_key, value?: { [Symbol.toStringTag]?: string } | null) => {
    const tag =
      value instanceof Error || value instanceof RegExp
        ? value.constructor.name
        : value?.[Symbol.toStringTag];
    if (tag) throw new TypeError(`${tag} is not JSON: use createFullClient from leasehold/pull.`);
    return value;
  });
  return { payload: payload as JsonValue };
}

function toEnqueued<J>({ id, outcome, run_at: runAt }: ApiResult<'enqueueJob'>): Enqueued<J> {
  return { id, outcome, runAt: new Date(runAt) };
}

/** The default type argument of `createClient`. Pass `typeof jobs` instead to get your app's job types. */
export interface AnyApp {
  readonly '~jobs'?: readonly Job[];
}

/** The options for adding a job without a typed definition. */
export interface UntypedOptions extends EnqueueOptions {
  /** The queue to add the job to. Default: the queue in the deployed job definition, or else a queue named after the job's type. */
  readonly queue?: string;
}

export type AppJob<App> = App extends { readonly '~jobs'?: infer List }
  ? Exclude<List, undefined> extends readonly (infer J extends Job)[]
    ? J
    : never
  : never;

/** The names of an app's job types, such as `'email.welcome'`. */
export type JobType<App> = AppJob<App>['type'];

export type JobOfType<J extends Job, Type> = J extends Job
  ? Type extends J['type']
    ? J
    : never
  : never;
type IsAny<Value> = 0 extends 1 & Value ? true : false;

type ValueKind = 'json' | 'stored';
/** To stay small, `leasehold/client` leaves out a job's details. Use `api.getJob` to read them. */
type Status<Result, Values> = Values extends 'json'
  ? JobStatus<JsonForm<Result>>
  : JobDetails<Result>;
export type Sendable<Value, Values> = Values extends 'json' ? JsonOnly<Value> : Value;

/** Rejects values that JSON can't represent, with a compiler error that says what to do. */
export type JsonOnly<Value> = Value extends JsonValue
  ? Value
  : Value extends Date | bigint | Uint8Array | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>
    ? { 'This is not JSON: use createFullClient from leasehold/pull': never }
    : Value extends readonly (infer Item)[]
      ? Item[] extends Value
        ? readonly JsonOnly<Item>[]
        : { [Key in keyof Value]: JsonOnly<Value[Key]> }
      : Value extends object
        ? { [Key in keyof Value]: JsonOnly<Value[Key]> }
        : Value;

/**
 * The payload and options arguments of `enqueue`. If the job has no typed definition, any payload that the client can send is
 * accepted.
 */
export type EnqueueArgs<App, Type, Values = 'json', Payload = unknown> =
  IsAny<JobInput<JobOfType<AppJob<App>, Type>>> extends true
    ? [payload?: Payload & Sendable<Payload, Values>, options?: UntypedOptions]
    : PayloadArgs<Sendable<JobInput<JobOfType<AppJob<App>, Type>>, Values>>;

type RequestFor<J extends Job, Values> = J extends Job
  ? { readonly type: J['type'] } & (IsAny<JobInput<J>> extends true
      ? { readonly payload?: unknown } & UntypedOptions
      : [JobInput<J>] extends [undefined]
        ? { readonly payload?: undefined } & EnqueueOptions
        : { readonly payload: Sendable<JobInput<J>, Values> } & EnqueueOptions)
  : never;

/**
 * This type's name is meant to be read in compiler errors. If you forget the payload in `enqueue(type, payload)`, the compiler
 * tries the one-argument overload, which takes a list, and prints this name.
 */
type ListOfJobsOrTypeWithPayload<App, Values extends ValueKind> = readonly ClientJobRequest<
  App,
  Values
>[];

/** An item in the list that you pass to `enqueue`, with the job's type, payload and options. */
export type ClientJobRequest<App, Values = 'json'> = RequestFor<AppJob<App>, Values>;
