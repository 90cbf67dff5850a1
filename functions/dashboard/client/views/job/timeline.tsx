import { useMemo, useState } from 'preact/hooks';

import type { ApiResult } from '../../../../../shared/client/connection.ts';
import { describeLimit } from '../../../../../shared/health/wait-reason.ts';
import type { LogEvent } from '../../../../../shared/history/schemas.ts';
import type { Job, JobStep } from '../../../../../shared/jobs/schemas.ts';
import type { LogLine } from '../../../../../shared/api/output.ts';
import type { JobChild, JobTrace } from '../../../../../shared/api/steps.ts';
import { millis } from '../../../../../shared/lib/durations.ts';
import { ask, call, clock, may, session } from '../../dashboard-state.ts';
import { useLoaded, useResource } from '../../hooks.ts';
import {
  answerText,
  clockTime,
  duration,
  OUTCOME_STEP,
  plural,
  sentence,
} from '../../parts/format.ts';
import { ErrorTrace, JsonTree } from '../../parts/json-tree.tsx';
import { Ago, Button, errorText, Failure, Link, Moment } from '../../parts/parts.tsx';
import { jobPath } from '../../router.ts';
import { Answers, askResolveStep, askSendBack } from '../escalation/decisions.tsx';
import { askRetry, signalAction } from './actions.ts';
import { ChildProgress, groupLines, JobProgress, LogLines, useLogs } from './logs.tsx';
import {
  createAxis,
  getAwaitedSignals,
  holdsUpJob,
  isRoutine,
  isWaiting,
  NOTABLE_MS,
  toEntries,
  type Axis,
  type Entry,
} from './timeline-entries.ts';
import { Spans, toBar, toJobSpan, toStepSpans, Track, useAddedJobs, useReload } from './trace.tsx';
import { OutcomeButtons } from './undos.tsx';

/** Ruler segments narrower than this have no duration label, because it wouldn't fit. */
const MIN_LABEL_PERCENT = 11;
/** This many spawn steps, the latest ones, list their children without a click. Each list costs a request, hence the limit. */
const PREVIEWED_SPAWNS = 10;

type History = ApiResult<'getJobHistory'>;

/**
 * Shows a job's attempts, steps, waits, signals, children and questions, oldest first. Routine attempts and low-level events are
 * hidden until the user clicks "Full history".
 */
