/** Dialogs for decisions that only a person can make. */
import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { span } from '../../../../../shared/lib/durations.ts';
import type { JsonObject } from '../../../../../shared/lib/json.ts';
import { MAX_NOTE_CHARS } from '../../../../../shared/lib/limits.ts';
import {
  askAssign,
  askCancel,
  asSeenStep,
  isPullQueue,
  nameOfJob,
  stepsAfterRetry,
} from '../../actions.ts';
import { newUuid } from '../../browser-ports.ts';
import {
  ask,
  call,
  clock,
  may,
  notify,
  notifyError,
  session,
  type AskedAction,
} from '../../dashboard-state.ts';
import { secondsSince } from '../../parts/format.ts';
import { Button, endedWhy, errorText, isQuestion } from '../../parts/parts.tsx';
import { getResultFields, readResultFields } from '../../parts/result.ts';
import { readForm } from '../../parts/schema-values.ts';
import { Ring } from '../../parts/state.tsx';
import { withSteps } from '../job/retry.ts';
import { getHolder, LEASE_SECONDS, report, takeJob, type Holder } from './lease-calls.ts';

interface Question {
  readonly message: string;
  readonly choices?: readonly string[];
}

/** Returns the signed-in user as a lease holder. */
export const me = (): Holder => ({ call, session, newUuid });

/** Returns the question if this job represents a question asked by a workflow step. */
export function getQuestion({ escalated }: JobSummary): Question | undefined {
  return escalated?.reason === 'question' ? (escalated.error as unknown as Question) : undefined;
}

/** Whether the job's worker has asked a question. The answer only reaches a worker if the job is sent back. */
function hasAsked({ escalated }: JobSummary): boolean {
  return escalated?.reason === 'asked_for_human';
}

/** Whether someone on a board has asked a question. A handler that calls for a person expects a decision instead. */
export function isBoardQuestion(job: JobSummary): boolean {
  return hasAsked(job) && isPullQueue(job.queue);
}

/** Describes the answer to a step's question, so that it gets the same form as a task's result. */
export function toAnswerSchema(choices?: readonly string[]): JsonObject {
  return { title: 'Your answer', ...(choices ? { enum: [...choices] } : { type: 'string' }) };
}

/** Opens a dialog to confirm `choice` as the answer, or to type an answer if `choice` is omitted. */
function askAnswer(id: string, question: string, choice?: string): void {
  ask({
    title: choice === undefined ? 'Answer' : `Answer “${choice}”?`,
    subject: id,
    effect: question,
    confirm: 'Send the answer',
    schema: choice === undefined ? toAnswerSchema() : undefined,
    async run(values) {
      // With `lease: null`, `report` first claims the job, or reuses the user's lease if they already hold one. We didn't need to
      // claim it when the dialog opened, because the question can't have changed since the user read it.
      await report(me(), { id, lease: null, escalated: null }, 'complete', {
        result: choice ?? readForm(toAnswerSchema(), values),
      });
      return 'The answer was saved.';
    },
  });
}

/** A draft belongs to one question, because a job that was sent back can return with another. */
function toSubject({ id, escalated }: JobSummary): unknown {
  return [id, escalated?.since];
}

/** Repeats the question in a dialog, which covers the page that showed it. */
function listQuestion({ escalated }: JobSummary): AskedAction['list'] {
  if (!escalated) return undefined;
  const title = isQuestion(escalated.reason) ? 'The question' : 'Why it needs a person';
  return { title, items: [endedWhy(escalated)] };
}

/** @param typed what the user already typed in the previous form */
export function askComplete(job: JobSummary, typed = ''): void {
  const complete =
    (schema?: JsonObject): AskedAction['run'] =>
    async (values) => {
      const result = schema ? readForm(schema, values) : readResultFields(values);
      await report(me(), job, 'complete', { result });
      return 'The job is complete.';
    };
  ask({
    subject: toSubject(job),
    title: `Complete ${nameOfJob(job)}?`,
    effect: 'Use this if you did the work yourself. The job counts as done and does not run again.',
    list: listQuestion(job),
    warning: hasAsked(job)
      ? 'This does not answer the question. To give a worker your answer, send the job back instead.'
      : undefined,
    confirm: 'Complete the job',
    async load(signal) {
      const { types } = await call('listJobTypes', { type: job.type }, { signal });
      const schema = types[0]?.result_schema;
      if (schema) return { schema, run: complete(schema) };
      // Whoever added a task expects an answer.
      const fields = getResultFields({ initial: typed, required: isPullQueue(job.queue) });
      return { fields, run: complete() };
    },
    run: complete(),
  });
}

