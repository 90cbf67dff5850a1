import type { ComponentChildren } from 'preact';
import { useRef } from 'preact/hooks';

import {
  describeLine,
  describeMissingCode,
  waitsForCode,
} from '../../../../../shared/health/wait-reason.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import {
  describeAttempts,
  describeStop,
  isPending,
  waitsInStep,
} from '../../../../../shared/jobs/states.ts';
import { millis, span } from '../../../../../shared/lib/durations.ts';
import { isReservedType } from '../../../../../shared/lib/names.ts';
import { getTypeWarning } from '../../../../../shared/lib/suggest.ts';
import {
  askAssign,
  askCancel,
  canRetry,
  isPullQueue,
  titleOfJob,
  warnOfCancel,
} from '../../actions.ts';
import { session, ask, call, clock, may } from '../../dashboard-state.ts';
import { useChanges, useLoaded, useResource, useTicks, type Loaded } from '../../hooks.ts';
import { plural, relative, secondsSince, sentence, shortId, words } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { ErrorTrace, JsonSection } from '../../parts/json-tree.tsx';
import { Answer, Head, Terms } from '../../parts/page.tsx';
import {
  Button,
  CopyButton,
  Empty,
  endedWhy,
  isQuestion,
  Link,
  LoadStatus,
  Moment,
  NeedsScope,
} from '../../parts/parts.tsx';
import {
  canReschedule,
  getLook,
  setbackText,
  waitingFor,
  waitsForTime,
} from '../../parts/state.tsx';
import { isRejected } from '../../problem.ts';
import { jobPath, pathTo, queuePath, type Filters } from '../../router.ts';
import { EscalationActions } from '../escalation/decisions.tsx';
import { adviseOnNoWorker } from '../queue/status.tsx';
import {
  askGoOnAll,
  askResolveChildren,
  askRetry,
  goOnAction,
  priorityAction,
  rescheduleAction,
  resolveAction,
  runNowAction,
  signalAction,
} from './actions.ts';
import { needsPerson } from './retry.ts';
import { getAwaitedSignals, isWaiting } from './timeline-entries.ts';
import { rerunAction } from './retry.ts';
import { Timeline } from './timeline.tsx';
import { describeUndos, getOutcomeQuestion, SagaOf, Undos } from './undos.tsx';

export function JobView({ id }: { readonly id: string }) {
  const loaded = useJob(id);
  const job = loaded.value;
  const isUnknown = isRejected(loaded.error, 404, 400);
  return (
    <div class="job">
      <Head
        crumb={{ name: 'Jobs', to: pathTo('jobs') }}
        title={job ? (titleOfJob(job) ?? job.type) : 'Job'}
      >
        <CopyButton
          class="plain square copy-link"
          label="Copy link"
          text={location.origin + location.pathname}
        >
          <Icon name="link" />
        </CopyButton>
        {job && <JobActions job={job} />}
      </Head>
      {isUnknown ? (
        <Empty title="No job has this id">
          It may have been deleted after its retention period, or you may not have access to its
          queue. <Link to={pathTo('jobs')}>All jobs</Link>
        </Empty>
      ) : (
        <LoadStatus of={loaded} />
      )}
      {job && (
        <>
          <JobAnswer job={job} />
          <Facts job={job} />
          <SagaOf job={job} only="correction" />
          {job.state !== 'succeeded' && <Undos job={job} />}
          <Timeline key={job.id} job={job} />
          {job.state === 'succeeded' && <Undos job={job} />}
          <Data job={job} />
        </>
      )}
    </div>
  );
}

