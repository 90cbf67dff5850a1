/**
 * `runOnce` and `runBatchOnce` of `leasehold/testing`: one attempt of a job, without a database and without a worker.
 *
 * The handler gets the real steps, gate and journal of `shared/steps/`. Only their store is in memory, where each wait ends at
 * once. Two checks are stricter than in production, so that a test finds the mistake: `StrictGate` and `watchErrors`.
 */
import { checkOpen, createOpener, isList, sendList } from '../../shared/database/transaction.ts';
import type { NeonHttp } from '../../shared/database/transaction.ts';
import type {
  AttemptContext,
  Env,
  HandlerJob,
  JobContext,
  Middleware,
} from '../../shared/jobs/context.ts';
import type { Publish } from '../../shared/jobs/define-event.ts';
import type { Job } from '../../shared/jobs/define-job.ts';
import { createNewJob } from '../../shared/jobs/enqueue.ts';
import type { Enqueue, JobInput, Returned } from '../../shared/jobs/enqueue.ts';
import { PermanentError } from '../../shared/jobs/errors.ts';
import { addThrough, pickChain } from '../../shared/jobs/middleware.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import { checkPayload, readPayload, toStorableResult } from '../../shared/jobs/payload.ts';
import { deleteQuery, upsertQuery } from '../../shared/jobs/transaction.ts';
import type { Work } from '../../shared/jobs/transaction.ts';
import { createPublication } from '../../shared/jobs/publish.ts';
import { defined } from '../../shared/lib/collections.ts';
import { isKind, LeaseholdError } from '../../shared/lib/errors.ts';
import type { Logger, Timer } from '../../shared/lib/ports.ts';
import { createAsyncStorage, webClock, webTimer } from '../../shared/lib/web-ports.ts';
import { misuse, StepNotDone } from '../../shared/steps/errors.ts';
import { StepGate } from '../../shared/steps/gate.ts';
import { StepJournal, toStepResult } from '../../shared/steps/journal.ts';
import { createSteps } from '../../shared/steps/steps.ts';
import type { EndedChild, StepContext, StepOptions, Steps } from '../../shared/steps/steps.ts';
import { callRun } from '../../shared/worker/attempt.ts';
import { createBatchCall } from '../../shared/worker/batch.ts';
import type { BatchCall } from '../../shared/worker/batch.ts';
import { JobStopped, LeaseLost, thrownEnding } from '../../shared/worker/ending.ts';
import type { Ending } from '../../shared/worker/ending.ts';
import { LocalLease } from '../../shared/worker/lease.ts';
import { openHooks } from '../../shared/worker/run-hooks.ts';
import type {
  LoadedStep,
  StepRecord,
  StepStore,
  StepWrite,
  StepWritten,
  Wait,
} from '../../shared/worker/store.ts';

export interface AddedJob {
  readonly type: string;
  readonly payload: unknown;
  /** Only if it has any. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Only for an event that the job has published. Its listeners are not added. */
  readonly isEvent?: true;
}

/** What the waits of a job get in a test. Sleeps end at once, and so does a wait with a `timeout` that gets nothing. */
interface Replies {
  /** The signals that were sent to the job, in their order. `by` defaults to `'test'`. */
  readonly signals?: readonly {
    readonly signal: string;
    readonly payload?: unknown;
    readonly by?: string;
  }[];
  /** The answers of people, by the name of the step. */
  readonly answers?: Readonly<Record<string, unknown>>;
  /** Says how a child ends. Children do not run. Default: each succeeds without a result. */
  readonly children?: (child: AddedJob) => Partial<Pick<EndedChild, 'state' | 'result' | 'error'>>;
}

/** What happened in a test. */
export interface Ran<Result = unknown> {
  /** What `run` returned. */
  readonly result: Result;
  /** The jobs that it added or spawned, and the events that it published. They did not run. */
  readonly enqueued: readonly AddedJob[];
}

/** What happened in the test of a batch. */
export interface RanBatch extends Pick<Ran, 'enqueued'> {
  /** How each job ended, in the order of the payloads. */
  readonly outcomes: readonly ({ readonly result: unknown } | { readonly error: unknown })[];
}

/**
 * Runs a job once, without a database. What the job throws, this throws. There are no retries.
 *
 * @param context replaces parts of what the job gets, such as `env`, and has the `signals` and `answers` for its waits
 * @example
 * const ran = await runOnce(sendWelcome, { to: 'ada@example.com' }, { env: { MAIL_KEY: 'test' } });
 * expect(ran.enqueued).toEqual([{ type: 'email.tips', payload: { to: 'ada@example.com' } }]);
 */
