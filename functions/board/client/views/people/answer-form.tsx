import { useState } from 'preact/hooks';

import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { askAssign, askCancel } from '../../actions.ts';
import { useBoard } from '../../hooks.ts';
import { Field, ProblemLine } from '../../parts/field.tsx';
import { useSubmit } from '../../parts/form.tsx';
import { Button } from '../../parts/parts.tsx';
import { askComplete, questionOf } from './decisions.ts';
import { useHolder } from './holder.tsx';
import { report } from './lease-calls.ts';

/** Answers a question, or sends a job back with a note. Sending takes the job, if it is still free. */
export function AnswerForm({ job }: { readonly job: JobSummary }) {
  const board = useBoard();
  const [text, setText] = useState('');
  const question = questionOf(job);
  const choices = question?.choices;
  const { problem, submit } = useSubmit(async () => {
    // Without a lease, `report` takes the job again. That also works after this person's time has run out.
    const free = { id: job.id, lease: null };
    if (question) await report(board, free, 'complete', { result: text });
    else await report(board, free, 'sendBack', { note: text });
    board.notify(question ? 'Answer sent. The job continues.' : 'The job is back in its queue.');
    document.querySelector('h1')?.focus();
  });
  const mayAnswer = board.may('human');
  const answer = choices && text ? `Send “${text}”` : 'Send the answer';
  return (
    <form onSubmit={submit}>
      {choices && (
        <fieldset class="answers" disabled={!mayAnswer}>
          <legend class="unseen">Your answer</legend>
          {choices.map((choice) => (
            <label key={choice}>
              <input
                type="radio"
                name="answer"
                required
                checked={choice === text}
                onChange={() => setText(choice)}
              />
              <b>{choice}</b>
            </label>
          ))}
        </fieldset>
      )}
      {mayAnswer && !choices && (
        <Field
          id="answer"
          label={question ? 'Your answer' : 'Note for the next worker'}
          hint={
            question ? undefined : 'The job runs again with this note and a full set of attempts.'
          }
          rows={4}
          value={text}
          onInput={setText}
          input={{ required: true, maxlength: 4000 }}
        />
      )}
      {problem && <ProblemLine>{problem}</ProblemLine>}
      <div class="send">
        {mayAnswer && (
          <button type="submit" class="button primary">
            {question ? answer : 'Send it back'}
          </button>
        )}
        <OtherActions job={job} />
      </div>
    </form>
  );
}

function OtherActions({ job }: { readonly job: JobSummary }) {
  const board = useBoard();
  const { mine, mayAct } = useHolder(job);
  return (
    <>
      {mayAct && !questionOf(job) && (
        <Button key="complete" class="plain" onClick={() => askComplete(board, job)}>
          I did it myself…
        </Button>
      )}
      {board.may('operate') && (
        <Button key="assign" class="plain" onClick={() => askAssign(board, job)}>
          Assign…
        </Button>
      )}
      {mine && (
        <Button key="cancel" class="plain" onClick={() => askCancel(board, job)}>
          Cancel…
        </Button>
      )}
    </>
  );
}