function Facts({ job }: { readonly job: Job }) {
  const { queue, ordering_key, dedup_key, manual_retries, snoozes } = job;
  const ended = job.finished_at ?? job.dead?.since;
  const { type: event, id: eventId } = job.event ?? {};
  const eventTag = job.tags.find(
    (tag) => typeof eventId === 'string' && tag === `event:${eventId}`,
  );
  const tags = job.tags.filter((tag) => tag !== eventTag);
  const { traceparent } = job.headers;
  const traceId = typeof traceparent === 'string' && /[\da-f]{32}/.exec(traceparent)?.[0];
  const facts: Readonly<Record<string, ComponentChildren>> = {
    Id: (
      <CopyButton class="link" text={job.id} label={`Copy the id ${shortId(job.id)}`}>
        <code>{shortId(job.id)}</code>
        <Icon name="copy" />
      </CopyButton>
    ),
    Type: titleOfJob(job) && job.type,
    Queue: <Link to={queuePath(queue)}>{queue}</Link>,
    Created: (
      <>
        <Moment at={job.created_at} /> by {job.created_by}
      </>
    ),
    'Runs at': waitsForTime(job) && <Moment at={job.run_at} />,
    'Runs at the latest': isDebouncing(job) && job.debounce?.latest_at && (
      <Moment at={job.debounce.latest_at} />
    ),
    Expires: isPending(job.state) && job.expires_at && <Moment at={job.expires_at} />,
    Ended: ended && <Moment at={ended} />,
    'Why it ended': job.dead && sentence(describeStop(job.dead.reason, job)),
    Attempts: job.attempt > 0 && describeAttempts(job),
    // Show step failures separately, because the job's attempt count resets whenever a step finishes.
    'Step failures': job.steps.reduce((sum, { failures }) => sum + (failures ?? 0), 0),
    'Retried by a person': manual_retries && plural(manual_retries, 'time'),
    Snoozed: snoozes && plural(snoozes, 'time'),
    Priority: sentence(job.priority),
    Owner: (job.dead ?? job.escalated)?.owner,
    'Ordering key': ordering_key && tagLink(ordering_key, { queue, ordering_key }),
    'Dedup key': dedup_key && tagLink(dedup_key, { queue, dedup_key }),
    'Unique key': job.unique_key && <code>{job.unique_key}</code>,
    Tags: tags.length > 0 && <span class="tags">{tags.map((tag) => tagLink(tag, { tag }))}</span>,
    'Started by event': eventTag && typeof event === 'string' && (
      <>
        {session.queues === null ? (
          <Link to={pathTo('events', { id: eventTag.slice('event:'.length) })}>{event}</Link>
        ) : (
          event
        )}{' '}
        · <Link to={pathTo('jobs', { tag: eventTag })}>All jobs for this event</Link>
      </>
    ),
    'Part of': job.parent_id && <Link to={jobPath(job.parent_id)}>Parent job</Link>,
    'Added by': job.added_by && !job.parent_id && !job.undoes && <AdderLink id={job.added_by} />,
    Trace: traceId && tagLink(traceId, { search: traceId }),
    Undoes: job.undoes && <Link to={jobPath(job.undoes.job_id)}>The step “{job.undoes.step}”</Link>,
    'After it died': job.on_dead_job_id && <OnEndLink handler="onDead" id={job.on_dead_job_id} />,
    'After cancellation': job.on_cancel_job_id && (
      <OnEndLink handler="onCancel" id={job.on_cancel_job_id} />
    ),
    'Triggered by': job.dead_job_id ? (
      <Link to={jobPath(job.dead_job_id)}>The job that died</Link>
    ) : (
      job.cancelled_job_id && (
        <Link to={jobPath(job.cancelled_job_id)}>The job that was cancelled</Link>
      )
    ),
    Result: job.result_problem && `Not stored: ${words(job.result_problem)}`,
  };
  return <Terms class="facts" of={facts} />;
}

/** Links to the job that added the current job. Shows only the id if that job was deleted or the user can't access its queue. */
function AdderLink({ id }: { readonly id: string }) {
  const type = useLoaded('getJob', { id }).value?.type;
  return (
    <Link to={jobPath(id)}>
      {type} <code>{shortId(id)}</code>
    </Link>
  );
}

/** Links to the job that runs the `onDead` or `onCancel` hook, and shows its live state. */
function OnEndLink({ handler, id }: { readonly handler: string; readonly id: string }) {
  const state = useJob(id).value?.state;
  return (
    <Link to={jobPath(id)}>
      {handler} job{state && `: ${words(state)}`}
    </Link>
  );
}

function tagLink(text: string, filter: Filters) {
  return (
    <Link class="tag" to={pathTo('jobs', filter)}>
      {text}
    </Link>
  );
}

function Data({ job }: { readonly job: Job }) {
  const error = (job.dead ?? job.escalated)?.error ?? job.attempts.at(-1)?.error;
  const hasError =
    Boolean(error) && job.state !== 'succeeded' && !isQuestion(job.escalated?.reason ?? '');
  return (
    <div class="data">
      {hasError && (
        <JsonSection key="error" title="Error" value={error}>
          <ErrorTrace error={error} />
        </JsonSection>
      )}
      {job.result !== null && (
        <JsonSection key="result" title="Result" value={job.result} personal />
      )}
      {job.escalated && job.last_error?.code === 'invalid_result' && (
        <JsonSection key="refused" title="Refused result" value={job.refused_result} personal />
      )}
      <SagaOf job={job} only="payload" />
      <JsonSection
        key="payload"
        title="Payload"
        value={job.payload}
        personal
        searchable
        prose={isPullQueue(job.queue)}
      />
      {Object.keys(job.headers).length > 0 && (
        <JsonSection key="headers" title="Headers" value={job.headers} personal />
      )}
    </div>
  );
}

