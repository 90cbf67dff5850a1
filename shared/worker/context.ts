/** Builds the two arguments of a handler, `run(job, ctx)`. `shared/handlers/context.ts` has their types. */
import type {
  AttemptContext,
  AttemptControl,
  HandlerJob,
  JobContext,
} from '../handlers/context.ts';
import type { JobDefinition } from '../handlers/define-job.ts';
import { JobStopped } from '../jobs/errors.ts';
import type { Progress } from '../leases/lease.ts';
import type { ClaimedJob } from '../leases/store.ts';
import type { Clock } from '../lib/ports.ts';
import { createOutputFunctions } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';
import type { Steps } from '../steps/types.ts';
import { createBatchCall } from './batch.ts';
import type { BatchCall } from './batch.ts';

// `context.signal` is a getter, because an AbortController is costly and most handlers never read it.
const GET_SIGNAL = Symbol('signal');
type WithSignal = { readonly [GET_SIGNAL]: () => AbortSignal };
/** An own property, so that `{ ...ctx }` has it too. All contexts share this getter, or V8 would make each a slow dictionary. */
const LAZY_SIGNAL = {
  enumerable: true,
  configurable: true,
  get(this: WithSignal): AbortSignal {
    return this[GET_SIGNAL]();
  },
};

/** The context before the app has added its parts. */
export type WorkerContext = AttemptContext & Steps<JobContext>;

interface ContextParts
  extends Pick<AttemptContext, 'lease' | 'note' | 'defer'>, Pick<AttemptControl, 'hold'> {
  readonly ports: { readonly clock: Clock; readonly fetch: AttemptContext['fetch'] };
  readonly signal: HandlerSignal;
  readonly progress: Progress;
  /** Local milliseconds at which the handler must have ended. */
  readonly endsAt: number;
  readonly steps: Steps<JobContext>;
  readonly write: (output: Output) => void;
}

/** This runs for every job, so it names each field: V8 is slow at adding fields after a spread. */
export function createContext(parts: ContextParts): WorkerContext {
  const { lease, signal, progress, endsAt, steps, write, hold } = parts;
  const { clock, fetch } = parts.ports;
  const { stream, log } = createOutputFunctions(write);
  const context: Omit<WorkerContext, 'signal'> & WithSignal = {
    progress: (...args) => {
      const reported = progress.report(...args);
      if (reported !== undefined) write({ kind: 'progress', value: reported });
    },
    stream,
    idempotencyKey: lease.jobId,
    fencingToken: lease.fencingToken,
    note: parts.note,
    lease,
    fetch: (url, init = {}, policy) => {
      const either = init.signal ? AbortSignal.any([signal.read(), init.signal]) : signal.read();
      return hold(fetch(url, { ...init, signal: either }, policy), 'fetch');
    },
    defer: parts.defer,
    timeLeftMs: () => Math.max(0, endsAt - clock.now()),
    '~clock': clock,
    log,
    step: steps.step,
    sleep: steps.sleep,
    waitFor: steps.waitFor,
    signalUrl: steps.signalUrl,
    askPerson: steps.askPerson,
    spawn: steps.spawn,
    join: steps.join,
    call: steps.call,
    race: steps.race,
    loop: steps.loop,
    '~add': steps['~add'],
    '~fail': steps['~fail'],
    // Keep it last, because fields after a computed one are slow too.
    [GET_SIGNAL]: () => signal.read(),
  };
  return Object.defineProperty(context, 'signal', LAZY_SIGNAL) as WorkerContext & WithSignal;
}

/** The signal that tells a handler to stop. */
export class HandlerSignal {
  /**
   * Who can react to the signal. If a handler that couldn't see its signal returns, it has done all its work. Steps stop at the
   * signal whether the handler has read it or not.
   */
  listener: 'nobody' | 'steps' | 'handler' = 'nobody';
  #controller: AbortController | undefined;

  get hasFired(): boolean {
    return this.#controller?.signal.aborted === true;
  }

  /** For our own code. */
  get(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  /** For the handler, and for its `ctx.fetch`. */
  read(): AbortSignal {
    this.listener = 'handler';
    return this.get();
  }

  noteSteps(): void {
    if (this.listener === 'nobody') this.listener = 'steps';
  }

  fire(why: JobStopped['why']): void {
    (this.#controller ??= new AbortController()).abort(new JobStopped(why));
  }

  throwIfFired(): void {
    this.#controller?.signal.throwIfAborted();
  }
}

/** A spread would call the getter of `signal`, which must only record reads by the handler. */
export function copyContext(context: WorkerContext, steps: Steps<JobContext>): WorkerContext {
  const copy = Object.defineProperties({}, Object.getOwnPropertyDescriptors(context));
  return Object.assign(copy as WorkerContext, steps);
}

/** Calls `run`, or waits for this job's outcome in a call of `runBatch`. */
export function callRun(
  { run, runBatch }: JobDefinition,
  job: HandlerJob<unknown>,
  context: JobContext,
  batchCall: BatchCall | undefined,
  signal?: AbortSignal,
): unknown {
  if (runBatch === undefined) return run?.(job, context);
  return (batchCall ?? createBatchCall([job.id])).join(runBatch, job, context, signal);
}

/** The job as users see it. */
export function toHandlerJob<Payload>(job: ClaimedJob, payload: Payload): HandlerJob<Payload> {
  const { slot_at: slot, event } = job.origin ?? {};
  return {
    id: job.job_id,
    queue: job.queue,
    type: job.type,
    payload,
    headers: job.headers,
    schemaVersion: job.schema_version,
    attempt: job.attempt,
    maxAttempts: job.max_attempts,
    createdAt: job.created_at,
    ...(slot && { scheduledAt: new Date(slot) }),
    ...(event && { event }),
  };
}
