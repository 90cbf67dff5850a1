/** Actions that users can take on jobs and queues. Each opens a confirmation dialog that explains what will happen. */
import type { ActionResponse } from '../../../shared/api/actions.ts';
import type { Change } from '../../../shared/api/history.ts';
import { OUTCOME_TEXTS } from '../../../shared/actions/outcomes.ts';
import type { Job, JobSummary, STEP_STATES } from '../../../shared/jobs/schemas.ts';
import { stored } from './browser-ports.ts';
import { ask, call, may, overview, session, type AskedAction } from './dashboard-state.ts';
import { getTaskTitle, plural, shortId, stepTitle } from './parts/format.ts';
import { Problem } from './problem.ts';
import { pathTo } from './router.ts';

export const REASON = { name: 'reason', label: 'Reason', required: true, lines: 2, max: 1000 };

export type NamedJob = Pick<JobSummary, 'id' | 'type'> &
  Partial<Pick<JobSummary, 'queue' | 'title'> & Pick<Job, 'payload'>>;

export function nameOfJob(job: NamedJob): string {
  const title = titleOfJob(job);
  return title ? `“${title}”` : `${job.type} ${shortId(job.id)}`;
}

/** Returns the title of a pull queue's job. It is a part of the payload, so there is none while the user hides payloads. */
export function titleOfJob({ queue, title, payload }: NamedJob): string | undefined {
  if (stored('hide_payload').value !== '') return undefined;
  return title ?? (isPullQueue(queue) ? getTaskTitle(payload) : undefined);
}