/** Event types that don't trigger an immediate reload of the job, because they don't end an attempt. */
const QUIET = new Set([
  'heartbeat',
  'progressed',
  'unparked',
  'created',
  'claimed',
  'noted',
  'step',
]);

/** Loads a job and keeps it up to date from the event stream. */
function useJob(id: string): Loaded<Job> {
  const loaded = useResource<Job>([id], {
    load: (signal) => call('getJob', { id }, { signal }),
    update(job, { jobs }) {
      const changed = jobs.find((one) => one.id === id);
      return changed ? { ...job, ...changed } : job;
    },
  });
  const { value, reload } = loaded;
  // Steps and children can finish many times per second, so their events only set `stale`. The timer below then reloads the job.
  const stale = useRef(false);
  const ticks = useRef(0);
  useTicks(() => {
    // Poll every five seconds for changes that don't produce a job event, such as a new wait reason.
    const isAsked = value !== undefined && !document.hidden && ++ticks.current % 5 === 0;
    const isSettled = ['pause', 'ordering_key', 'rollback', 'no_worker'].includes(
      value?.wait_reason?.cause ?? '',
    );
    const mayWait =
      !isSettled && Date.parse(value?.wait_reason?.until ?? value?.run_at ?? '') <= clock.peek();
    // There is no event at the moment a lease expires, so poll once its expiry time has passed.
    const isLost = Date.parse(value?.lease?.expires_at ?? '') <= clock.peek();
    // There is no event when a rollback finishes, so poll while undos are running.
    const isUndoing = value?.retry?.refused === 'undo_pending' && !value.undos.some(needsPerson);
    if (stale.current || (isAsked && (isPending(value.state) ? mayWait : isLost || isUndoing)))
      reload();
    stale.current = false;
  });
  useChanges(({ jobs, events }) => {
    const types = events.filter((event) => event.job_id === id).map(({ type }) => type);
    if (types.includes('step') || jobs.some((one) => one.parent_id === id)) stale.current = true;
    // If this job has dead children, any job that is retried or cancelled may be one of them, so reload. We can't tell from
    // `parent_id`: if a child was deduplicated, it is a job that already existed, and its `parent_id` doesn't point to this job.
    if (
      value?.dead_children &&
      events.some(({ type }) => type === 'retried' || type === 'cancelled')
    )
      stale.current = true;
    // Undos run as separate jobs, so watch their events too.
    const undos = new Set(value?.undos.map((undo) => undo.undo_job_id));
    if (types.includes('undo') || events.some(({ job_id }) => job_id && undos.has(job_id)))
      stale.current = true;
    if (types.some((type) => !QUIET.has(type))) reload();
    else if (value?.wait_reason && events.some(({ queue }) => queue === value.queue))
      stale.current = true;
  });
  return loaded;
}

type Sentence = string | false | null | undefined;

/** The summary at the top of a job's page, which explains what happened to the job and why. */
function JobAnswer({ job }: { readonly job: Job }) {
  const { queue, type, dead, last_error } = job;
  const known = useLoaded('listJobTypes', {}).value?.types ?? [];
  // If no worker is picking up the job, warn if the app doesn't define its type. We can't leave this to the workers, because they
  // only report unknown types in the queues that they serve.
  const isLeftAlone = !job.lost_worker && /^(?:no_)?worker$/.test(job.wait_reason?.cause ?? '');
  const warning = isLeftAlone && getTypeWarning(type.replace(/\.on(?:Dead|Cancel)$/, ''), known);
  const [first, ...rest] = [...toSentences(job, clock.value), describeUndos(job), warning].flatMap(
    (text) => (text ? text.replace(/[^.!?]$/, '$&.') : []),
  );
  const replacedBy = job.replaced_by;
  const note = (dead ?? job.escalated)?.note ?? job.note;
  return (
    <>
      <Answer>
        <strong
          class={
            getLook(job, clock.value) === 'dead' || job.lost_worker || job.dead_children > 0
              ? 'act'
              : ''
          }
        >
          {first}
        </strong>{' '}
        {rest.join(' ')}{' '}
        {dead && last_error && (
          <Others group={{ queue, type, fingerprint: last_error.fingerprint }} />
        )}
        {job.waiting_for === 'ordering_key' && job.wait_reason?.job_id && (
          <Link to={jobPath(job.wait_reason.job_id)}>Open that job</Link>
        )}
        {isPending(job.state) &&
          job.line?.holders.map((id, at, { length }) => (
            <span key={id}>
              {at === 0 && 'Held up by '}
              <Link to={jobPath(id)}>job {shortId(id)}</Link>
              {at < length - 1 ? ', ' : '. '}
            </span>
          ))}
        {job.limit && (
          <Link to={pathTo('limits', { name: job.limit.name, key: job.limit.key })}>
            Open the limit
          </Link>
        )}
        {(dead ?? (job.dead_children > 0 || waitsForCode(job))) && <NeedsScope />}
        {replacedBy && <Link to={jobPath(replacedBy)}>Open that job</Link>}
      </Answer>
      {note && (
        <p class="note">
          <span>
            <b>{job.note ? 'Note for the worker:' : 'Note:'}</b> {note}
          </span>
        </p>
      )}
    </>
  );
}

