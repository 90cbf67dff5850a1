/**
 * What the dialogs of Retry and of sending back say about one job, and what they offer if its handler has built on the error that
 * ended it. The database decides which steps run again (`job.retry`); this file only puts that into words.
 */
import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { nameOfJob } from '../../actions.ts';
import type { AskedAction, Board } from '../../board-state.ts';
import { stepTitle, wholeNumber } from '../../parts/format.ts';
import { jobPath } from '../../router.ts';

const MAX_NAMES = 5;

/**
 * Adds what will happen to the steps of the job to a dialog that retries it.
 *
 * @param createAction the dialog, with or without `anyway`. Its first field is the reason
 */
export function withSteps(
  board: Board,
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
  const { refused, failed_step, runs_again, kept_errors } = job.retry;
  const items = [
    runs_again.length > 0 && `Runs again: ${listSteps(runs_again)}.`,
    kept_errors.length > 0 &&
      `Keeps its error, so that the job takes the same branch: ${listSteps(kept_errors)}.`,
  ].filter((item) => item !== false);
  const list = items.length > 0 ? { title: 'Steps', items } : undefined;
  // If no step is to blame, a stored error may still be why the handler has thrown.
  const mayNotHelp = failed_step === null && runs_again.length === 0 && kept_errors.length > 0;
  if (!refused && !mayNotHelp) {
    const mayBeUndone =
      job.dead && job.on_dead_job_id && job.steps?.some(({ state }) => state === 'done');
    return {
      ...plain,
      list,
      warning: mayBeUndone ? 'Check that its onDead job has not undone them.' : undefined,
    };
  }

  const failed = failed_step === null ? 'the step that failed last' : listSteps([failed_step]);
  const anyway = { label: 'Retry anyway', run: createAction(true).run };
  const rerun = { label: 'Run again as a new job', run: runAsNewJob(board, job) };
  const mayRerun = board.may('operate');
  const warning = `“Retry anyway” runs ${failed} again, and keeps all finished steps. If the job has undone some of them, it goes on as if it had not: a refunded order would ship.`;
  const aboutRerun = mayRerun
    ? ' A new job starts from the first step, with its own idempotency keys, and replaces this one.'
    : '';
  if (!refused) {
    const effect = plain.effect + aboutRerun;
    return { ...plain, effect, list, warning, instead: mayRerun ? [anyway, rerun] : [anyway] };
  }
  const first = mayRerun ? rerun : anyway;
  return {
    ...plain,
    title: `Run ${nameOfJob(job)} again?`,
    effect: `A plain retry is refused: your code has gone on after the error of ${failed}, for example with an undo. That error stays, and would end the job again.${aboutRerun}`,
    warning,
    confirm: first.label,
    danger: !mayRerun,
    instead: mayRerun ? [anyway] : [],
    run: first.run,
  };
}

/** A repeat of the call returns the same new job. */
function runAsNewJob(board: Board, job: JobSummary): AskedAction['run'] {
  return async ({ reason, note = '' }) => {
    const { id } = await board.call('rerunJob', { id: job.id, reason: reason ?? note });
    board.go(jobPath(id));
    return 'This new job has taken the place of the old one.';
  };
}

function listSteps(names: readonly string[]): string {
  const shown = names.slice(0, MAX_NAMES).map((name) => `“${stepTitle(name)}”`);
  const more = names.length - shown.length;
  return shown.join(', ') + (more > 0 ? ` and ${wholeNumber(more)} more` : '');
}
