/** The dialogs for jobs that have not ended. */
import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { nameOfJobs, REASON, theJobs } from '../../actions.ts';
import type { AskedAction } from '../../asked-action.ts';
import type { Board } from '../../board-state.ts';
import { viewerZone } from '../../parts/calendar.ts';
import { localInput } from '../../parts/format.ts';
import { PRIORITY_NAMES } from '../../parts/job-options.ts';
import { readJson } from '../../parts/json-text.ts';
import { waitsInStep } from '../../parts/waiting-for.ts';
import { Problem } from '../../problem.ts';
import { oneByOne } from '../jobs/bulk.ts';

type Jobs = readonly JobSummary[];

const HOUR_MS = 3_600_000;

export function runNowAction(board: Board, jobs: Jobs): AskedAction {
  return {
    title: `Run ${nameOfJobs(jobs)} now?`,
    effect: 'The scheduled time no longer applies.',
    confirm: `Run ${theJobs(jobs.length)} now`,
    run: edit(board, jobs, 'can start now', () => ({
      run_at: new Date(board.clock.peek()).toISOString(),
    })),
  };
}

export function rescheduleAction(board: Board, jobs: Jobs): AskedAction {
  const due = Date.parse(jobs[0]?.run_at ?? '');
  const now = board.clock.peek();
  const initial = localInput(due > now ? due : now + HOUR_MS).slice(0, 16);
  return {
    title: `Reschedule ${nameOfJobs(jobs)}?`,
    effect: `Enter the time in your time zone, ${viewerZone()}. A time in the past means now.`,
    warning: jobs.some(waitsInStep)
      ? 'An earlier time does not end a sleep or a wait within the job.'
      : undefined,
    confirm: `Reschedule ${theJobs(jobs.length)}`,
    fields: [{ name: 'at', label: 'Run at', type: 'datetime-local', required: true, initial }],
    run: edit(board, jobs, 'rescheduled', ({ at = '' }) => ({
      run_at: new Date(at).toISOString(),
    })),
  };
}

export function priorityAction(board: Board, jobs: Jobs): AskedAction {
  const initial = jobs[0]?.priority ?? '';
  return {
    title: `Change the priority of ${nameOfJobs(jobs)}?`,
    effect: 'Workers prefer jobs with a higher priority.',
    confirm: `Change ${theJobs(jobs.length)}`,
    fields: [
      { name: 'priority', label: 'Priority', choices: PRIORITY_NAMES, required: true, initial },
    ],
    run: edit(board, jobs, 'changed', ({ priority }) => ({ priority })),
  };
}

function edit(
  board: Board,
  jobs: Jobs,
  done: string,
  bodyOf: (values: Readonly<Record<string, string>>) => object,
): AskedAction['run'] {
  const run = oneByOne(board, jobs, done);
  return (values, _checked, progress) =>
    run((id) => board.call('editJob', { id, ...bodyOf(values) }), progress);
}

export function cancelAction(board: Board, jobs: Jobs): AskedAction {
  const run = oneByOne(board, jobs, 'cancelled');
  return {
    title: `Cancel ${nameOfJobs(jobs)}?`,
    effect: 'Waiting jobs will not run. Running jobs are asked to stop, and end as cancelled.',
    confirm: `Cancel ${theJobs(jobs.length)}`,
    danger: true,
    fields: [{ ...REASON, required: false }],
    run: ({ reason }, _checked, progress) =>
      run((id) => board.call('cancelJob', { id, reason: reason || undefined }), progress),
  };
}

const SIGNAL_OUTCOMES: Readonly<Record<string, string>> = {
  buffered: 'The signal is saved until the job waits for it.',
  ended: 'The job had already ended.',
};

export function signalAction(board: Board, job: Job): AskedAction {
  const wait = job.steps.find(({ kind, state }) => kind === 'signal' && state === 'open');
  const names = wait?.options?.['signals'] as readonly string[] | undefined;
  const signal_id = board.newClaimId();
  return {
    title: `Send a signal to ${nameOfJobs([job])}?`,
    effect: names
      ? `The job waits for ${names.join(' or ')}.`
      : 'The job gets the signal when it waits for it.',
    confirm: 'Send the signal',
    fields: [
      {
        name: 'name',
        label: 'Name',
        required: true,
        initial: names?.length === 1 ? names.join() : '',
      },
      { name: 'data', label: 'Payload as JSON', lines: 4, max: 100_000 },
    ],
    async run({ name = '', data }) {
      const { value: payload, problem } = readJson(data || 'null');
      if (problem) throw new Problem(problem);
      const { outcome } = await board.call('signalJob', { id: job.id, name, payload, signal_id });
      return SIGNAL_OUTCOMES[outcome] ?? 'The job got the signal.';
    },
  };
}
