/**
 * Puts a claim into the statement that unblocks its job, which saves a round trip. That statement
 * is only a shortcut. If it fails or is slow, its first call and the claim are each sent alone,
 * which is safe because both can be repeated.
 */
import type { Args } from '../database/call-sql.ts';
import type { ClaimedJob, WithClaim } from '../leases/store.ts';
import type { Timer } from '../lib/ports.ts';

/** How long the first call and the next job wait for the shared statement. */
const MAX_WAIT_MS = 1000;

export type ClaimArgs = Args<'claim_as_app'>;

/** A row of a shared statement. `claim_row` is null if the claim has no part in it. */
export type SharedRow = ClaimedJob & { readonly claim_row: string | null };

/** The call that a claim follows. */
export interface FirstCall<Result> {
  /** Sends the call, followed by `leasehold.claim_after_report`. */
  readonly withClaim: (args: ClaimArgs) => Promise<{ result: Result; rows: SharedRow[] }>;
  readonly alone: () => Promise<Result>;
}

/** Sends a claim, given its arguments and the usual way to send it. */
export type SendClaim = (
  args: ClaimArgs,
  sendAlone: () => Promise<ClaimedJob[]>,
) => Promise<ClaimedJob[]>;

interface SharedStatement<Result> {
  readonly done: Promise<WithClaim<Result>>;
  readonly sendClaim: SendClaim;
  /** Sends the first call alone, unless it has an answer. Call it when the claim has ended. */
  readonly giveUp: () => void;
}

/** @param onLateJobs gets the jobs that the statement leased after we had stopped waiting for it */
export function shareStatement<Result>(
  timer: Timer,
  first: FirstCall<Result>,
  onLateJobs: (jobs: Promise<readonly ClaimedJob[]>) => void,
): SharedStatement<Result> {
  const { promise: answered, resolve: answer } = Promise.withResolvers<
    WithClaim<Result> | undefined
  >();
  const cancel = timer.after(MAX_WAIT_MS, () => answer(undefined));
  const done = answered.then(async (both): Promise<WithClaim<Result>> => {
    cancel();
    return both ?? { result: await first.alone() };
  });
  let isSent = false;
  const sendClaim: SendClaim = async (args, sendAlone) => {
    if (isSent) return await sendAlone();
    isSent = true;
    const shared = first.withClaim(args).then(
      ({ result, rows }) => ({ result, jobs: readJobs(rows) }),
      () => undefined,
    );
    void shared.then(answer);
    // The first call must be done, or the claim wouldn't find the job that it unblocks.
    const jobs = (await done.catch(() => undefined))?.jobs;
    if (jobs) return jobs;
    // With the same id, the claim also fetches the jobs of a lost response.
    const alone = sendAlone();
    onLateJobs(
      Promise.all([shared, alone.catch(() => [])]).then(([late, taken]) =>
        (late?.jobs ?? []).filter((job) => !taken.some((one) => isSameLease(one, job))),
      ),
    );
    return await alone;
  };
  return { done, sendClaim, giveUp: () => answer(undefined) };
}

/** Returns undefined if the database has left the claim out. */
function readJobs(rows: readonly SharedRow[]): ClaimedJob[] | undefined {
  const jobs = rows.filter((row) => row.claim_row !== null);
  return jobs[0]?.job_id === null ? undefined : jobs;
}

function isSameLease(one: ClaimedJob, other: ClaimedJob): boolean {
  return one.job_id === other.job_id && one.fencing_token === other.fencing_token;
}