/** Returns a listed job's title, or the start of its payload, unless the user hides payloads. */
export function previewOfJob({ title, payload_preview }: JobSummary): string | undefined {
  if (stored('hide_payload').value !== '') return undefined;
  return title ?? payload_preview?.replace(/^\{|\}$|^null$|"/g, '');
}

/** Says when jobs that were made due will start. */
export function startText(count: number, queues: readonly (string | undefined)[]): string {
  const paused = overview.peek()?.queues.filter((one) => one.paused && queues.includes(one.name));
  if (!paused?.length) return `${plural(count, 'job')} can start now.`;
  const names = new Intl.ListFormat('en').format(paused.map(({ name }) => name));
  return `${plural(count, 'job is', 'jobs are')} due, but nothing starts in ${names} until you resume it.`;
}

/** Links to the jobs of a bulk action. Returns undefined if the action didn't record them. */
export function pathToChanged(
  changes: readonly Pick<Change, 'range'>[],
  queue: string | null | undefined,
): string | undefined {
  const ids = changes.flatMap(({ range }) => range?.split('-').map(Number) ?? []);
  if (ids.length === 0) return undefined;
  const change = `${Math.min(...ids)}-${Math.max(...ids)}`;
  return pathTo('jobs', { change, queue: queue ?? undefined });
}

export function isPullQueue(queue: string | undefined): boolean {
  return overview.value?.queues.find(({ name }) => name === queue)?.delivery === 'pull';
}

/** The times at which a job died or was escalated. */
export type StoppedJob = {
  readonly [Side in 'dead' | 'escalated']?: { readonly since: string } | null;
};

/**
 * Returns the precondition of an action on stopped jobs. A colleague may retry one while the dialog
 * is open, and it may stop again for another reason.
 */
export function asSeen(...jobs: readonly StoppedJob[]): { stopped_until: string | undefined } {
  const times = jobs.flatMap((job) => (job.dead ?? job.escalated)?.since ?? []);
  return { stopped_until: times.toSorted().at(-1) };
}

/** Returns the fields that name a step in `resolveStep`, and refuse it if it has changed. */
export function asSeenStep({ id, steps }: Job, name: string) {
  const step = steps.find((one) => one.name === name);
  const expected_step = step && {
    state: step.state as (typeof STEP_STATES)[number],
    fencing_token: step.fencing_token,
    ended_at: step.ended_at,
  };
  return { id, name, expected_step };
}

export function askCancel(job: JobSummary & Partial<Job>): void {
  const runs = job.state === 'running';
  const hasEnded = job.state === 'succeeded';
  const isQuestion = job.escalated?.reason === 'question';
  const own = isQuestion
    ? 'The question is withdrawn, and the job that asked it goes on without an answer.'
    : runs
      ? `${job.lease?.owner ?? 'Its worker'} will get the request with its next write or heartbeat. The job will be cancelled, even if its work is finished by then.`
      : hasEnded
        ? 'The job itself is not affected.'
        : 'The job will be cancelled and will not run.';
  const undos = job.on_cancel?.undos ?? 0;
  const openPivot = job.undos?.find(({ state }) => state === 'open');
  const unless = openPivot
    ? `, unless its pivot “${openPivot.step}” turns out to have happened`
    : '';
  const cancel =
    (skip_undos?: true): AskedAction['run'] =>
    async ({ reason }) => {
      if (skip_undos && !reason) throw new Problem('Enter a reason to skip the undos.', 'reason');
      const request = { job: job.id, reason: reason || undefined, skip_undos, ...asSeen(job) };
      const done = requireChange(await call('cancelJobs', request));
      // The job may have passed a pivot while the dialog was open, so read the pivot from the response.
      const saga = startedUndos(done.undos) + (done.pivot ? ` ${pivotText(done.pivot)}` : '');
      if (isQuestion) return 'The question was withdrawn.';
      if (done.outcome === 'cancel_requested') return `The worker was asked to stop.${saga}`;
      return (
        (done.outcome === 'cancelled' ? 'The job was cancelled.' : 'Its children were cancelled.') +
        saga
      );
    };
  const maySkip = undos > 0 && may('operate') && session.queues === null;
  const hint =
    'Required if you cancel without undos, which leaves the effects of all steps in place.';
  const what = hasEnded ? 'its children' : isQuestion ? 'the question' : 'the job';
  const confirm = runs ? 'Ask it to stop' : `Cancel ${what}`;
  ask({
    title: `Cancel ${nameOfJob(job)}?`,
    subject: job.id,
    dismiss: 'Go back',
    effect:
      own +
      (hasChildren(job)
        ? ' Its unfinished children and their descendants will be cancelled.'
        : '') +
      (undos > 0 ? ` This starts ${plural(undos, 'undo')}${unless}.` : ''),
    warning: warnOfCancel(job),
    confirm: undos > 0 ? 'Cancel and undo' : confirm,
    danger: true,
    fields: [{ ...REASON, required: false, ...(maySkip && { hint }) }],
    instead: maySkip ? [{ label: 'Cancel without undos', run: cancel(true) }] : [],
    run: cancel(),
  });
}

/** Returns a warning if cancelling the job would leave the effects of some steps in place. */
export function warnOfCancel({ undoes, on_cancel }: Partial<Job>): string | undefined {
  if (undoes)
    return `This job is an undo. If you cancel it, the effect of “${undoes.step}” stays in place and the earlier undos run. A retry of the saga cannot repeat that step.`;
  return on_cancel?.pivot ? pivotText(on_cancel.pivot) : undefined;
}

function pivotText(pivot: string): string {
  return `The job has passed its pivot “${pivot}”, so that step and those before it will not be undone.`;
}

export function startedUndos(count = 0): string {
  return count > 0 ? ` ${plural(count, 'undo')} will run.` : '';
}

/** Throws if an action left the job unchanged, so that the dialog stays open and shows the reason. */
export function requireChange(done: ActionResponse): ActionResponse {
  const why = OUTCOME_TEXTS[done.outcome ?? ''];
  if (why) throw new Problem(why);
  return done;
}

function hasChildren({ steps }: Partial<Job>): boolean {
  return steps?.some(({ kind }) => kind === 'spawn') === true;
}

export function stepsAfterRetry(fromStep: string | undefined): string {
  return fromStep === undefined
    ? 'Finished steps do not run again, except after a rollback.'
    : `“${stepTitle(fromStep)}” and all later steps run again, even if they have finished.`;
}

export function askAssign(job: JobSummary): void {
  const now = job.dead ?? job.escalated;
  ask({
    title: `Who should handle ${nameOfJob(job)}?`,
    subject: job.id,
    effect:
      'The owner and the note are shown with the job, and stored in its history. This does not run the job.',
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
        ...asSeen(job),
        // Send only the fields that the user changed, to avoid overwriting a colleague's edit to the other field.
        ...(owner !== now?.owner && { owner }),
        ...(note !== (now?.note ?? '') && { note }),
      });
      return owner === now?.owner ? 'The note was saved.' : `${owner} is now the owner.`;
    },
  });
}

export function nameOfJobs(jobs: readonly NamedJob[]): string {
  return jobs[0] && jobs.length === 1 ? nameOfJob(jobs[0]) : plural(jobs.length, 'job');
}

/** Returns a phrase for a button label, such as "the job" or "28 jobs". */
export function theJobs(count: number): string {
  return count === 1 ? 'the job' : plural(count, 'job');
}

/**
 * Whether the job can be retried. A question needs an answer instead of a retry. And if a person has claimed an escalated job,
 * that person decides when it goes back to the queue.
 */
export function canRetry({ state, escalated, lease }: JobSummary): boolean {
  return (
    state === 'dead' ||
    (state === 'escalated' && escalated?.reason !== 'question' && lease === null)
  );
}
