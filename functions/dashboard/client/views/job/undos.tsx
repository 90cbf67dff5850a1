/** Shows the state of a saga's undos, with buttons to unblock a stuck rollback. */
import { useState } from 'preact/hooks';

import type { Job, JobUndo } from '../../../../../shared/jobs/schemas.ts';
import { asSeen, asSeenStep, requireChange } from '../../actions.ts';
import { ask, call, clock, may } from '../../dashboard-state.ts';
import { useChanges, useLoaded } from '../../hooks.ts';
import { OUTCOME_STEP, plural, relative } from '../../parts/format.ts';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Button, endedWhy, Link } from '../../parts/parts.tsx';
import { getResultFields, readResultFields, RESULT_HINT } from '../../parts/result.ts';
import { State, type Look } from '../../parts/state.tsx';
import { jobPath } from '../../router.ts';
import { Answers, getQuestion, me } from '../escalation/decisions.tsx';
import { takeJob } from '../escalation/lease-calls.ts';
import { askRetry } from './actions.ts';
import { needsPerson } from './retry.ts';

/** How many of the latest undos are shown by default. Undos that need a person are always shown. */
const MAX_SHOWN = 10;

const STATES: Readonly<Record<JobUndo['state'], readonly [Look, word: string, meaning: string]>> = {
  held: ['scheduled', 'Held', 'Runs if the job dies or is cancelled'],
  dropped: ['cancelled', 'Dropped', 'Will not run, because the job passed a later pivot'],
  owed: ['waiting', 'Owed', 'Waiting for its turn'],
  running: ['running', 'Running', ''],
  stuck: ['dead', 'Stuck', ''],
  undone: ['done', 'Undone', ''],
  not_needed: ['done', 'Not needed', 'The step did not happen'],
  skipped: ['late', 'Skipped', 'The step may still be in effect'],
  open: ['waiting', 'Started', 'Once it finishes, earlier steps cannot be rolled back'],
  passed: ['done', 'Passed', 'Earlier steps cannot be rolled back'],
  asked: ['person', 'Unknown', ''],
};

export function Undos({ job }: { readonly job: Job }) {
  const [isWhole, setWhole] = useState(false);
  const { undos } = job;
  if (undos.length === 0) return null;
  const shown = undos.filter(
    (undo, at) => isWhole || at >= undos.length - MAX_SHOWN || needsPerson(undo),
  );
  return (
    <section class="section fall-section" aria-label="Undos">
      <div class="section-head">
        <h2>Undos</h2>
        <span class="small quiet">They run one at a time, in reverse order</span>
      </div>
      {shown.length < undos.length && (
        <Button class="plain little" onClick={() => setWhole(true)}>
          Show {undos.length - shown.length} more
        </Button>
      )}
      <ol class="undos">
        {shown.map((undo) => (
          <UndoRow undo={undo} />
        ))}
      </ol>
    </section>
  );
}

function UndoRow({ undo }: { readonly undo: JobUndo }) {
  const { step, undo_job_id: id, run_at } = undo;
  const [look, word, meaning] = STATES[undo.state];
  const type = undo.type ?? 'Pivot';
  const detail = run_at ? `Due ${relative(run_at, clock.value)}` : meaning;
  return (
    <li>
      <span>{step}</span>
      <State look={look}>{word}</State>
      <p>
        {id ? <Link to={jobPath(id)}>{type}</Link> : type}
        {detail && <span class="quiet"> · {detail}</span>}
      </p>
      {id && (needsPerson(undo) || isCorrectable(undo)) && <Blocker key={id} id={id} undo={undo} />}
    </li>
  );
}

/**
 * Shows a job in a saga's rollback that may need a person's attention:
 * - a dead or escalated undo
 * - a question about whether the saga passed its pivot
 * - an unfinished undo that relies on a person's answer, so that a wrong answer can be corrected
 */
function Blocker({ id, undo }: { readonly id: string; readonly undo: JobUndo }) {
  const { value: job, reload } = useLoaded('getJob', { id });
  useChanges(({ events }) => {
    if (events.some(({ job_id }) => job_id === id)) reload();
  });
  const stop = job?.dead ?? job?.escalated;
  if (!job || (!stop && !isCorrectable(undo))) return null;
  const question = getQuestion(job);
  return (
    <div class="entry-needs note watch">
      <p>{getOutcomeQuestion(job) ?? (stop ? endedWhy(stop) : job.last_error?.message)}</p>
      {question
        ? may('human') && <Answers id={id} text={question.message} choices={question.choices} />
        : stop && <UndoActions job={job} />}
      {isCorrectable(undo) && <Correction job={job} />}
    </div>
  );
}

function isCorrectable({ is_answered, state }: JobUndo): boolean {
  return is_answered && (state === 'owed' || state === 'stuck');
}

function Correction({ job }: { readonly job: Job }) {
  const step = job.steps.find(({ name }) => name === OUTCOME_STEP);
  if (isOutcomeUnknown(job)) return null;
  const result = step?.result_json ? `the result ${step.result_json.slice(0, 200)}` : 'no result';
  return (
    <div class="correction">
      <p>
        A person answered that it{' '}
        {step?.state === 'done' ? `happened, with ${result}` : 'did not happen'}. If that is wrong,
        answer again.
        {job.steps.length > 1 &&
          ' Then choose “Retry from this step” on the first step that used the wrong answer, because the undo’s finished steps keep their results.'}
      </p>
      <OutcomeButtons job={job} />
    </div>
  );
}

type SagaProps = { readonly job: Job; readonly only?: 'correction' | 'payload' | undefined };

