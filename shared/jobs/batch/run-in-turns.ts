import type { WaitPorts } from '../../ports.ts';
import type { ClaimedJob } from '../../queue/leases/claimed-job.ts';
import { pause } from '../../waiting/bounded-wait.ts';
import type { RunOperations } from '../run-operations.ts';
import { BATCH_WINDOW_MS, isLastAttempt } from './batch-size.ts';
import { createSuccessBuffer } from './success-buffer.ts';
import type { SuccessCalls } from './success-buffer.ts';

/** Shown in the history of a job that a batch gave back. */
export const NOT_STARTED = 'It was taken in a batch, and did not start.';

export interface RunInTurnsInput<Job> extends SuccessCalls {
  /** The jobs of one claim. Turns run one after another, and the jobs of one turn run together. */
  readonly turns: readonly (readonly Job[])[];
  /** When the claim was sent, in local milliseconds. */
  readonly claimSentAt: number;
  /** Whether this turn may start, after this number of turns. */
  readonly mayStart: (turn: readonly Job[], turnsStarted: number) => boolean;
  /** Runs one job and reports it through these operations. Never rejects. */
  readonly run: (job: Job, operations: RunOperations) => Promise<void>;
  /** Gives back jobs that have not started. Never rejects. */
  readonly release: (jobs: readonly Job[]) => Promise<void>;
}

/**
 * Runs the jobs of one claim. Each job runs as it would alone, except that its success is reported together with the others.
 *
 * Only running jobs renew their leases. So jobs wait for each other only within a short window. When it closes, finished jobs
 * are reported and waiting jobs are given back, even while a slow job still runs.
 *
 * A crash costs each held job an attempt. So a job on its last attempt never waits: the first one runs before all others and
 * is reported at once, and further ones are given back before anything runs.
 *
 * @returns the turns that started, after all their jobs were reported
 */
export async function runInTurns<Job extends ClaimedJob>(
  { clock, timer }: Pick<WaitPorts, 'clock' | 'timer'>,
  input: RunInTurnsInput<Job>,
): Promise<(readonly Job[])[]> {
  const lastAttempts = input.turns.filter((turn) => turn.some(isLastAttempt));
  const waiting = [
    ...lastAttempts.slice(0, 1),
    ...input.turns.filter((turn) => !lastAttempts.includes(turn)),
  ];
  if (lastAttempts.length > 1) await input.release(lastAttempts.slice(1).flat());

  const successes = createSuccessBuffer(input);
  const pending: Promise<void>[] = [];
  const closed = new AbortController();
  const close = (): void => {
    closed.abort();
    successes.flush();
    if (waiting.length > 0) pending.push(input.release(waiting.splice(0).flat()));
  };
  /** Ends when the job's success is in the buffer, or else when the job was reported. */
  const start = (job: Job): Promise<void> =>
    new Promise((resolve) => {
      const complete: RunOperations['complete'] = (report) => {
        // The pause lets jobs that end together share one call.
        if (closed.signal.aborted || isLastAttempt(job))
          void pause(timer, 0).then(() => successes.flush());
        if (!isLastAttempt(job)) resolve();
        return successes.add(report);
      };
      pending.push(input.run(job, { ...input.operations, complete }).then(resolve));
    });

  const leaseMs = Math.min(...waiting.flat().map((job) => job.leaseRemainingMs));
  const closesAt = Math.min(clock.now() + BATCH_WINDOW_MS, input.claimSentAt + leaseMs / 3);
  void pause(timer, closesAt - clock.now(), closed.signal).then(close);
  const started: (readonly Job[])[] = [];
  while (waiting[0] !== undefined && input.mayStart(waiting[0], started.length)) {
    const turn = waiting.splice(0, 1).flat();
    started.push(turn);
    await Promise.all(turn.map(start));
    // Jobs that only compute give the timer no chance to fire.
    if (clock.now() >= closesAt) break;
  }
  close();
  await Promise.all(pending);
  return started;
}
