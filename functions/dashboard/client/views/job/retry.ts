/**
 * Builds the text for the Retry and "Send back" dialogs, which explains what will happen to the job's steps. The database decides
 * which steps will run again (`job.retry`), and this file only describes that decision.
 * The handler may already have reacted to the job's error, for example with a refund. In that case, the dialog offers
 * alternatives to a normal retry.
 */
import { UNDONE_BY } from '../../../../../shared/health/wait-reason.ts';
import type { Job, JobSummary, JobUndo } from '../../../../../shared/jobs/schemas.ts';
import { createIds } from '../../../../../shared/lib/web-ports.ts';
import { asSeen, nameOfJob, REASON, requireChange } from '../../actions.ts';
import { call, clock, go, may, type AskedAction } from '../../dashboard-state.ts';
import { stepTitle, wholeNumber } from '../../parts/format.ts';
import { jobPath } from '../../router.ts';

export const MAX_NAMES = 5;

/**
 * Extends a retry dialog with a description of what will happen to the job's steps.
 *
 * @param createAction creates the base dialog, for the given `from_step` and `anyway`. Its first field is the reason.
 * @param children the names of the child jobs that will be retried along with this job
 */
export function withSteps(
  job: JobSummary & Partial<Job>,
  fromStep: string | undefined,
  createAction: (fromStep?: string, anyway?: true) => AskedAction,
  children: readonly string[] = job.retry?.children ?? [],
): AskedAction {
  if (job.retry?.refused === 'undo_pending') return explainPendingUndos(job);
  const plain = createAction(fromStep);
  if (fromStep !== undefined) {
    const warning =
      'Their effects may happen twice, a signal that they received must be sent again, and the job may take a different branch than before. Anything it has undone stays undone.';
    return { ...plain, warning };
  }
  if (!job.retry) return plain;
  const { refused, undone, undone_by, on_dead, failed_step, runs_again, kept_errors } = job.retry;
  const { repeats } = job.retry;
  const warn = (text?: string): string =>
    [text, on_dead && 'Its onDead hook was started. Anything the hook undid stays undone.']
      .filter(Boolean)
      .join(' ');
  if (refused === 'not_undone') {
    if (!repeats?.from) return explainNotUndone(job);
    return {
      ...createAction(repeats.from),
      title: `Retry ${nameOfJob(job)}, and repeat its effects?`,
      effect: `A normal retry is not possible, because it would repeat work that was not undone. If you continue, these steps run again: ${listSteps(runs_again)}.`,
      list: listRepeats(job),
      warning: warn(
        'Continue only if these effects may happen twice, or if you have reversed them by hand. Any signal that these steps received must be sent again.',
      ),
      confirm: 'Retry and repeat them',
      danger: true,
    };
  }
  const items = [
    undone.length > 0 && `Undone: ${listSteps(undone)}.`,
    runs_again.length > 0 && `Runs again: ${listSteps(runs_again)}.`,
    undone.length > 0 && 'An undone step gets a new idempotency key.',
    children.length > 0 && `Retried with it: ${listNames(children)}.`,
    kept_errors.length > 0 &&
      `Keeps its error, so that the job takes the same branch: ${listSteps(kept_errors)}.`,
  ].filter((item) => item !== false);
  const list = items.length > 0 ? { title: 'Steps', items } : undefined;
  // Suppose that the handler caught a step's error and then threw its own error. A normal retry wouldn't run that step again. The
  // step would rethrow its stored error, so the job might fail the same way.
  const mayNotHelp =
    failed_step === null &&
    runs_again.length === 0 &&
    kept_errors.length > 0 &&
    job.escalated?.reason !== 'asked_for_human';
  const anyway = { label: 'Retry anyway', run: createAction(repeats?.from ?? undefined, true).run };
  if (!refused && job.last_error?.code === 'undo_not_reached') {
    const warning = warn(
      'The handler no longer reaches a step that has an undo, so fix the code first. “Retry anyway” continues without that step and leaves its effect in place.',
    );
    return { ...plain, list, warning, instead: [anyway] };
  }
  if (!refused && job.last_error?.code === 'list_grew') {
    const warning = warn(
      'The job stops again while its list is longer than the one that it added. “Retry anyway” continues without adding the other items.',
    );
    return { ...plain, list, warning, instead: [anyway] };
  }
  if (!refused && !mayNotHelp) return { ...plain, list, warning: warn(warnOfLostResults(job)) };

  const failed = failed_step === null ? 'the step that failed last' : listSteps([failed_step]);
  const rerun = { label: 'Run again as a new job', run: runAsNewJob(job) };
  const mayRerun = may('operate') && undone_by !== 'parent';
  if (
    refused &&
    job.steps?.some((one) => one.name === failed_step && one.options?.['has_cancelled'])
  )
    return {
      ...plain,
      title: `Run ${nameOfJob(job)} again?`,
      effect: `A retry is not possible: ${failed} has cancelled the other children. A new job replaces this one, and runs all steps again.`,
      confirm: rerun.label,
      run: rerun.run,
    };
  const isUndone = undone_by !== null;
  const why = isUndone
    ? `${UNDONE_BY[undone_by]}.`
    : undone.length > 0
      ? 'your code continued after a step’s error, and may have reversed a step that has no undo.'
      : `your code continued after the error in ${failed}, for example to undo a step. A retry would replay that error, and the job would fail again.`;
  const anywayDoes =
    undone.length > 0
      ? `runs ${listSteps(runs_again)} again. If your own code has undone any steps`
      : `${isUndone ? '' : `runs ${failed} again, and `}keeps all finished steps. If the job has undone some of them`;
  const warning = warn(
    `“Retry anyway” ${anywayDoes}, it continues as if they were still in effect. For example, a refunded order would ship.`,
  );
  const aboutRerun = mayRerun
    ? ' A new job replaces this one. It runs all steps again, with new idempotency keys.'
    : '';
  if (!refused) {
    const effect = plain.effect + aboutRerun;
    return { ...plain, effect, list, warning, instead: mayRerun ? [anyway, rerun] : [anyway] };
  }
  const first = mayRerun ? rerun : anyway;
  return {
    ...plain,
    title: `Run ${nameOfJob(job)} again?`,
    effect: `A normal retry is not possible: ${why}${aboutRerun}${undone_by === 'parent' ? ' Choose Retry on its parent’s page instead.' : ''}`,
    list: listRepeats(job),
    warning,
    confirm: first.label,
    danger: !mayRerun,
    instead: mayRerun ? [anyway] : [],
    run: first.run,
  };
}