/**
 * Shows the saga's payload next to one of its undos or questions. Each undo or question is a separate job, so without the saga's
 * payload, the user couldn't tell which customer order it concerns, for example.
 */
export function SagaOf({ job, only }: SagaProps) {
  const id = job.undoes?.job_id ?? (job.type === 'leasehold.question' && job.added_by);
  return id ? <Saga key={id + job.state} id={id} job={job} only={only} /> : null;
}

function Saga({ id, job, only }: SagaProps & { readonly id: string }) {
  const saga = useLoaded('getJob', { id }).value;
  if (!saga) return null;
  const undo = saga.undos.find((one) => one.undo_job_id === job.id);
  return (
    <>
      {only !== 'payload' && undo && isCorrectable(undo) && <Correction job={job} />}
      {only !== 'correction' && (
        <JsonSection title="Payload" of={saga.type} value={saga.payload} personal />
      )}
    </>
  );
}

/**
 * Returns the question "did the step happen?" if this undo is asking it. An undo asks a person when its step's outcome is unknown
 * and it has no `find` callback to check with. We cut off the end of the text, which explains how to answer through the API.
 */
export function getOutcomeQuestion(job: Job): string | undefined {
  if (job.escalated?.reason !== 'asked_for_human' || !isOutcomeUnknown(job)) return undefined;
  return endedWhy(job.escalated).split(' Record that, ')[0];
}

function isOutcomeUnknown({ steps }: Job): boolean {
  return steps.some(({ name, state }) => name === OUTCOME_STEP && state === 'uncertain');
}

/** Shows the buttons that unblock a dead or escalated undo. */
function UndoActions({ job }: { readonly job: Job }) {
  if (getOutcomeQuestion(job)) return <OutcomeButtons job={job} />;
  if (!may('operate')) return null;
  return (
    <Button class="primary" onClick={() => void askRetry(job)}>
      Retry the undo
    </Button>
  );
}

export function OutcomeButtons({ job }: { readonly job: Job }) {
  if (!may('operate') && !(job.escalated && may('human'))) return null;
  return (
    <span class="actions">
      <Button class="primary" onClick={() => askOutcome(job, true)}>
        It happened
      </Button>
      <Button class="primary" onClick={() => askOutcome(job, false)}>
        It did not happen
      </Button>
    </span>
  );
}

/**
 * Opens a dialog that records whether the step happened and then retries the undo. Recording the outcome is idempotent, so the
 * user can safely confirm again after an error.
 */
function askOutcome(job: Job, happened: boolean): void {
  const { id, type, undoes, escalated, dead, state } = job;
  const outcome = `“${undoes?.step}” ${happened ? 'happened' : 'did not happen'}`;
  const hint = `What the step would have returned. The undo gets it as undoes.result, so leave it empty only if the undo doesn't read it. ${RESULT_HINT}`;
  ask({
    title: `Record that ${outcome}?`,
    subject: id,
    effect: happened
      ? `Check with the external service first. ${type} will undo the step, and then the earlier undos will run.`
      : 'Check with the external service first, because this answer is final. If the step did happen, nothing will undo it, and a retry of the saga will run it a second time. The earlier undos run next.',
    confirm: happened ? 'Undo it' : 'Nothing to undo',
    danger: !happened,
    fields: happened ? getResultFields({ hint }) : [],
    async run(typed) {
      const result = readResultFields(typed);
      // Claim the job so that a colleague can't answer at the same time. Claiming it also lets this user answer without the
      // `operate` scope.
      const lease =
        escalated && may('human') && (await takeJob(me(), { id, lease: null, escalated }));
      await call('resolveStep', { ...asSeenStep(job, OUTCOME_STEP), happened, result });
      if (lease)
        await call('sendBackLease', { id, fencing_token: lease.fencing_token, note: outcome });
      else if (state === 'retrying')
        await call('rescheduleJob', { job: id, run_at: new Date(clock.peek()).toISOString() });
      else if (escalated || dead)
        requireChange(await call('retryJobs', { job: id, reason: outcome, ...asSeen(job) }));
      return happened
        ? `Saved. Watch ${type} on the saga’s page. If it fails, you can correct your answer there.`
        : 'The outcome was saved, and the undos will continue.';
    },
  });
}

/** Summarizes the progress of a job's undos for the top of the job's page. */
export function describeUndos({ undos, state, retry }: Job): string | undefined {
  const blocker = undos.find(needsPerson);
  if (blocker)
    return blocker.is_pivot
      ? `Its undos are waiting for an answer about “${blocker.step}”`
      : `The undo of “${blocker.step}” is stuck`;
  const owed = undos.filter((undo) => undo.state === 'owed' || undo.state === 'running').length;
  if (owed > 0) return `${plural(owed, 'step is', 'steps are')} being undone`;
  // Keep only each step's latest undo, because a retried job has a row for every time the step ran.
  const latest = [...new Map(undos.map((undo) => [undo.step, undo])).values()];
  const count = (wanted: JobUndo['state']) => latest.filter((undo) => undo.state === wanted).length;
  if (count('skipped') > 0) return `${plural(count('skipped'), 'undo was', 'undos were')} skipped`;
  if ((state !== 'dead' && state !== 'cancelled') || retry?.refused === 'undo_pending')
    return undefined;
  const pivot = latest.findLast((undo) => undo.state === 'passed');
  if (pivot) return `The steps up to its pivot “${pivot.step}” remain in effect`;
  return count('undone') > 0 ? `Rolled back: ${plural(count('undone'), 'step')} undone` : undefined;
}