export async function runOnce<J extends Job>(
  job: J,
  ...[payload, context = {}]: ContextArgs<JobInput<J>>
): Promise<Ran<Returned<J>>> {
  const enqueued: AddedJob[] = [];
  const result = await runInTest(job, await addInTest(job, payload, context), context, {
    enqueued,
  });
  return { result: result as Returned<J>, enqueued };
}

/**
 * Calls `runBatch` once, with one job per payload, without a database. It throws only if a payload does not fit the schema.
 *
 * @example const { outcomes } = await runBatchOnce(indexProduct, [{ id: 1 }, { id: 2 }]);
 */
export async function runBatchOnce<J extends Job>(
  job: J,
  payloads: readonly JobInput<J>[],
  context: TestContext = {},
): Promise<RanBatch> {
  const enqueued: AddedJob[] = [];
  const jobs = await Promise.all(payloads.map((payload) => addInTest(job, payload, context)));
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

/** Parts of what the job gets. A test names only the bindings that the job uses. */
export type TestContext = Partial<Omit<JobContext, 'env' | 'loop'>> &
  Replies &
  Pick<HandlerJob<unknown>, 'scheduledAt' | 'event'> & {
    /** The `attempt` of the job. Default: 1. */
    readonly attempt?: number;
    readonly env?: Partial<Env>;
    /** The app's middleware. It sees how the job is added, its attempt, and the jobs that it adds. */
    readonly use?: readonly Middleware[];
    /** The headers with which the job is added. */
    readonly headers?: Readonly<Record<string, string>>;
  };

export type ContextArgs<Input, Context = TestContext> = [Input] extends [undefined]
  ? [payload?: undefined, context?: Context]
  : [payload: Input, context?: Context];

interface TestRun {
  readonly enqueued: AddedJob[];
  readonly batchCall?: BatchCall;
  readonly steps?: StepStore;
}

const QUIET: Logger = { info: () => undefined, warn: () => undefined, error: () => undefined };
/** Sleeps without a real timer, so that it also works in a test with fake ones. */
const NO_DELAY: Timer = {
  ...webTimer,
  sleep: async () => {
    // Enough ticks for a handler without `await` to return.
    for (let tick = 0; tick < 20; tick += 1) await Promise.resolve();
  },
};

/** Creates the job under test, as `jobs.enqueue` would. */
export async function addInTest(
  job: Job,
  payload: unknown,
  { use, headers = {} }: TestContext,
): Promise<NewJob> {
  return await throughHooks(use, await createNewJob(job, [payload, { headers }]));
}

function throughHooks(use: TestContext['use'], job: NewJob): Promise<NewJob> {
  return addThrough(pickChain(use, 'enqueue'), [job], async ([one]) => one as NewJob);
}

function toAddedJob(job: NewJob): AddedJob {
  const stored = toStoredHeaders(job.headers);
  return {
    type: job.type,
    payload: readPayload(job),
    ...(Object.keys(stored).length > 0 && { headers: stored }),
  };
}

/** Middleware may set a header to undefined. */
function toStoredHeaders(headers: NewJob['headers']): Record<string, string> {
  return JSON.parse(JSON.stringify(headers ?? {})) as Record<string, string>;
}

/** Runs one attempt without a database. Returns its result, or throws the error that has ended it. */
export async function runInTest(
  job: Job,
  added: NewJob,
  overrides: TestContext,
  {
    enqueued,
    batchCall,
    steps = createMemorySteps(asParent(job, added), overrides, enqueued),
  }: TestRun,
): Promise<unknown> {
  const { id, schema_version: schemaVersion = 1 } = added;
  const definition = job['~options'];
  const hasHandler = definition.run !== undefined || definition.runBatch !== undefined;
  const checked = hasHandler
    ? await checkPayload(definition.schema, readPayload(added))
    : undefined;
  if (checked?.ok !== true) {
    throw new LeaseholdError('invalid_request', `The job "${job.type}" has no \`run\` function.`);
  }
  const stop = new AbortController();
  const context = createContext(id, stop.signal, overrides);
  const errors: unknown[] = [];
  const gate = new StrictGate({ ...context, onError: (error) => void errors.push(error) });
  const journal = new StepJournal({
    ...context,
    timer: NO_DELAY,
    store: definition.runBatch === undefined ? steps : undefined,
    lease: { job_id: context.lease.jobId, fencing_token: context.lease.fencingToken },
    local: new LocalLease(0, 0),
    startedAt: 0,
    deadlineAt: Infinity,
    onProgress: () => undefined,
  });
  const { queue, type } = job;
  const createdAt = new Date(uuidTime(id));
  const handlerJob = {
    id,
    queue,
    type,
    payload: checked.value,
    headers: toStoredHeaders(added.headers),
    schemaVersion,
    attempt: overrides.attempt ?? 1,
    maxAttempts: 1,
    createdAt,
    ...defined({ scheduledAt: overrides.scheduledAt, event: overrides.event }),
  };
  let finished: unknown;
  const restores: (() => void)[] = [];
  const extend = extendInTest(overrides, enqueued, (result) => void (finished = result));
  const toContext = (functions: Steps<JobContext>): JobContext =>
    extend({ ...context, ...functions, step: watchErrors(functions.step, restores) });
  const scope = {
    ...context,
    gate,
    journal,
    timer: NO_DELAY,
    jobId: context.idempotencyKey,
    enqueueHooks: pickChain(overrides.use, 'enqueue'),
    createSignalUrl: async ({ signal }: { signal: string }) =>
      `https://leasehold.test/signal/${encodeURIComponent(signal)}`,
    getOutput: () => ({ stream: context.stream, log: context.log }),
  };
  const callHandler = async (): Promise<Ending> => {
    try {
      const jobContext = toContext(createSteps(scope, toContext));
      return {
        kind: 'returned',
        value: await callRun(definition, handlerJob, jobContext, batchCall),
      };
    } catch (error) {
      errors.push(error);
      return thrownEnding(error, context.clock.now());
    }
  };
  const hooks = pickChain(overrides.use, 'run') ?? [];
  let end: (ending: Ending) => void;
  const ended = new Promise<Ending>((resolve) => (end = resolve));
  const opened = openHooks(hooks, {
    job: { ...handlerJob, payload: readPayload(added) },
    context: toContext(createSteps(scope, toContext)),
    log: context.log,
    willRetry: async () => false,
    clock: context.clock,
    isBatch: definition.runBatch !== undefined,
    begin: () => void gate.run(callHandler).then(end),
    onSkip: (skipped) => end(skipped),
    onError: (error) => void errors.push(error),
  });
  const { ending, thrown } = await opened.close({ ending: await ended, thrown: errors[0] });
  await opened.seal();
  for (const restore of restores.toReversed()) restore();
  if (ending.kind === 'returned') return ending.value === undefined ? finished : ending.value;
  if (gate.isInterrupted) stop.abort(new JobStopped('interrupted'));
  if (errors.length > 0) throw thrown ?? errors[0];
  overrides.signal?.throwIfAborted();
  throw new LeaseLost('The attempt was cut off.');
}

/** A recorded error loses its class, so in production `instanceof` is just false. A test fails instead, and says why. */
function watchErrors(step: JobContext['step'], restores: (() => void)[]): JobContext['step'] {
  return (name, run, options) => {
    let thrown: unknown;
    const watched = async (context: StepContext) => {
      try {
        return await run(context);
      } catch (error) {
        thrown = isKind(error, StepNotDone) ? error.failure : error;
        throw error;
      }
    };
    const result = step(name, watched, options);
    result.catch((recorded: unknown) => {
      if (thrown instanceof PermanentError || !(thrown instanceof Error)) return;
      for (
        let at = Reflect.getPrototypeOf(thrown);
        at instanceof Error;
        at = Reflect.getPrototypeOf(at)
      ) {
        restores.push(rejectInstanceof(at.constructor, recorded, name));
      }
    });
    return result;
  };
}

/** Makes `recorded instanceof lost` throw. Returns the function that undoes this. */
function rejectInstanceof(
  lost: object & { readonly name: string },
  recorded: unknown,
  step: string,
): () => void {
  const own = Reflect.getOwnPropertyDescriptor(lost, Symbol.hasInstance);
  const usual = Reflect.get(lost, Symbol.hasInstance) as (value: unknown) => boolean;
  Reflect.defineProperty(lost, Symbol.hasInstance, {
    configurable: true,
    value(this: unknown, value: unknown): boolean {
      if (value !== recorded || this !== lost) return usual.call(this, value);
      const rule = `Its error is stored as JSON, so \`instanceof ${lost.name}\` never matches. Compare its \`name\` or \`code\`, or throw a subclass of PermanentError.`;
      throw misuse('invalid_step', step, rule);
    },
  });
  return () => {
    if (own === undefined) Reflect.deleteProperty(lost, Symbol.hasInstance);
    else Reflect.defineProperty(lost, Symbol.hasInstance, own);
  };
}

/** The time in a UUID of version 7. So all attempts of a job get the same `createdAt`. */
function uuidTime(id: string): number {
  return Number.parseInt(id.replace('-', '').slice(0, 12), 16);
}

function createContext(id: string, signal: AbortSignal, overrides: TestContext): AttemptContext {
  const { fencingToken = '1' } = overrides;
  return {
    signal,
    progress: () => undefined,
    stream: () => undefined,
    idempotencyKey: id,
    fencingToken,
    note: null,
    lease: { jobId: id, owner: 'test', fencingToken },
    fetch: (url, init) => fetch(url, init),
    timeLeftMs: () => Number.POSITIVE_INFINITY,
    clock: webClock,
    log: QUIET,
    ...overrides,
  };
}

function extendInTest(
  { env = {}, ...overrides }: TestContext,
  enqueued: AddedJob[],
  onFinish: (result: unknown) => void,
): (context: AttemptContext & Steps<JobContext>) => JobContext {
  const enqueue: Enqueue = async (other, ...args) => {
    const added = await throughHooks(overrides.use, await createNewJob(other, args));
    enqueued.push(toAddedJob(added));
    return { id: added.id, outcome: 'created', runAt: new Date(added.run_at ?? webClock.now()) };
  };
  // Only checks the arguments. To see the calls, a test passes `schedules` of its own.
  const schedules = overrides.schedules ?? {
    upsert: (...args) => upsertQuery(...args)['~schedule'](),
    delete: (name) => deleteQuery(name)['~schedule'](),
  };
  const publish: Publish = async (event, ...args) => {
    const request = event.event(...args);
    const { id, data } = await createPublication(request, []);
    enqueued.push({ type: event.type, payload: data, isEvent: true });
    return { id, jobs: [] };
  };
  // The test's own database: there, your changes are committed, and no table of Leasehold is needed.
  const commit = async (db: unknown, work: Work, resultOfList?: unknown): Promise<unknown> => {
    if (isList(work)) {
      await sendList(db as NeonHttp, work);
      return resultOfList;
    }
    return await createOpener(db)(async (tx, adapter) => {
      const value = await work(tx, enqueue, publish, schedules);
      await checkOpen(adapter);
      return value;
    });
  };
  return (context) => ({
    ...context,
    env: env as Env,
    schedules,
    enqueue,
    publish,
    transaction: (name: string, db: unknown, work: Work, options?: StepOptions<unknown, never>) =>
      context.step(name, () => commit(db, work), options),
    finish: async (db: unknown, work: Work, resultOfList?: unknown) => {
      const result = await commit(db, work, resultOfList);
      onFinish(result);
      return result as never;
    },
    ...overrides,
  });
}

const storage = createAsyncStorage<StepGate>();

/**
 * A gate for tests, which also finds a step that is nested after an `await`. That needs `AsyncLocalStorage`. Deployed code
 * does not use it, because some Workers lack it, and it slows down every promise in older versions of Node.
 */
class StrictGate extends StepGate {
  override inStep<Value>(run: () => Value): Value {
    return storage === undefined ? super.inStep(run) : storage.run(this, run);
  }

  override pass<Value>(name: string, work: () => Promise<Value>, isWait?: boolean): Promise<Value> {
    const pass = (): Promise<Value> => super.pass(name, work, isWait);
    return storage?.getStore() === this ? super.inStep(pass) : pass();
  }
}

/** Sees each write. It calls `store` to store the step, and returns the response. */
type OnWrite = (step: LoadedStep, store: (step: LoadedStep) => StepWritten) => StepWritten;

/** A job as its children see it. With fair share, it does not hold its ordering key while it waits. */
export function asParent(job: Job, added: NewJob): NewJob {
  const { ordering_key: _tenant, ...withoutKey } = added;
  return job['~options'].fairShare ? withoutKey : added;
}

/** Keeps the steps of one job in memory, and adds its children to `enqueued`. */
export function createMemorySteps(
  parent: NewJob,
  replies: Replies,
  enqueued: AddedJob[],
  onWrite: OnWrite = (step, store) => store(step),
): StepStore {
  const steps = new Map<string, LoadedStep>();
  const spawned = new Map<string, readonly NewJob[]>();
  const signals = [...(replies.signals ?? [])];

  const spawn = (name: string, jobs: readonly NewJob[]): string => {
    const { queue, ordering_key } = parent;
    if (
      ordering_key !== undefined &&
      jobs.some((job) => job.queue === queue && job.ordering_key === ordering_key)
    )
      throw invalid(
        'A child has the ordering key of its parent, so it could never start. Use another key.',
      );
    spawned.set(`${name}/joined`, jobs);
    enqueued.push(...jobs.map(toAddedJob));
    return JSON.stringify(jobs.map(({ id }) => id));
  };
  const endWait = (wait: Wait): StepRecord => {
    if (wait.kind === 'join') return endJoin(wait, parent, spawned.get(wait.name), replies);
    const reply = wait.kind === 'question' ? findAnswer(wait, replies) : takeSignal(wait, signals);
    if (reply === null && wait.timeout_ms === undefined)
      throw invalid('It would wait forever. Pass `signals` or `answers`.');
    return { state: 'done', ...toStepResult(wait.name, reply) };
  };
  const toStep = (write: StepWrite): LoadedStep => {
    const { name } = write;
    const result_types = ('result_types' in write && write.result_types) || null;
    switch (write.routine) {
      case 'save_step':
        return {
          name,
          kind: 'step',
          state: write.state,
          result: write.result,
          result_types,
          count: write.failures,
        };
      case 'next_round': {
        const state = write.value === null ? 'done' : 'open';
        return { name, kind: 'loop', state, result: write.value, result_types, count: write.round };
      }
      case 'spawn':
        return { name, kind: 'spawn', state: 'done', result: spawn(name, write.jobs), count: 0 };
      case 'wait':
        return { name, kind: write.kind, ...endWait(write), count: 0 };
    }
  };
  return {
    load: async () => ({ outcome: 'loaded', steps: [...steps.values()] }),
    write: async (_lease, write) =>
      onWrite(toStep(write), (step) => {
        steps.set(step.name, step);
        return { ...step, outcome: 'saved', lease_remaining_ms: '0', cancel_requested: false };
      }),
  };
}

function takeSignal({ options }: Wait, signals: { readonly signal: string }[]): object | null {
  const at = signals.findIndex(({ signal }) => options?.signals?.includes(signal) === true);
  if (at < 0) return null;
  return {
    payload: null,
    by: 'test',
    ...signals.splice(at, 1)[0],
    at: new Date(webClock.now()).toISOString(),
  };
}

function findAnswer({ name, options }: Wait, { answers = {} }: Replies): object | null {
  // In a loop, the plain name answers the question of every round.
  const answer = answers[name] ?? answers[name.slice(name.lastIndexOf('/') + 1)];
  if (answer === undefined) return null;
  if (options?.choices?.includes(answer as string) === false)
    throw invalid('The answer is not one of the choices.');
  return { state: 'succeeded', answer, by: 'test' };
}

function endJoin(
  { name, options }: Wait,
  parent: NewJob,
  jobs: readonly NewJob[] | undefined,
  { children }: Replies,
): StepRecord {
  if (jobs === undefined) throw invalid('No children were spawned with this name.');
  const ended = jobs.map((job) => {
    const reply = children?.({ type: job.type, payload: readPayload(job) });
    const { state = 'succeeded', result = null, error = null } = reply ?? {};
    const { resultProblem: result_problem = null } = toStorableResult(result);
    const entry = {
      id: job.id,
      state,
      result: result_problem ? null : result,
      error,
      result_problem,
    };
    return isDuplicate(job, parent) ? { ...entry, state: 'open' } : entry;
  });
  if (options?.on_dead_child === 'wait' && ended.some(({ state }) => state === 'dead'))
    throw invalid('It would wait forever for a dead child.');
  const failed = ended.find(({ state }) =>
    options?.on_dead_child === 'fail' ? state !== 'succeeded' : state === 'open',
  );
  return { state: failed ? 'failed' : 'done', ...toStepResult(name, failed ? [failed] : ended) };
}

function isDuplicate(job: NewJob, other: NewJob): boolean {
  const same = (key: 'dedup_key' | 'unique_key') =>
    job[key] !== undefined && job[key] === other[key];
  return (
    job.queue === other.queue &&
    (same('dedup_key') || (job.type === other.type && same('unique_key')))
  );
}

function invalid(message: string): LeaseholdError {
  return new LeaseholdError('invalid_request', message);
}
