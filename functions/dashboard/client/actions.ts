/** The changes that people can make to jobs and queues. Each dialog says beforehand what will happen. */
import type { ActionResponse } from '../../../shared/api/actions.ts';
import { OUTCOME_TEXTS } from '../../../shared/client/outcomes.ts';
import type { Job, JobSummary } from '../../../shared/jobs/schemas.ts';
import { ask, call, session } from './dashboard-state.ts';
import { plural, shortId, stepTitle } from './parts/format.ts';
import { Problem } from './problem.ts';

export const REASON = { name: 'reason', label: 'Reason', required: true, lines: 2, max: 1000 };

export type NamedJob = Pick<JobSummary, 'id' | 'type'>;

export function nameOfJob(job: NamedJob): string {
  return `${job.type} ${shortId(job.id)}`;
}

export function askCancel(job: JobSummary & Partial<Job>): void {
  const runs = job.state === 'running';
  const hasEnded = job.state === 'succeeded' || job.state === 'dead';
  const own = runs
    ? `${job.lease?.owner ?? 'Its worker'} gets the request with its next write or heartbeat. The job ends as cancelled, even if the work is finished by then.`
    : hasEnded
      ? 'The job itself stays as it is.'
      : 'The job ends as cancelled and will not run.';
  ask({
    title: `Cancel ${nameOfJob(job)}?`,
    effect: hasChildren(job)
      ? `${own} Its unfinished children are cancelled, and so are theirs.`
      : own,
    confirm: runs ? 'Ask it to stop' : hasEnded ? 'Cancel its children' : 'Cancel the job',
    danger: true,
    fields: [{ ...REASON, required: false }],
    async run({ reason }) {
      const { outcome } = requireChange(
        await call('cancelJobs', { job: job.id, reason: reason || undefined }),
      );
      if (outcome === 'cancel_requested') return 'The worker is asked to stop.';
      return outcome === 'cancelled' ? 'The job is cancelled.' : 'Its children are cancelled.';
    },
  });
}

/** Throws if a write has left its job unchanged, so that the dialog stays open and says why. */
export function requireChange(done: ActionResponse): ActionResponse {
  const why = OUTCOME_TEXTS[done.outcome ?? ''];
  if (why) throw new Problem(why);
  return done;
}

export function hasChildren({ steps }: Partial<Job>): boolean {
  return steps?.some(({ kind }) => kind === 'spawn') === true;
}

export function stepsAfterRetry(fromStep: string | undefined): string {
  return fromStep === undefined
    ? 'Finished steps do not run again.'
    : `“${stepTitle(fromStep)}” and all later steps run again, even if they have finished.`;
}

export function askAssign(job: JobSummary): void {
  const now = job.dead ?? job.escalated;
  ask({
    title: `Who takes care of ${nameOfJob(job)}?`,
    effect:
      'The owner and the note are shown with the job, and stored in its history. The job does not run.',
    confirm: 'Save',
    fields: [
      {
        name: 'owner',
        label: 'Owner',
        initial: now?.owner ?? session.actor,
        max: 200,
        required: true,
      },
      { name: 'note', label: 'Note', initial: now?.note ?? '', lines: 3, max: 4000 },
    ],
    async run({ owner, note }) {
      if (owner === now?.owner && note === (now?.note ?? '')) return '';
      await call('noteDeadJob', {
        id: job.id,
        // Send only what the person has changed, so that a colleague's change of the other field stays.
        ...(owner !== now?.owner && { owner }),
        ...(note !== (now?.note ?? '') && { note }),
      });
      return owner === now?.owner ? 'The note is saved.' : `${owner} is now the owner.`;
    },
  });
}

export function nameOfJobs(jobs: readonly NamedJob[]): string {
  return jobs[0] && jobs.length === 1 ? nameOfJob(jobs[0]) : plural(jobs.length, 'job');
}

/** For buttons: "the job", or "28 jobs". */
export function theJobs(count: number): string {
  return count === 1 ? 'the job' : plural(count, 'job');
}

/** A question gets an answer instead, and the person who holds a job sends it back. */
export function canRetry({ state, escalated, lease }: JobSummary): boolean {
  return (
    state === 'dead' ||
    (state === 'escalated' && escalated?.reason !== 'question' && lease === null)
  );
}
