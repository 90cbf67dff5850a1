import { claimNext } from '../jobs/claim-next.ts';
import { defined } from '../defined.ts';
import { secondsOf } from '../duration.ts';
import type { AttemptContext, Handler } from '../jobs/handler.ts';
import { Snooze } from '../jobs/handler-errors.ts';
import type { Log } from '../ports.ts';
import type { ClaimedJob } from '../queue/leases/claimed-job.ts';
import type { RunOutcome } from '../jobs/report-ending.ts';
import { runJob } from '../jobs/run-job.ts';
import type { RunOperations } from '../jobs/run-operations.ts';
import type { Connected } from './connection.ts';
import type { LeasedJob } from '../api/claims.ts';
import { pullComplete } from './pull-operations.ts';
import type { PulledJob } from './pull-operations.ts';
import type { WorkOptions } from './work.ts';

/** The context of a pull worker's handler. It lacks steps, and the other parts that need the database or the deployment. */
export type PullContext = Omit<AttemptContext, 'lease' | 'fetch'>;

/** Runs one job. The return value is stored as the result. An error ends the attempt, as in other handlers. */
export type PullHandler = (job: LeasedJob, context: PullContext) => unknown;

export interface PullJobOutcome {
  readonly outcome: RunOutcome;
  /** The job that the report took. The caller must run it or give it back. */
  readonly next: PulledJob | undefined;
}

export interface PullJobInput extends Pick<WorkOptions, 'lease' | 'progressEvery' | 'timeout'> {
  readonly client: Connected;
  readonly handler: PullHandler;
  readonly operations: RunOperations;
  readonly taken: PulledJob;
  /** Whether the report of a success should take another job of the queue. */
  readonly wantsNext: () => boolean;
  /** Fires when the worker must shut down and cannot wait for the job any longer. */
  readonly stopNow: AbortSignal;
  readonly log: Log;
}

const WORKER_STOPS = 'The worker is shutting down.';
const BACK_SOON = '1 s';

/** Runs one leased job and reports the outcome. The report may take the next job. Never throws. */
export async function pullJob(input: PullJobInput): Promise<PullJobOutcome> {
  const { client, log } = input;
  const { job, sentAt } = input.taken;
  const { clock, timer, ids, tracer } = client['~connection'];
  const handler = toHandler(input);
  const claimed = claimedJob(job);
  const claim = {
    queue: job.queue,
    claim_id: ids.uuidv7(),
    lease_seconds: secondsOf(input.lease),
  };
  const fused = claimNext<PulledJob>({
    operations: input.operations,
    log,
    wanted: input.wantsNext,
    completeAndClaim: (report, options) => pullComplete(client, report, claim, options),
  });
  const outcome = await runJob(
    {
      operations: fused.operations,
      handlers: { find: () => handler },
      fetch: () => Promise.reject(new Error('A pull worker uses its own fetch.')),
      clock,
      timer,
      log,
      ...defined({ tracer }),
    },
    {
      job: claimed,
      owner: 'the subject of the token', // not sent: the service reads it from the token
      claimSentAt: sentAt,
      invocationEndsAt: Number.POSITIVE_INFINITY,
    },
  );
  return { outcome, next: fused.taken() };
}

function toHandler({ handler, taken: { job }, stopNow, ...times }: PullJobInput): Handler {
  return {
    queue: job.queue,
    type: job.type,
    schemaVersions: undefined,
    leaseSeconds: secondsOf(times.lease),
    stepSeconds: secondsOf(times.progressEvery),
    maxRunSeconds: secondsOf(times.timeout),
    prepare: async () => ({
      ok: true,
      run: async ({ headers }, { lease: _lease, fetch: _fetch, ...context }) => {
        const signal = AbortSignal.any([context.signal, stopNow]);
        try {
          return await handler({ ...job, headers }, { ...context, signal });
        } catch (thrown) {
          // This worker is shutting down. Return the job without spending an attempt, so that another worker can take it.
          if (stopNow.aborted && !context.signal.aborted) {
            throw new Snooze(BACK_SOON, WORKER_STOPS);
          }
          throw thrown;
        }
      },
    }),
  };
}

export function claimedJob(job: LeasedJob): ClaimedJob {
  return {
    jobId: job.id,
    queue: job.queue,
    type: job.type,
    payload: job.payload,
    headers: job.headers,
    schemaVersion: job.schema_version,
    priority: job.priority,
    fencingToken: job.fencing_token,
    attempt: job.attempt,
    maxAttempts: job.max_attempts,
    leaseSeconds: job.lease_seconds,
    leaseExpiresAt: new Date(job.lease_expires_at),
    leaseRemainingMs: job.lease_remaining_ms,
    runDeadlineAt: new Date(job.run_deadline_at),
    runRemainingMs: job.run_remaining_ms,
    createdAt: new Date(job.created_at),
    orderingKey: job.ordering_key,
    manualRetries: job.manual_retries,
    note: job.note,
  };
}