/** Whether this undo is blocking the rollback until a person steps in. */
export function needsPerson({ state }: JobUndo): boolean {
  return state === 'stuck' || state === 'asked';
}

function explainPendingUndos(job: JobSummary & Partial<Job>): AskedAction {
  const title = `${nameOfJob(job)} cannot be retried yet`;
  const { step, is_pivot, undo_job_id } = job.undos?.find(needsPerson) ?? {};
  if (!undo_job_id)
    return {
      title,
      subject: job.id,
      effect: 'Its undos are still running. Retry the job when they have finished.',
      ...leadTo('See the undos', job.id),
    };
  return {
    title,
    subject: job.id,
    effect: is_pivot
      ? `It is unknown whether its pivot “${step}” happened. Answer that question, and then retry this job.`
      : `The undo of “${step}” is stuck, and the earlier undos are waiting for it. Resolve it, and then retry this job.`,
    ...leadTo(is_pivot ? 'Open the question' : 'Open the undo', undo_job_id),
  };
}

function explainNotUndone(job: JobSummary & Partial<Job>): AskedAction {
  const standing = (job.undos ?? [])
    .filter(({ state }) => state !== 'undone' && state !== 'not_needed')
    .map(({ step }) => step);
  return {
    title: `${nameOfJob(job)} cannot be retried`,
    subject: job.id,
    effect:
      'A retry would repeat work that was not undone: a pivot, a step whose undo has not run, or a spawned child that is still active. If it is a child, wait for it or cancel it, and then retry. Otherwise finish the work by hand, and cancel this job. Or undo the rest by hand, and start over with “Copy and edit”.',
    list: listRepeats(job),
    warning: standing.length > 0 ? `Not undone: ${listSteps(standing)}.` : undefined,
    ...leadTo('See the undos', job.id),
  };
}

