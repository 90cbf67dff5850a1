import type { PushOutcome } from '../../shared/push/push-job.ts';
import type { ClaimedJob } from '../../shared/queue/leases/claimed-job.ts';

/** The result of one poke. */
export type WorkOutcome =
  /** Nothing was claimed, because this deployment has no handler for the queue. Another one may have it. */
  | { readonly outcome: 'no_handler' }
  /** Nothing was claimed, because this deployment has no key to sign the queue's pushes. */
  | { readonly outcome: 'push_not_configured' }
  | { readonly outcome: 'empty' }
  /** Nothing was claimed, because the invocation has too little time left to run a job. */
  | { readonly outcome: 'no_time' }
  | WorkDone;

const NOTHING_TAKEN: readonly unknown[] = ['no_handler', 'push_not_configured', 'empty', 'no_time'];

/** Whether this outcome of a poke says that no job was taken. */
export function tookNothing(outcome: string): boolean {
  return NOTHING_TAKEN.includes(outcome);
}

/** At least one job was claimed. `job` and `run` describe the last one. */
export interface WorkDone {
  readonly outcome: 'ran';
  readonly job: ClaimedJob;
  readonly run: PushOutcome;
  readonly moreDue: boolean;
  /** Number of jobs that were run or pushed, including the last one. */
  readonly jobsRun: number;
  /** Number of jobs that cannot run here. Each became dead, or was returned for another deployment. */
  readonly jobsBuried: number;
  /** Number of steps that the jobs ran. It is set only on a platform that limits subrequests. */
  readonly stepsUsed?: number;
  /** When the returned jobs are due again, including the last one. */
  readonly dueAts: readonly Date[];
  /** Whether a job had an ordering key or a parent. The job that waits for it may be due at a time that only the database knows. */
  readonly keyed: boolean;
  /** Whether nothing could be claimed although work was due. The database knows until when. */
  readonly heldBack?: boolean;
}

/** Adds one job to the result of a poke. */
export function toWorkDone(
  job: ClaimedJob,
  run: PushOutcome,
  before?: Pick<WorkDone, 'dueAts' | 'keyed'>,
): Omit<WorkDone, 'moreDue' | 'jobsRun' | 'jobsBuried'> {
  return {
    outcome: 'ran',
    job,
    run,
    dueAts: [...(before?.dueAts ?? []), ...('dueAt' in run ? [run.dueAt] : [])],
    keyed: before?.keyed === true || job.orderingKey !== null || parentOf(job) !== undefined,
  };
}

/** The id of the job that has spawned this one, or undefined. */
export function parentOf(job: ClaimedJob): unknown {
  return job.headers['parent_id'];
}