export function Timeline({ job }: { readonly job: Job }) {
  const { id } = job;
  const now = new Date(clock.value).toISOString();
  const [allEvents, setAllEvents] = useState(false);
  const history = useResource<History>([id], {
    async load(signal, after, before) {
      const page = await call('getJobHistory', { id, limit: 200, after }, { signal });
      return withEvents(page, before?.events ?? []);
    },
    next: (page) => page.next_after,
    update: (page, change) =>
      withEvents(
        page,
        change.events.filter((event) => event.job_id === id),
      ),
  });
  const events = history.value?.events ?? [];
  const trace = useLoaded('getJobTrace', { id });
  useReload(trace.reload, [job.steps]);
  const [othersEnd, setOthersEnd] = useState(0);
  const reach = (ms: number): void => setOthersEnd((end) => Math.max(end, ms));
  const entries = toEntries(job, events, allEvents, trace.value);
  const previewed = job.steps.filter(({ kind }) => kind === 'spawn').slice(-PREVIEWED_SPAWNS);
  const logs = useLogs(job);
  const lines = groupLines(logs.value?.lines ?? [], entries);
  const shown = entries.filter(
    (entry) => allEvents || lines.has(entry.key) || !isRoutine(job, entry),
  );
  const toPeriod = ({ started_at, ended_at }: Entry) => ({
    from: Date.parse(started_at),
    to: Date.parse(ended_at ?? now),
  });
  const work = entries.filter(({ waited_from, byPerson }) => waited_from && !byPerson);
  const from = Date.parse(job.created_at);
  const to = Math.max(from, ...entries.filter(({ state }) => state).map((one) => toPeriod(one).to));
  const axis = createAxis({ from, to: Math.max(to, othersEnd) }, work.map(toPeriod), [
    ...entries.filter(({ step }) => step?.kind === 'join').map(toPeriod),
    { from: to, to: othersEnd },
  ]);
  const queuedMs = work.reduce((sum, one) => sum + (one.queued_ms ?? 0), 0);
  // Add up the handler's run times, not the times from claim to report. Workers handle jobs in batches, so between claim and
  // report, a short job is mostly waiting for the rest of its batch.
  const workMs = work
    .map((one) => one.attempt?.run_ms ?? Math.max(0, Date.parse(now) - Date.parse(one.started_at)))
    .reduce((sum, ms) => sum + ms, 0);
  return (
    <section class="section fall-section" aria-label="Timeline">
      <div class="section-head">
        <h2>Timeline</h2>
        <span class="small quiet">
          {axis.workMs > 0 && `${millis(to - from)} in total, ${millis(workMs)} of work`}
          {axis.workMs > 0 &&
            queuedMs > 0 &&
            !history.value?.next_after &&
            `, ${millis(queuedMs)} queued`}
        </span>
        <span class="end">
          {axis.stretches.some(({ shortened }) => shortened) && (
            <span class="small quiet shorter">
              <i />
              Long waits are shortened
            </span>
          )}
          <Button class="plain little" onClick={() => setAllEvents(!allEvents)}>
            {allEvents ? 'Less history' : 'Full history'}
          </Button>
        </span>
      </div>
      <Failure error={history.error} retry={history.reload} />
      <Failure error={logs.error} retry={logs.reload} />
      <Failure error={trace.error} retry={trace.reload} />
      {trace.value?.is_partial && <p class="quiet">Only recent tries and iterations are shown.</p>}
      {job.finished_at === null && logs.value && <JobProgress {...logs.value} />}
      {job.children && <ChildProgress {...job.children} />}
      {job.earlier_attempts && (
        <p class="quiet">Only the last {job.attempts.length} attempts are shown.</p>
      )}
      <div class="fall">
        <div class="ruler" aria-hidden="true">
          <div>
            {axis.stretches.map((part) => (
              <span
                class={part.shortened ? 'short' : ''}
                style={{ left: `${part.left}%`, width: `${part.width}%` }}
              >
                {part.width >= MIN_LABEL_PERCENT && <b>{millis(part.to - part.from)}</b>}
              </span>
            ))}
          </div>
        </div>
        <div class="bars">
          <div class="guides">
            {axis.stretches.map(({ left }) => (
              <i style={{ left: `${left}%` }} />
            ))}
          </div>
          <ol>
            {shown.map((entry) =>
              entry.state ? (
                <BarRow
                  key={entry.key}
                  job={job}
                  entry={entry}
                  axis={axis}
                  now={now}
                  trace={trace.value}
                  reach={reach}
                  lines={lines.get(entry.key)}
                  hasPreview={previewed.some((step) => step === entry.step)}
                />
              ) : (
                <EventRow key={entry.key} entry={entry} />
              ),
            )}
          </ol>
          <AddedJobs job={job} axis={axis} reach={reach} />
        </div>
      </div>
      {history.value?.next_after && <Button onClick={history.loadMore}>Load later entries</Button>}
    </section>
  );
}

function withEvents(page: History, more: readonly LogEvent[]): History {
  if (more.length === 0) return page;
  const all = new Map([...page.events, ...more].map((event) => [event.id, event]));
  return {
    ...page,
    events: [...all.values()].toSorted((left, right) => sequence(left) - sequence(right)),
  };
}

function sequence({ id }: LogEvent): number {
  return Number(id.slice(1));
}

const WORDS: Readonly<Record<string, string>> = {
  succeeded: 'Done',
  escalated: 'Needs a person',
  suspended: 'Started waiting',
  lease_expired: 'Stopped reporting',
};
const FAILED = new Set(['failed', 'lease_expired', 'retrying', 'uncertain']);

