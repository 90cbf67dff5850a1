import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { askAssign, askCancel } from '../../actions.ts';
import { useBoard } from '../../hooks.ts';
import { Button } from '../../parts/parts.tsx';
import { askAnswer, askComplete, askSendBack, questionOf } from './decisions.ts';
import { HoldButtons, useHolder } from './holder.tsx';

/** What this person may do with a job that needs a person. They can answer a question without taking it first. */
export function EscalationActions({ job }: { readonly job: JobSummary }) {
  const board = useBoard();
  const { mine, mayAct } = useHolder(job);
  const assign = board.may('operate') ? (
    <Button onClick={() => askAssign(board, job)}>Assign</Button>
  ) : null;
  if (!mayAct) return assign;
  const question = questionOf(job);
  return (
    <>
      {mine ? <Button onClick={() => askCancel(board, job)}>Cancel</Button> : assign}
      <HoldButtons job={job} class={mine || question ? '' : 'primary'} />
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

/** One button per choice of a question, or one for a free answer. */
export function Answers(props: {
  readonly id: string;
  readonly text: string;
  readonly choices: readonly string[] | undefined;
}) {
  const board = useBoard();
  return (
    <span class="actions" role="group" aria-label="Answer">
      {(props.choices ?? [undefined]).map((choice) => (
        <Button class="primary" onClick={() => askAnswer(board, props.id, props.text, choice)}>
          {choice ?? 'Answer'}
        </Button>
      ))}
    </span>
  );
}