function toSentences(job: Job, now: number): Sentence[] {
  const { lease, dead, last_error, cancel_requested: stop } = job;
  const error = last_error && (last_error.message || sentence(last_error.code));
  if (dead)
    return [
      // Omit the attempt count for a workflow. It would be misleading, because each step counts its tries separately.
      job.steps.length > 0
        ? `Dead${dead.settled ? ' and settled' : ''}`
        : `Dead after ${plural(job.attempt, 'attempt')}`,
      error,
      dead.blocks_ordering_key && `It is blocking later jobs with the key ${job.ordering_key}`,
    ];
  if (job.escalated)
    return [
      'Needs a person',
      getOutcomeQuestion(job) ?? endedWhy(job.escalated),
      lease && `${lease.owner} has it`,
    ];
  if (lease) {
    const left = -secondsSince(lease.expires_at, now);
    return [
      `Attempt ${job.attempt}, running on ${lease.owner}`,
      left > 0 ? `Must report back within ${span(left)}` : 'Its lease has expired',
      stop && `Asked to stop by ${stop.by}${stop.reason ? `: ${stop.reason}` : ''}`,
    ];
  }
  if (job.dead_children > 0) return [setbackText(job, now), 'This job will wait until you do'];
  if (job.finished_at === null)
    return [
      setbackText(job, now),
      describeBranches(job) ?? waitingFor(job, now, job.wait_reason),
      isDebouncing(job) && 'Debounced: a newer job with the same key would replace it',
      job.wait_reason?.cause === 'no_worker' && adviseOnNoWorker(job.queue),
      job.wait_reason?.cause === 'no_handler' && error,
      describeMissingCode(job),
      job.attempts.at(-1)?.outcome === 'failed' && error && `Last error: ${error}`,
      ...describeLine(job, now),
    ];
  const when = relative(job.finished_at, now);
  if (job.state === 'succeeded') {
    const byPerson =
      job.type === 'leasehold.question' || job.attempts.at(-2)?.next_state === 'escalated';
    if (byPerson) return ['Succeeded', `${job.finished_by} finished it ${when}`];
    return [
      'Succeeded',
      `It took ${millis(job.duration_ms)}, and ended ${when.replace('now', 'just now')}`,
    ];
  }
  if (job.reason === 'expired' && job.expires_in_seconds !== null) {
    const what =
      job.attempts.length === 0 ? 'It did not start' : 'Its next attempt could not start';
    return [`Expired ${when}`, `${what} within ${span(job.expires_in_seconds)} of being due`];
  }
  const replacedBy = job.replaced_by;
  if (job.debounce && replacedBy)
    return [`Debounced ${when}`, `The newer job ${shortId(replacedBy)} replaced it`];
  return [`Cancelled ${when} by ${job.finished_by}`, job.reason];
}

/** Returns a summary if the job is waiting for several things at once, because `waiting_for` only reports one of them. */
function describeBranches(job: Job): string | undefined {
  const { length } = job.steps.filter(isWaiting);
  return length > 1 && (waitsInStep(job) || job.state === 'retrying') && !job.wait_reason
    ? `${length} waits are open`
    : undefined;
}

function isDebouncing(job: Job): boolean {
  return job.debounce !== null && isPending(job.state) && job.attempts.length === 0;
}