/** A timeline row for an attempt, step or wait, with its bar and log lines. Clicking the name expands the details. */
function BarRow(props: {
  readonly job: Job;
  readonly entry: Entry;
  readonly axis: Axis;
  readonly now: string;
  readonly lines: readonly LogLine[] | undefined;
  readonly hasPreview: boolean;
  readonly trace: JobTrace | undefined;
  readonly reach: (ms: number) => void;
}) {
  const { job, entry, axis, lines, trace, reach } = props;
  const { started_at, waited_from, attempt, step } = entry;
  const ended_at = entry.ended_at ?? props.now;
  const [open, setOpen] = useState(false);
  const spans = step ? toStepSpans(trace, step) : [];
  const tone = step && holdsUpJob(job, step) ? 'dead' : getTone(entry);
  const outcome = step ? stepSummary(step) : attemptSummary(entry, Date.parse(props.now));
  const word = getWord(entry, outcome);
  // Draw a step's tries on top of an idle bar, so that the gaps between tries show as idle time.
  const parts = step?.kind === 'step' ? spans.flatMap((span) => span.bars) : [];
  const whole = toBar(parts.length > 0 ? 'idle' : tone, started_at, ended_at);
  // Draw only the handler's run time as work. The attempt lasts longer, because it also waits for the other jobs in its batch.
  const runMs = attempt && !entry.byPerson ? attempt.run_ms : Infinity;
  const bars = [
    ...(waited_from ? [toBar('idle', waited_from, ended_at)] : []),
    { ...whole, to: Math.min(whole.to, whole.from + runMs) },
    ...parts,
  ];
  // Emphasize the step rows in a workflow, and the attempt rows in a job that has no steps.
  const isMain = step !== undefined || job.steps.length === 0;
  return (
    <li class={isMain ? 'entry main' : 'entry'}>
      <p title={entry.detail ?? entry.name}>
        <button
          type="button"
          class="entry-name"
          aria-expanded={open}
          onClick={() => setOpen(!open)}
        >
          {entry.name}
        </button>{' '}
        {(isMain || entry.byPerson) && (
          <small class={entry.byPerson ? 'by-person clip' : undefined}>{entry.detail}</small>
        )}
      </p>
      <Track axis={axis} bars={bars} />
      <span class="dur num">
        {attempt && !entry.byPerson ? millis(attempt.run_ms) : duration(started_at, ended_at)}
      </span>
      <span class={`outcome ${tone === 'ok' && !outcome ? 'is-plain' : ''}`} title={outcome}>
        <span class={tone === 'dead' ? 'act' : ''}>{word}</span>
        {outcome && ' · '}
        <span class={step && tone === 'dead' ? 'act' : ''}>{outcome}</span>
      </span>
      {step && <StepNeeds job={job} step={step} />}
      {step?.kind === 'spawn' && (open || props.hasPreview) && (
        <Children job={job} step={step} axis={axis} reach={reach} />
      )}
      <Spans axis={axis} spans={spans} order={step?.kind === 'loop' && 'Slowest first'} />
      {lines && <LogLines lines={lines} step={step?.name} />}
      {open && (
        <div class="entry-open">
          <p class="quiet">
            Started at <Moment at={started_at} />
            {entry.detail && ` on ${entry.detail}`}
            {waited_from && `, after waiting ${duration(waited_from, started_at)}`}.{' '}
            {attempt?.version && `Version: ${attempt.version}. `}
            {attempt?.failure_class &&
              attempt.failure_class !== 'unknown' &&
              `Kind of error: ${attempt.failure_class}.`}
          </p>
          {step && <StepDetails job={job} step={step} />}
          {attempt?.error ? <ErrorTrace error={attempt.error} /> : null}
        </div>
      )}
    </li>
  );
}

