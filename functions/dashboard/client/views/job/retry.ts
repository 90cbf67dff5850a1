/**
 * What the dialogs of Retry and of sending back say about one job, and what they offer if its handler has built on the error
 * that ended it. The database decides which steps run again (`job.retry`); this file only puts that into words.
 */
import { UNDONE_BY } from '../../../../../shared/health/wait-reason.ts';
import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { nameOfJob, requireChange } from '../../actions.ts';
import { call, go, may, type AskedAction } from '../../dashboard-state.ts';
import { stepTitle, wholeNumber } from '../../parts/format.ts';
import { jobPath } from '../../router.ts';

const MAX_NAMES = 5;

/**
 * Adds what will happen to the steps of the job to a dialog that retries it.
 *
 * @param createAction the dialog, with or without `anyway`. Its first field is the reason
 */
export function withSteps(
  job: JobSummary & Partial<Job>,
  fromStep: string | undefined,
  createAction: (anyway?: true) => AskedAction,
): AskedAction {
  const plain = createAction();
  if (fromStep !== undefined) {
    const warning =
      'Their effects may happen twice, and the job may take another branch than before. What it has undone stays undone.';
    return { ...plain, warning };
  }
  if (!job.retry) return plain;
  const { refused, undone_by, failed_step, runs_again, kept_errors } = job.retry;
  const items = [
    runs_again.length > 0 && `Runs again: ${listSteps(runs_again)}.`,
    kept_errors.length > 0 &&
      `Keeps its error, so that the job takes the same branch: ${listSteps(kept_errors)}.`,
  ].filter((item) => item !== false);
  const list = items.length > 0 ? { title: 'Steps', items } : undefined;
  // If no step is to blame, a stored error may still be why the handler has thrown.
  const mayNotHelp =
    failed_step === null &&
    runs_again.length === 0 &&
    kept_errors.length > 0 &&
    job.escalated?.reason !== 'asked_for_human';
  if (!refused && !mayNotHelp) return { ...plain, list, warning: warnOfLostResults(job) };

  const failed = failed_step === null ? 'the step that failed last' : listSteps([failed_step]);
  const anyway = { label: 'Retry anyway', run: createAction(true).run };
  const rerun = { label: 'Run again as a new job', run: runAsNewJob(job) };
  const mayRerun = may('operate') && undone_by !== 'parent';
  const isUndone = undone_by !== null;
  const why = isUndone
    ? `${UNDONE_BY[undone_by]}.`
    : `your code has gone on after the error of ${failed}, for example with an undo. That error stays, and would end the job again.`;
  const warning = `“Retry anyway” ${isUndone ? '' : `runs ${failed} again, and `}keeps all finished steps. If the job has undone some of them, it goes on as if it had not: a refunded order would ship.`;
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
    effect: `A plain retry is refused: ${why}${aboutRerun}`,
    warning,
    confirm: first.label,
    danger: !mayRerun,
    instead: mayRerun ? [anyway] : [],
    run: first.run,
  };
}

function warnOfLostResults({ steps = [] }: Partial<Job>): string | undefined {
  const lost = steps.filter((step) => step.result_problem !== null).map(({ name }) => name);
  if (lost.length === 0) return undefined;
  return `The result of ${listSteps(lost)} was not kept, so the job would end again. To run that step again, open it and choose “Retry from this step”.`;
}

/** A repeat of the call returns the same new job. */
function runAsNewJob(job: JobSummary): AskedAction['run'] {
  return async ({ reason, note = '' }) => {
    const { id } = requireChange(await call('rerunJob', { job: job.id, reason: reason ?? note }));
    go(jobPath(id ?? job.id));
    return 'This new job has taken the place of the old one.';
  };
}

function listSteps(names: readonly string[]): string {
  const shown = names.slice(0, MAX_NAMES).map((name) => `“${stepTitle(name)}”`);
  const more = names.length - shown.length;
  return shown.join(', ') + (more > 0 ? ` and ${wholeNumber(more)} more` : '');
}
