/** What a worker gives to an attempt. */
import type { GuardedFetch } from '../handlers/guarded-fetch.ts';
import type { QueueJobs, RegisteredJob } from '../handlers/registry.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import type { WaitPorts } from '../lib/ports.ts';
import type { StepBudget } from '../steps/journal.ts';
import type { BatchCall } from './batch.ts';
import type { LiveJobs } from './live-code.ts';
import type { Completer, Failer } from './report.ts';

/** The dependencies shared by all of a worker's attempts. */
export interface AttemptDeps extends WaitPorts {
  /** Sends outgoing HTTP requests for handlers. */
  readonly fetch: GuardedFetch;
  /** When the platform will terminate this invocation, in milliseconds on the local clock. */
  readonly deadline: number;
  readonly stepBudget: StepBudget;
  /** The step scheduler's timer. The test kit overrides it to skip idle timeouts. Defaults to `timer`. */
  readonly stepTimer?: WaitPorts['timer'];
  /** Times the silence that stops a replay. A test must not skip that, or slow I/O would stop it. */
  readonly guardTimer?: WaitPorts['timer'];
  /** Fires when a graceful shutdown begins. */
  readonly stopping: AbortSignal;
  readonly liveJobs?: LiveJobs;
}

export interface AttemptInput {
  readonly job: ClaimedJob;
  /** Undefined if this deployment doesn't define the job's type. */
  readonly definition: RegisteredJob | undefined;
  readonly queue: Pick<QueueJobs, 'hooks'>;
  readonly store: Store;
  readonly complete: Completer;
  readonly fail?: Failer | undefined;
  /** When the claim was sent, in milliseconds on the local clock. */
  readonly claimSentAt: number;
  /**
   * If true, a heartbeat checks for cancellation before the handler starts. Set for a child job that waited for a slot after its
   * claim, because its parent may have been cancelled in the meantime.
   */
  readonly mustConfirm?: boolean | undefined;
  /** The `runBatch` call that this job is part of. */
  readonly batchCall?: BatchCall | undefined;
  /**
   * Called once when the result is known, so that the worker can free the slot. If it returns a promise, the report waits for
   * that promise.
   *
   * @param stillRunning set if the handler ignored its abort signal. Resolves when the handler finishes
   * @param result what the report will say
   */
  readonly onHandled?: (
    job: ClaimedJob,
    result: HandlerResult,
    stillRunning: Promise<unknown> | undefined,
  ) => Promise<unknown> | undefined;
}
