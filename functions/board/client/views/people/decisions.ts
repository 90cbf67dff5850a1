/** Dialogs for what only a person can decide. */
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../../../../shared/lib/json.ts';
import { nameOfJob, stepsAfterRetry } from '../../actions.ts';
import type { Board } from '../../board-state.ts';
import { readJson } from '../../parts/json-text.ts';
import { report } from './lease-calls.ts';

const RESULT = {
  name: 'result',
  label: 'Result',
  lines: 2,
  max: 60_000,
  hint: 'JSON or plain text. Everyone who opens the job can read it.',
};

interface Question {
  readonly message: string;
  readonly choices?: readonly string[];
}

/** The question of a step, if this job is one. */
export function questionOf({ escalated }: JobSummary): Question | undefined {
  return escalated?.reason === 'question' ? (escalated.error as unknown as Question) : undefined;
}

/** Without a `choice`, the person writes the answer. */
export function askAnswer(board: Board, id: string, question: string, choice?: string): void {
  board.ask({
    title: choice === undefined ? 'Answer' : `Answer “${choice}”?`,
    effect: question,
    confirm: 'Send the answer',
    fields:
      choice === undefined
        ? [{ name: 'answer', label: 'Your answer', required: true, lines: 4, max: 4000 }]
        : [],
    async run({ answer }) {
      // A question never changes, so it is safe to take it again. A person who has it gets the same lease.
      await report(board, { id, lease: null }, 'complete', { result: choice ?? answer });
      return 'The answer is saved.';
    },
  });
}

export function askComplete(board: Board, job: JobSummary): void {
  board.ask({
    title: `Complete ${nameOfJob(job)}?`,
    effect: 'Use this if you did the work yourself. The job counts as done and does not run again.',
    confirm: 'Complete the job',
    fields: [RESULT],
    async run({ result }) {
      await report(board, job, 'complete', { result: jsonOrText(result) });
      return 'The job is complete.';
    },
  });
}

export function askSendBack(board: Board, job: JobSummary, fromStep?: string): void {
  board.ask({
    title: `Send ${nameOfJob(job)} back?`,
    effect: `The job goes back to “${job.queue}” with a full set of attempts. ${stepsAfterRetry(fromStep)}`,
    confirm: 'Send it back',
    fields: [
      {
        name: 'note',
        label: 'Note for the next worker',
        required: true,
        lines: 4,
        max: 4000,
        hint: 'Agents read it: say what to do differently.',
      },
    ],
    async run({ note = '' }) {
      await report(board, job, 'sendBack', { note, from_step: fromStep });
      return 'The job is back in its queue.';
    },
  });
}

/** Records whether a step with an unknown outcome has happened. */
export function askResolveStep(board: Board, id: string, name: string, happened: boolean): void {
  const state = happened ? 'done' : 'not done';
  board.ask({
    title: `Mark “${name}” as ${state}?`,
    effect: happened
      ? 'First check that it really happened. The next attempt will not do it again.'
      : 'First check that it did not happen. The next attempt will do it. If it was done already, it happens twice.',
    confirm: `It was ${state}`,
    danger: !happened,
    fields: happened ? [RESULT] : [],
    async run({ result }) {
      await board.call('resolveStep', { id, name, happened, result: jsonOrText(result) });
      return `${name} is marked as ${state}.`;
    },
  });
}

/** An empty field has no value. A number that would be rounded stays text. */
function jsonOrText(text = ''): JsonValue | undefined {
  const { value, problem } = readJson(text);
  return problem ? text || undefined : value;
}
