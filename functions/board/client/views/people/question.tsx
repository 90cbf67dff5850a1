import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { useLoaded } from '../../hooks.ts';
import { shortId } from '../../parts/format.ts';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Ago, endedWhy, Failure, isQuestion, Link, Loading } from '../../parts/parts.tsx';
import { Face } from '../../parts/state.tsx';
import { jobPath, queuePath } from '../../router.ts';
import { AnswerForm } from './answer-form.tsx';
import { HolderBar } from './holder.tsx';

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