/** Lists each step whose effect would happen again, and what that means for its kind of step. */
function listRepeats({ retry, steps = [] }: Partial<Job>): AskedAction['list'] {
  const items = retry?.repeats?.steps.map((name) => {
    const kind = steps.find((step) => step.name === name)?.kind;
    const step = listSteps([name]);
    if (kind === 'signal') return `${step} waits again, so you must resend its signal or event.`;
    return `${step} ${kind === 'spawn' ? 'starts its child jobs again' : 'takes effect again'}.`;
  });
  // Plain steps don't prevent a retry, but they repeat too, and one of them may be a payment.
  const listed = new Set([...(retry?.repeats?.steps ?? []), ...(retry?.undone ?? [])]);
  const plain = steps
    .filter(({ kind, state }) => kind === 'step' && state === 'done')
    .filter(({ name }) => retry?.runs_again.includes(name) && !listed.has(name))
    .map(({ name }) => `${listSteps([name])} runs again.`);
  return items && { title: 'Steps that were not undone', items: [...items, ...plain] };
}

/** Returns the confirm button for a dialog that only explains something. The button just opens a job's page. */
function leadTo(confirm: string, id: string): Pick<AskedAction, 'confirm' | 'run'> {
  return {
    confirm,
    run() {
      go(jobPath(id));
      return Promise.resolve('');
    },
  };
}

function warnOfLostResults({ steps = [] }: Partial<Job>): string | undefined {
  const lost = steps.filter((step) => step.result_problem !== null).map(({ name }) => name);
  if (lost.length === 0) return undefined;
  return `The result of ${listSteps(lost)} was not stored, so the job would fail again. To run that step again, open it and choose “Retry from this step”.`;
}

/** Returns an action that reruns the job as a new job. Repeating the request is safe, because it returns the same new job. */
function runAsNewJob(job: JobSummary): AskedAction['run'] {
  return async ({ reason, note = '' }) => {
    const request = { job: job.id, reason: reason ?? note, ...asSeen(job) };
    const { id } = requireChange(await call('rerunJob', request));
    go(jobPath(id ?? job.id));
    return 'This new job replaces the old one.';
  };
}

/** The dialog that repeats a succeeded job. */
export function rerunAction(job: Job): AskedAction {
  // Choose the id only once, so that a retry after a lost response can't add a second job.
  const id = createIds({ now: () => clock.peek() }).uuidv7();
  return {
    title: `Rerun ${nameOfJob(job)}?`,
    subject: job.id,
    effect:
      'This adds a new job with the same payload. This job and its result stay as they are. The new job does not get the signals and events that this one got.',
    warning:
      'All of its work is done again, with new idempotency keys. For example, a customer could be charged twice.',
    fields: [REASON],
    confirm: 'Rerun the job',
    async run({ reason = '' }) {
      requireChange(await call('rerunJob', { job: job.id, state: 'succeeded', id, reason }));
      go(jobPath(id));
      return 'Job added.';
    },
  };
}

function listSteps(names: readonly string[]): string {
  return listNames(names.map((name) => `“${stepTitle(name)}”`));
}

function listNames(names: readonly string[]): string {
  const shown = names.slice(0, MAX_NAMES);
  const more = names.length - shown.length;
  return shown.join(', ') + (more > 0 ? ` and ${wholeNumber(more)} more` : '');
}