/** @param typed the note that the user already typed in the previous form */
export function askSendBack(
  job: JobSummary & Partial<Job>,
  { fromStep, typed = '' }: { readonly fromStep?: string; readonly typed?: string } = {},
): void {
  const createAction = (from?: string, anyway?: true): AskedAction => ({
    title: `Send ${nameOfJob(job)} back?`,
    subject: toSubject(job),
    effect: `The job goes back to “${job.queue}” with a full set of attempts. ${stepsAfterRetry(from)}`,
    confirm: isBoardQuestion(job) ? 'Send the answer' : 'Send it back',
    fields: [
      {
        name: 'note',
        label: isBoardQuestion(job) ? 'Your answer' : 'Note for the next worker',
        required: true,
        lines: 4,
        max: MAX_NOTE_CHARS,
        initial: typed,
        hint: 'Agents read this note, so say what to do differently.',
      },
    ],
    async run({ note = '' }) {
      await report(me(), job, 'sendBack', { note, from_step: from, anyway });
      return 'The job is back in its queue.';
    },
  });
  const action = withSteps(job, fromStep, createAction);
  ask({ ...action, list: action.list ?? listQuestion(job) });
}

/** Opens a dialog to record whether a step with an unknown outcome actually happened. */
export function askResolveStep(job: Job, name: string, happened: boolean): void {
  const { id, undos } = job;
  const outcome = happened ? 'happened' : 'did not happen';
  const final = undos.some((one) => one.step === name && !one.is_pivot) ? '' : ' This is final.';
  ask({
    title: `Record that “${name}” ${outcome}?`,
    subject: id,
    effect: happened
      ? `First check that it really happened. The next attempt will not run the step again.${final}`
      : `First check that it did not happen. The next attempt will run the step, so if you are wrong, it will happen twice.${final}`,
    confirm: `It ${outcome}`,
    danger: !happened,
    fields: happened ? getResultFields() : [],
    async run(values) {
      const result = readResultFields(values);
      await call('resolveStep', { ...asSeenStep(job, name), happened, result });
      return `Recorded that “${name}” ${outcome}.`;
    },
  });
}

/** Shows the actions that the user can take on an escalated job. A question can be answered without claiming it first. */
export function EscalationActions({ job }: { readonly job: JobSummary }) {
  const { mine, mayAct } = useHolder(job);
  const assign = may('operate') ? <Button onClick={() => askAssign(job)}>Assign</Button> : null;
  if (!mayAct)
    return (
      <>
        <WhyNot job={job} />
        {assign}
      </>
    );
  const question = getQuestion(job);
  return (
    <>
      {mine ? <Button onClick={() => askCancel(job)}>Cancel</Button> : assign}
      <HoldButtons job={job} class={mine || question || hasAsked(job) ? '' : 'primary'} />
      {question ? (
        <Answers id={job.id} text={question.message} choices={question.choices} />
      ) : hasAsked(job) ? (
        <>
          {mine && <Button onClick={() => askComplete(job)}>Complete</Button>}
          <Button key="answer" class="primary" onClick={() => askSendBack(job)}>
            Answer and send back
          </Button>
        </>
      ) : mine ? (
        <>
          <Button onClick={() => askSendBack(job)}>Send back</Button>
          <Button class="primary" onClick={() => askComplete(job)}>
            Complete
          </Button>
        </>
      ) : null}
    </>
  );
}

/** Says why the user can't answer, if that is so. */
export function WhyNot({ job }: { readonly job: JobSummary }) {
  const { holder, mayAct, left } = useHolder(job);
  if (mayAct) return null;
  return (
    <span class="quiet">
      {may('human')
        ? `${holder} has taken this. Nobody else can answer for ${span(left)}, unless they release it.`
        : 'To answer, you need the “human” scope.'}
    </span>
  );
}