function Others({ group }: { readonly group: Record<'queue' | 'type' | 'fingerprint', string> }) {
  const found = useLoaded('listErrors', group).value?.groups[0];
  return (
    <span>
      {found && found.dead > 1 && (
        <>
          <Link to={pathTo('errors', group)}>{plural(found.dead - 1, 'other job')}</Link> failed the
          same way since <Moment at={found.first_at} />.
        </>
      )}
    </span>
  );
}

/** Shows a button for each action that the user can take on the job in its current state. */
function JobActions({ job }: { readonly job: Job }) {
  const state = may('operate') ? job.state : undefined;
  const isLive = isPending(job.state) || job.state === 'running';
  // Don't offer edits if the job has lost its worker. The job still has the expired lease, so the database would reject them.
  // Edits also wouldn't help a job that is blocked by dead children.
  const mayEdit =
    may('operate') && isPending(job.state) && !job.lost_worker && job.dead_children === 0;
  const deadChildren = plural(job.dead_children, 'child', 'children');
  // If an escalated job is a saga or an undo, an operator can retry or cancel it without claiming it first.
  const isStoppedSaga =
    state === 'escalated' && !job.lease && (job.undos.length > 0 || job.undoes !== null);
  const isStopped = state === 'dead' || isStoppedSaga;
  // Offer to cancel the children even after the job has ended, because they may still be running.
  const hasOpenChildren = job.steps.some(
    ({ kind, children }) => kind === 'spawn' && (children?.open ?? children?.dead),
  );
  const mayCancel =
    isLive ||
    isStoppedSaga ||
    (hasOpenChildren && (job.state === 'succeeded' || job.state === 'dead'));
  return (
    <>
      {state && mayCancel && !job.cancel_requested && (
        <Button class="plain" onClick={() => askCancel(job)}>
          {isLive || isStoppedSaga
            ? 'Cancel'
            : state === 'dead'
              ? 'Cancel with children'
              : 'Cancel children'}
        </Button>
      )}
      {isStopped && (
        <Button class="plain" onClick={() => askAssign(job)}>
          Assign
        </Button>
      )}
      {state === 'dead' && (
        <Button
          class="plain"
          onClick={() => ask({ ...resolveAction('cancel', [job]), warning: warnOfCancel(job) })}
        >
          Cancel
        </Button>
      )}
      {mayEdit && (
        <Button class="plain" onClick={() => ask(priorityAction([job]))}>
          Priority
        </Button>
      )}
      {may('signal') && (isLive || (!job.finished_at && job.steps.length > 0)) && (
        <Button
          class={isLive && job.steps.flatMap(getAwaitedSignals).length > 0 ? 'primary' : 'plain'}
          onClick={() => ask(signalAction(job))}
        >
          Send signal
        </Button>
      )}
      {may('enqueue') && !isReservedType(job.type) && !job.undoes && (
        <Link class="button" to={pathTo('new-job', { from: job.id })}>
          Copy and edit
        </Link>
      )}
      {state === 'succeeded' && may('enqueue') && !isReservedType(job.type) && !job.undoes && (
        <Button onClick={() => ask(rerunAction(job))}>
          <Icon name="retry" />
          Rerun
        </Button>
      )}
      {mayEdit && canReschedule(job) && (
        <Button onClick={() => ask(rescheduleAction([job]))}>Reschedule</Button>
      )}
      {state && waitsForTime(job) && (
        <Button class="primary" onClick={() => ask(runNowAction([job]))}>
          Run now
        </Button>
      )}
      {state && waitsForCode(job) && (
        <>
          <Button onClick={() => ask(goOnAction(job))}>Retry anyway</Button>
          <Button onClick={() => void askGoOnAll(job)}>Retry all like it</Button>
        </>
      )}
      {state && canRetry(job) && (
        <Button
          class={isStopped && !job.dead?.settled && !getOutcomeQuestion(job) ? 'primary' : ''}
          onClick={() => void askRetry(job)}
        >
          <Icon name="retry" />
          Retry
        </Button>
      )}
      {state && job.dead_children > 0 && (
        <>
          <Button onClick={() => void askResolveChildren('cancel', job)}>
            Cancel {deadChildren}
          </Button>
          <Button class="primary" onClick={() => void askResolveChildren('retry', job)}>
            <Icon name="retry" />
            Retry {deadChildren}
          </Button>
        </>
      )}
      {job.state === 'escalated' && !isStoppedSaga && <EscalationActions job={job} />}
    </>
  );
}
