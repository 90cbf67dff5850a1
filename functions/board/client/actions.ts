/** The changes that people can make to jobs and queues. Each dialog says beforehand what will happen. */
import type { Job, JobSummary } from '../../../shared/jobs/schemas.ts';
import type { Board } from './board-state.ts';
import { plural, shortId } from './parts/format.ts';

export const REASON = { name: 'reason', label: 'Reason', required: true, lines: 2, max: 1000 };

export function nameOfJob(job: JobSummary): string {
  return `${job.type} ${shortId(job.id)}`;
}

export function askCancel(board: Board, job: JobSummary & Partial<Job>): void {
  const hasChildren = job.steps?.some(
    ({ kind, children }) => kind === 'spawn' && children?.['open'],
  );
  const runs = job.state === 'running';
  board.ask({
    title: `Cancel ${nameOfJob(job)}?`,
    effect: runs
      ? `${job.lease?.owner ?? 'Its worker'} gets the request with its next heartbeat. The job ends as cancelled, even if the work is finished by then.`
      : 'The job ends as cancelled and will not run.',
    confirm: runs ? 'Ask it to stop' : 'Cancel the job',
    danger: true,
    fields: [{ ...REASON, required: false }],
    option: hasChildren ? 'Cancel its children too' : undefined,
    async run({ reason }, children) {
      const { outcome } = await board.call('cancelJob', {
        id: job.id,
        reason: reason || undefined,
        children,
      });
      return outcome === 'cancelled' ? 'The job is cancelled.' : 'The worker is asked to stop.';
    },
  });
}

export function stepsAfterRetry(fromStep: string | undefined): string {
  return fromStep === undefined
    ? 'Finished steps do not run again.'
    : `“${fromStep}” and all later steps run again, even if they have finished.`;
}

export function askAssign(board: Board, job: JobSummary): void {
  const now = job.dead ?? job.escalated;
  board.ask({
    title: `Who takes care of ${nameOfJob(job)}?`,
    effect:
      'The owner and the note are shown with the job, and stored in its history. The job does not run.',
    confirm: 'Save',
    fields: [
      {
        name: 'owner',
        label: 'Owner',
        initial: now?.owner ?? board.session.actor,
        max: 200,
        required: true,
      },
      { name: 'note', label: 'Note', initial: now?.note ?? '', lines: 3, max: 4000 },
    ],
    async run({ owner, note }) {
      if (owner === now?.owner && note === (now?.note ?? '')) return '';
      await board.call('noteDeadJob', {
        id: job.id,
        // Send only what the person has changed, so that a colleague's change of the other field stays.
        ...(owner !== now?.owner && { owner }),
        ...(note !== (now?.note ?? '') && { note }),
      });
      return owner === now?.owner ? 'The note is saved.' : `${owner} is now the owner.`;
    },
  });
}

export function nameOfJobs(jobs: readonly JobSummary[]): string {
  return jobs[0] && jobs.length === 1 ? nameOfJob(jobs[0]) : plural(jobs.length, 'job');
}

/** For buttons: "the job", or "28 jobs". */
export function theJobs(count: number): string {
  return count === 1 ? 'the job' : plural(count, 'job');
}
