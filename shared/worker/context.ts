/** Builds the two arguments for a handler's `run(job, ctx)`. Their types are defined in `shared/handlers/context.ts`. */
import type {
  AttemptContext,
  AttemptControl,
  HandlerJob,
  JobContext,
} from '../handlers/context.ts';
import type { Progress } from '../leases/lease.ts';
import type { ClaimedJob } from '../leases/store.ts';
import type { Clock } from '../lib/ports.ts';
import { createOutputFunctions } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';
import type { Steps } from '../steps/types.ts';
import type { Stop } from './stop.ts';

// `context.signal` is a getter, because an AbortController is costly and most handlers never read it.
const GET_SIGNAL = Symbol('signal');
type WithSignal = { readonly [GET_SIGNAL]: () => AbortSignal };
/**
 * `signal` is an own property so that `{ ...ctx }` includes it. All contexts share this getter, because with separate getters V8
 * would put each context into slow dictionary mode.
 */
const LAZY_SIGNAL = {
  enumerable: true,
  configurable: true,
  get(this: WithSignal): AbortSignal {
    return this[GET_SIGNAL]();
  },
};

/** The handler's context, before the app adds its fields. */
export type WorkerContext = AttemptContext & Steps<JobContext>;

interface ContextParts
  extends
    Pick<AttemptContext, 'lease' | 'idempotencyKey' | 'note' | 'defer'>,
    Pick<AttemptControl, 'hold'> {
  readonly ports: {
    readonly clock: Clock & { readonly wall?: Clock };
    readonly fetch: AttemptContext['fetch'];
  };
  readonly stop: Stop;
  readonly progress: Progress;
  /** The handler's deadline, in milliseconds on the local clock. */
  readonly endsAt: number;
  readonly steps: Steps<JobContext>;
  readonly write: (output: Output) => void;
}

/**
 * Creates a handler's context. It lists every field explicitly, because it runs for every job and V8 is slow at adding fields
 * after a spread.
 */
export function createContext(parts: ContextParts): WorkerContext {
  const { lease, stop, progress, endsAt, steps, write, hold } = parts;
  const { clock, fetch } = parts.ports;
  const { stream, log } = createOutputFunctions(write);
  const context: Omit<WorkerContext, 'signal'> & WithSignal = {
    progress: (...args) => {
      const reported = progress.report(...args);
      if (reported !== undefined) write({ kind: 'progress', value: reported });
    },
    stream,
    idempotencyKey: parts.idempotencyKey,
    fencingToken: lease.fencingToken,
    note: parts.note,
    lease,
    fetch: (url, init = {}, policy) => {
      const either = init.signal ? AbortSignal.any([stop.read(), init.signal]) : stop.read();
      return hold(fetch(url, { ...init, signal: either }, policy), 'fetch');
    },
    defer: parts.defer,
    timeLeftMs: () => Math.max(0, endsAt - clock.now()),
    '~clock': clock.wall ?? clock,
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
    // Keep this field last, because V8 is slow at adding the fields that follow a computed key.
    [GET_SIGNAL]: () => stop.read(),
  };
  return Object.defineProperty(context, 'signal', LAZY_SIGNAL) as WorkerContext & WithSignal;
}

/**
 * Copies a context, replacing its step functions. A spread would call the `signal` getter, and we would then wrongly assume that
 * the handler uses its abort signal.
 */
export function copyContext(context: WorkerContext, steps?: Steps<JobContext>): WorkerContext {
  const copy = Object.defineProperties({}, Object.getOwnPropertyDescriptors(context));
  return Object.assign(copy as WorkerContext, steps);
}

/** Converts a claimed job to the `job` object that handlers receive. */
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
    ...(job.history && { history: job.history }),
  };
}