function getWord({ state = '', step }: Entry, outcome: string): string {
  if (step?.caught) return 'Caught';
  // Don't label a spawn step "Done", because that only means that its children were enqueued, not that they finished.
  return step?.kind === 'spawn' && outcome ? 'Children' : (WORDS[state] ?? sentence(state));
}

function attemptSummary({ attempt, queued_ms = 0 }: Entry, nowMs: number): string {
  if (attempt?.outcome === 'lease_expired') return clockTime(attempt.ended_at, nowMs);
  if (attempt?.outcome === 'failed') return errorText(attempt.error);
  return queued_ms >= NOTABLE_MS ? `queued ${millis(queued_ms)}` : '';
}

function getTone({ state = '', attempt, step, byPerson }: Entry): string {
  if (attempt?.next_state === 'dead' || step?.result_problem) return 'dead';
  if (state === 'throttled') return 'held';
  if (state === 'withdrawn') return 'idle withdrawn';
  if (FAILED.has(state)) return 'failed';
  if (byPerson || state === 'escalated' || step?.kind === 'question') return 'ask';
  const waits = step
    ? ['sleep', 'signal', 'join', 'race'].includes(step.kind) || step.state === 'waiting'
    : state === 'waiting';
  return waits ? 'idle' : 'ok';
}

function EventRow({ entry }: { readonly entry: Entry }) {
  return (
    <li class="entry is-event">
      <p class="entry-name">{entry.name}</p>
      <span class="small quiet">
        <Moment at={entry.started_at} /> · {entry.detail}
      </span>
    </li>
  );
}

interface Props {
  readonly job: Job;
  readonly step: JobStep;
}

interface WaitOptions {
  readonly signals?: readonly string[];
  readonly question?: string;
  readonly choices?: readonly string[];
}

/** Shows what a step is waiting for, with buttons that let the user unblock it. */
export function StepNeeds({ job, step }: Props) {
  const { name, state, question_id } = step;
  const mayDecide = may('operate') || job.lease?.owner === session.actor;
  const { question = 'Question', choices } = (step.options ?? {}) as WaitOptions;
  const waits = isWaiting(step);
  if (name === OUTCOME_STEP)
    return state === 'uncertain' && job.retry ? (
      <div class="entry-needs note watch">
        <p>Did “{job.undoes?.step}” happen?</p>
        <OutcomeButtons job={job} />
      </div>
    ) : null;
  // If a step's outcome is unknown, ask the user whether it took effect. But once the step is due to be undone, its undo job asks
  // that question instead.
  const undo = job.undos.findLast((one) => one.step === name);
  const isUncertain =
    state === 'uncertain' && (!undo || undo.state === 'held' || undo.state === 'open');
  const isNote = (question_id && state !== 'withdrawn') || isUncertain;
  return (
    <div class={isNote ? 'entry-needs note watch' : 'entry-needs'}>
      {question_id && (
        <p>
          <Link to={jobPath(question_id)}>{question}</Link>
        </p>
      )}
      {step.limit && <span class="small quiet">Waiting for {describeLimit(step.limit)}</span>}
      {waits && step.until && !job.dead && (
        <span class="small quiet">
          {step.kind === 'step' ? 'Runs again' : 'Ends'} <Ago at={step.until} />
        </span>
      )}
      {may('signal') &&
        getAwaitedSignals(step).map((signal) => (
          <Button class="little" onClick={() => ask(signalAction(job, signal, step))}>
            <span class="clip">Send “{signal}”</span>
          </Button>
        ))}
      {waits && question_id && step.children?.['open'] === 1 && may('human') && (
        <Answers id={question_id} text={question} choices={choices} />
      )}
      {isUncertain && <p>The step “{name}” started, but has no result. Did it take effect?</p>}
      {isUncertain && mayDecide && (
        <span class="actions">
          {[true, false].map((happened) => (
            <Button class="little" onClick={() => askResolveStep(job, name, happened)}>
              {happened ? 'It happened' : 'It did not happen'}
            </Button>
          ))}
        </span>
      )}
    </div>
  );
}

