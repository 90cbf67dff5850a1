import { useState } from 'preact/hooks';

import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { askAssign, askCancel } from '../../actions.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { Field, ProblemLine } from '../../parts/field.tsx';
import { useSubmit } from '../../parts/form.tsx';
import { shortId } from '../../parts/format.ts';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Ago, Button, endedWhy, Failure, isQuestion, Link, Loading } from '../../parts/parts.tsx';
import { Face } from '../../parts/state.tsx';
import { jobPath, queuePath } from '../../router.ts';
import { askComplete, questionOf } from './decisions.ts';
import { HolderBar, useHolder } from './holder.tsx';
import { report } from './lease-calls.ts';

/** A job that needs a person: the question or the error, the form, and the facts to decide on. */
export function Question({ job }: { readonly job: JobSummary }) {
  const { escalated } = job;
  // The question of a step is a job of its own. The facts are in the job that asked.
  const isStep = escalated?.reason === 'question';
  const id = (isStep && job.parent_id) || job.id;
  const { value: source, error, reload } = useLoaded('getJob', { id });
  if (escalated === null) return null;
  const worker = isStep ? job.created_by : lastWorker(source);
  const asker = source?.type ?? shortId(id);
  return (
    <>
      <article class="question" aria-labelledby="question-title">
        <HolderBar job={job} />
        <header>
          <p class="asker">
            <Face name={asker} agent />
            <b>
              <Link to={jobPath(id)}>{asker}</Link>
            </b>{' '}
            <span class="quiet">
              {isQuestion(escalated.reason) ? 'asked' : 'failed'} <Ago at={escalated.since} />
              {worker && ` on ${worker}`}
            </span>
          </p>
          <h2 id="question-title">{endedWhy(escalated)}</h2>
          {escalated.note && <p>Note: {escalated.note}</p>}
        </header>
        <AnswerForm job={job} />
      </article>
      <div class="evidence">
        {error !== undefined && <Failure error={error} retry={reload} />}
        {source ? <Evidence job={job} source={source} /> : error === undefined && <Loading />}
      </div>
    </>
  );
}

/** People who took and released the job also have attempts. */
function lastWorker(job: Job | undefined): string | undefined {
  return job?.attempts.findLast(({ error }) => error !== null)?.owner;
}

function Evidence({ job, source }: { readonly job: JobSummary; readonly source: Job }) {
  const until = source.steps.find((step) => step.question_id === job.id)?.until;
  return (
    <>
      <section>
        <h2>About this job</h2>
        <dl>
          <div>
            <dt>Queue</dt>
            <dd>
              <Link to={queuePath(job.queue)}>{job.queue}</Link>
            </dd>
          </div>
          <div>
            <dt>Created by</dt>
            <dd>{source.created_by}</dd>
          </div>
          <div>
            <dt>Owner</dt>
            <dd>{job.escalated?.owner ?? '–'}</dd>
          </div>
          {until && (
            <div>
              <dt>Question expires</dt>
              <dd>
                <Ago at={until} />
              </dd>
            </div>
          )}
        </dl>
      </section>
      <JsonSection title="Payload" value={source.payload} personal />
    </>
  );
}

/** Answers a question, or sends a job back with a note. Sending takes the job, if it is still free. */
function AnswerForm({ job }: { readonly job: JobSummary }) {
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