/** Shows a button for each of a question's choices, or a single button for a free-text answer. */
export function Answers(props: {
  readonly id: string;
  readonly text: string;
  readonly choices: readonly string[] | undefined;
}) {
  return (
    <span class="actions" role="group" aria-label="Answer">
      {(props.choices ?? [undefined]).map((choice) => (
        <Button class="primary" onClick={() => askAnswer(props.id, props.text, choice)}>
          {choice ?? 'Answer'}
        </Button>
      ))}
    </span>
  );
}

const SHOWN_FAILURES = 5;

/** Lists a job's last failures with their workers, so that a person can see whether the job or one worker is at fault. */
export function FailedAttempts({ job }: { readonly job: Job }) {
  const all = job.attempts.filter(
    ({ outcome, error }) => error !== null && (outcome === 'failed' || outcome === 'lease_expired'),
  );
  if (all.length === 0) return null;
  return (
    <section class="failures" aria-label="Failed attempts">
      <div class="section-head">
        <h2>Failed attempts</h2>
        {all.length > SHOWN_FAILURES && <span class="small quiet">the last {SHOWN_FAILURES}</span>}
      </div>
      <ol>
        {all.slice(-SHOWN_FAILURES).map(({ fencing_token, attempt, owner, outcome, error }) => (
          <li key={fencing_token}>
            <small>
              Attempt {attempt} by {owner}
            </small>
            {outcome === 'lease_expired' ? 'The lease expired without a report.' : errorText(error)}
          </li>
        ))}
      </ol>
    </section>
  );
}

// Components that show who has claimed a job and how much time they have left.

export function HolderLine({ job }: { readonly job: JobSummary }) {
  const { holder, mine, left, now } = useHolder(job);
  return (
    <span class="ask-foot">
      {holder && <Ring left={left / LEASE_SECONDS} />}
      {holder
        ? `${mine ? 'You' : holder}, ${span(left)} left`
        : `Not taken · waiting ${span(secondsSince(job.escalated?.since ?? job.created_at, now))}`}
    </span>
  );
}

export function HolderBar({ job }: { readonly job: JobSummary }) {
  const { holder, mine, left } = useHolder(job);
  return (
    <div class="holder">
      {holder && <Ring left={left / LEASE_SECONDS} />}
      <p>
        <b>{holder ? `${mine ? 'Yours' : `${holder} has it`} for ${span(left)}.` : 'Not taken.'}</b>{' '}
        {mine && <span class="quiet">Only you can answer until then.</span>}
      </p>
      <div class="end">
        <HoldButtons job={job} class="plain little" />
      </div>
    </div>
  );
}

function HoldButtons(props: { readonly job: JobSummary; readonly class: string }) {
  const { job } = props;
  const { mine, mayAct, now } = useHolder(job);
  const announce = (work: Promise<unknown>, message: string): void =>
    void work.then(() => notify(message), notifyError);
  const take = (): void => announce(takeJob(me(), job), 'You have the job for an hour.');
  const release = (): void =>
    announce(report(me(), job, 'release', {}), 'Released. Others can take it.');
  // A heartbeat only renews the lease if its `step` is higher than the last one, so use the current time.
  const renewal = { step: Math.floor(now), lease_seconds: LEASE_SECONDS };
  const keep = (): void =>
    announce(report(me(), job, 'heartbeat', renewal), 'Your time was extended.');
  if (!mayAct) return null;
  return (
    <>
      {mine && (
        <Button key="keep" class={props.class} onClick={keep}>
          Keep longer
        </Button>
      )}
      <Button key="take" class={props.class} onClick={mine ? release : take}>
        {mine ? 'Release' : 'Take it'}
      </Button>
    </>
  );
}

export function useHolder(job: JobSummary) {
  const now = clock.value;
  const holder = getHolder(job, now);
  const mine = holder === session.actor;
  const left = job.lease === null ? 0 : -secondsSince(job.lease.expires_at, now);
  return { holder, mine, left, now, mayAct: may('human') && (mine || holder === undefined) };
}