/** Shows a step's result and the "Retry from this step" button. */
function StepDetails({ job, step }: Props) {
  const result = useMemo(() => getResult(step), [step]);
  const retry = (): void =>
    job.dead ? void askRetry(job, step.name) : askSendBack(job, { fromStep: step.name });
  return (
    <>
      {step.caught && (
        <p class="quiet">
          The handler continued after this error, so a retry will replay the error.
        </p>
      )}
      {step.kind !== 'spawn' && result !== null && <JsonTree value={result} />}
      {step.name !== OUTCOME_STEP &&
        session.queues === null &&
        (job.dead ? may('operate') : job.escalated && may('human')) && (
          <Button class="little" onClick={retry}>
            Retry from this step
          </Button>
        )}
    </>
  );
}

function getResult(step: JobStep): unknown {
  return JSON.parse(step.result_json ?? 'null');
}

function stepSummary(step: JobStep): string {
  const { kind, state, result_left_out, options, children, iterations } = step;
  if (kind === 'spawn')
    return Object.entries(children ?? {})
      .map(([name, count]) => `${count} ${name}`)
      .join(', ');
  if (kind === 'loop') return plural(iterations ?? 0, 'iteration');
  if (result_left_out) return 'Result is too large to show';
  if (step.result_problem) return `Result not stored: ${step.result_problem}`;
  if (kind === 'race' && state === 'done') return `Won by “${String(getResult(step))}”`;
  if (kind === 'race') return state === 'failed' ? errorText(getResult(step)) : 'Race';
  if (kind === 'step' && state !== 'done') return errorText(getResult(step));
  if (options?.['was_skipped']) return 'Skipped, because it may have happened already';
  if (kind === 'step') return step.failures ? `after ${plural(step.failures, 'failure')}` : '';
  if (kind === 'sleep') return 'Sleep';
  if (state === 'open' || state === 'withdrawn')
    return (options as WaitOptions | null)?.signals?.join(' or ') ?? '';
  const result = getResult(step);
  if (result === null) return kind === 'join' ? '' : 'Timed out';
  const end = result as Readonly<Record<string, string | undefined>>;
  if (kind === 'question')
    return end['state'] === 'succeeded'
      ? `Answered by ${end['by']}: ${answerText(end['answer'])}`
      : `Cancelled by ${end['by']}`;
  return end['signal'] ?? '';
}

interface JobsProps {
  readonly job: Job;
  readonly axis: Axis;
  readonly reach: (ms: number) => void;
}

function Children({ job, step, axis, reach }: Props & JobsProps) {
  const { jobs, error, reload } = useAddedJobs(job, step.name, stepSummary(step), reach);
  return (
    <>
      <Failure error={error} retry={reload} />
      <Spans axis={axis} spans={jobs.map(toJobSpan)} order={describeOrder(jobs)} />
    </>
  );
}

/** Shows the jobs that this job added, other than its children. */
function AddedJobs({ job, axis, reach }: JobsProps) {
  const { jobs, error, reload } = useAddedJobs(job, undefined, job.steps, reach);
  const undos = new Set(job.undos.map(({ undo_job_id }) => undo_job_id));
  const groups = Map.groupBy(jobs, ({ id }) => (undos.has(id) ? 'Undo jobs' : 'Added jobs'));
  return (
    <>
      <Failure error={error} retry={reload} />
      {[...groups].map(([name, group]) => (
        <section key={name} class="added" aria-label={name}>
          <h3>{name}</h3>
          <Spans axis={axis} spans={group.map(toJobSpan)} order={describeOrder(group)} />
        </section>
      ))}
    </>
  );
}

function describeOrder(jobs: readonly JobChild[]): string {
  if (jobs[0]?.state === 'dead') return 'Dead first, then the slowest';
  const hasOpen = jobs.some(({ times }) => times.ended_at === null);
  return hasOpen ? 'Unfinished first, then the slowest' : 'Slowest first';
}
