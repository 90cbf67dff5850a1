import { askAssign, askCancel } from '../../actions.ts';
import { useBoard, useCell } from '../../hooks.ts';
import { Button } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import type { JobSummary } from '../../wire.ts';
import { askAnswer, askComplete, askSendBack } from './decisions.ts';
import { holderOf, report, takeJob } from './lease-calls.ts';

/** What this person may do with a job that needs a person. They can answer a question without taking it first. */
export function EscalationActions({ job }: { readonly job: JobSummary }) {
  const board = useBoard();
  const holder = holderOf(job, useCell(board.clock));
  const mine = holder === board.session.actor;
  const notify = (work: Promise<unknown>, message: string): void => {
    work.then(
      () => board.notify(message),
      (error: unknown) => board.notify(describe(error).what, true),
    );
  };
  const take = (): void =>
    notify(takeJob(board, { job_id: job.id }), 'You have the job for an hour.');
  const release = (): void =>
    notify(report(board, job, 'release', {}), 'Another person can take the job now.');
  const assign = board.may('operate') ? (
    <Button onClick={() => askAssign(board, job)}>Assign</Button>
  ) : null;
  if (!board.may('human') || (holder !== undefined && !mine)) return assign;
  const question =
    job.escalated?.reason === 'question' ? (job.escalated.error as unknown as Question) : undefined;
  return (
    <>
      {mine ? <Button onClick={() => askCancel(board, job)}>Cancel</Button> : assign}
      <Button class={mine || question ? '' : 'primary'} onClick={mine ? release : take}>
        {mine ? 'Release' : 'Take it'}
      </Button>
      {question ? (
        <Answers id={job.id} text={question.message} choices={question.choices} />
      ) : mine ? (
        <>
          <Button onClick={() => askSendBack(board, job)}>Send back</Button>
          <Button class="primary" onClick={() => askComplete(board, job)}>
            Complete
          </Button>
        </>
      ) : null}
    </>
  );
}

interface Question {
  readonly message: string;
  readonly choices?: readonly string[];
}

/** One button per choice of a question, or one for a free answer. */
export function Answers(props: {
  readonly id: string;
  readonly text: string;
  readonly choices: readonly string[] | undefined;
}) {
  const board = useBoard();
  return (
    <span class="actions answers" role="group" aria-label="Answer">
      {(props.choices ?? [undefined]).map((choice) => (
        <Button class="primary" onClick={() => askAnswer(board, props.id, props.text, choice)}>
          {choice ?? 'Answer'}
        </Button>
      ))}
    </span>
  );
}
