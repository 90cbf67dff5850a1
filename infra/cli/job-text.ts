/** Formats jobs as text: the detail view, the columns for job lists and logs, and state labels. */
import { OUTCOME_TEXTS } from '../../shared/actions/outcomes.ts';
import type { Repeats } from '../../shared/actions/select.ts';
import { describeChildren } from '../../shared/jobs/describe-children.ts';
import {
  describeAttempts,
  describeStop,
  waitsInStep,
  withoutStep,
} from '../../shared/jobs/states.ts';
import { readError } from '../../shared/jobs/read-error.ts';
import type { Job, JobAttempt, JobStep, JobSummary } from '../../shared/jobs/schemas.ts';
import {
  describeLimit,
  describeLine,
  describeSetback,
  describeStandstill,
  describeMissingCode,
  describeWait,
  NO_WORKER_ADVICE,
  UNDONE_BY,
} from '../../shared/health/wait-reason.ts';
import { isJsonObject } from '../../shared/lib/json.ts';
import type { LogLine } from '../../shared/api/output.ts';
import type { Cli } from './cli.ts';
import {
  durationText,
  facts,
  paintState,
  printable,
  printableJson,
  relativeText,
  table,
} from './terminal.ts';
import type { Column } from './terminal.ts';

/**
 * Formats the detail view of a job.
 *
 * @param withPayload whether to include the payload, headers and results, which may contain private data
 */
export function jobText(cli: Cli, job: Job, withPayload = false): string {
  const { terminal, paint } = cli;
  const when = (instant: string | null | undefined): string | undefined =>
    instant == null ? undefined : `${instant} (${relativeText(instant, terminal.now())})`;
  const { lease, escalated, cancel_requested: cancel } = job;
  const stopped = job.dead ?? escalated;
  const head = facts([
    ['id', job.id],
    ['queue', job.queue],
    ['type', job.type],
    ['problem', setbackText(job, terminal.now())],
    ['not starting', whyNotStarting(job, terminal.now())],
    ['waiting for', job.limit && describeLimit(job.limit)],
    ['line', describeLine(job, terminal.now()).join('. ') || undefined],
    ['held up by', job.line?.holders.join(', ') || undefined],
    ['earlier job', job.wait_reason?.job_id],
    ['parent', job.parent_id],
    ['onDead job', job.on_dead_job_id],
    ['dead job', job.dead_job_id],
    ['onCancel job', job.on_cancel_job_id],
    ['added by', job.parent_id || job.undoes ? null : job.added_by],
    ['cancelled job', job.cancelled_job_id],
    ['undoes', job.undoes && `${job.undoes.step} of ${job.undoes.job_id}`],
    ['priority', job.priority],
    ['attempt', describeAttempts(job)],
    ['due', DUE_AFTER[job.waiting_for ?? ''] ?? when(job.run_at)],
    ['created', `${when(job.created_at)} by ${job.created_by}`],
    ['ordering key', job.ordering_key],
    ['dedup key', job.dedup_key],
    ['unique key', job.unique_key],
    ['debounced until', when(job.debounce?.latest_at)],
    ['expires', when(job.expires_at)],
    ['tags', job.tags.length === 0 ? undefined : job.tags.join(', ')],
    ['manual retries', job.manual_retries || undefined],
    ['snoozes', job.snoozes || undefined],
    ['leased by', lease?.owner],
    ['lease ends', when(lease?.expires_at)],
    ['progress', progressText(job, terminal.now())],
    ['fan-out', job.children ? describeChildren(job.children) : undefined],
    ['cancel requested', cancel === null ? undefined : `${when(cancel.at)} by ${cancel.by}`],
    ['ended', when(job.finished_at)],
    ['ended by', job.finished_by],
    ['reason', job.reason ?? (stopped === null ? undefined : describeStop(stopped.reason, job))],
    ['error', errorText(stopped?.error) ?? getOpenError(job)?.message],
    ['error id', getOpenError(job)?.fingerprint],
    [`${inWords(job.state)} since`, when(stopped?.since)],
    ['owner', stopped?.owner],
    ['note', stopped?.note ?? job.note],
    ['no result', job.result_problem],
    ['a retry', retryText(job)],
  ]);
  const state = `${paint(printable(job.type), 'bold')}  ${paintState(paint, job.state, printable(stateText(job)))}\n\n`;
  return [
    state,
    head,
    stackText(cli, job),
    attemptsText(cli, job),
    stepsText(job, withPayload),
    undosText(job),
    bodyText(job, withPayload),
  ].join('');
}

/** Returns the job's last error, unless a later attempt has got past it. */
function getOpenError(job: Job): Job['last_error'] {
  const isPast = job.attempts.at(-1)?.outcome === 'suspended' && job.state !== 'retrying';
  return isPast && !job.dead && !job.escalated ? null : job.last_error;
}

function undosText({ undos }: Job): string {
  const columns: readonly Column<Job['undos'][number]>[] = [
    { title: 'STEP', value: ({ step }) => step },
    { title: 'UNDO', value: ({ type }) => type ?? '(pivot)' },
    { title: 'STATE', value: ({ state }) => inWords(state) },
    { title: 'JOB', value: ({ undo_job_id }) => undo_job_id },
  ];
  return undos.length === 0 ? '' : `\n${table(columns, undos, undefined)}`;
}

/** Labels to show instead of a due time. For these waits, `run_at` is just the timeout, which defaults to one year. */
const DUE_AFTER: Readonly<Record<string, string>> = {
  limit: 'when its limit allows',
  join: 'after its children',
  signal: 'after a signal',
  question: 'after an answer',
};

/** Names the steps whose effects a retry would repeat, and the command that accepts this. */
export function repeatsText(id: string, { steps, from }: Repeats): string {
  const effect = `These steps were not undone, and would take effect again: ${steps.join(', ')}.`;
  if (from === null) return `${effect} ${OUTCOME_TEXTS['not_undone']}`;
  const step = `'${from.replaceAll("'", String.raw`'\''`)}'`;
  return `${effect} A signal that they received must be sent again. To repeat them, use: leasehold retry ${id} --from-step ${step} --reason <text>`;
}

function retryText({ id, retry }: Job): string | undefined {
  if (retry === null) return undefined;
  if (retry.refused === 'not_undone' && retry.repeats)
    return `would be rejected. ${repeatsText(id, retry.repeats)}`;
  if (retry.refused === 'undo_pending' || retry.refused === 'not_undone')
    return `would be rejected. ${OUTCOME_TEXTS[retry.refused]}`;
  if (retry.refused) {
    const why =
      retry.undone_by !== null
        ? UNDONE_BY[retry.undone_by]
        : `the handler continued after ${retry.failed_step} failed`;
    const command = retry.undone_by === 'parent' ? 'retry --anyway' : 'rerun';
    return `would be rejected, because ${why}. Use: leasehold ${command} ${id}`;
  }
  const parts = [
    retry.runs_again.length > 0 && `runs again: ${retry.runs_again.join(', ')}`,
    retry.kept_errors.length > 0 && `keeps the error from: ${retry.kept_errors.join(', ')}`,
    retry.on_dead && 'does not reverse the effects of onDead',
  ];
  return parts.filter(Boolean).join('; ') || undefined;
}

function setbackText(job: JobSummary, nowMs: number): string | undefined {
  return describeSetback(job, (instant) => relativeText(instant, nowMs));
}

function progressText(
  { progress, progress_at, finished_at }: Job,
  nowMs: number,
): string | undefined {
  if (progress === null || finished_at !== null) return undefined;
  const percent = progress.fraction !== null && `${Math.floor(progress.fraction * 100)} %`;
  return [
    percent,
    progress.text,
    JSON.stringify(progress.data),
    describeStandstill(progress_at, nowMs),
  ]
    .filter(Boolean)
    .join(', ');
}

function whyNotStarting(job: Job, nowMs: number): string | undefined {
  if (job.wait_reason === null) return undefined;
  const advice =
    job.wait_reason.cause === 'no_worker' ? NO_WORKER_ADVICE : describeMissingCode(job);
  return `${describeWait(job.wait_reason, nowMs, job)}.${advice ? ` ${advice}.` : ''}`;
}

/**
 * Formats the job's last error as a stack trace, or returns an empty string if it has only a message. Frames outside the app are
 * collapsed, but `--json` includes them.
 */
function stackText({ paint }: Cli, job: Job): string {
  if (getOpenError(job) === null) return '';
  const error =
    (job.dead ?? job.escalated)?.error ?? job.attempts.findLast((one) => one.error !== null)?.error;
  const { title, problems, stack, causes } = readError(error ?? null);
  const lines = [
    ...problems.map((problem) => `  ${printable(problem)}`),
    ...stack.flatMap(({ isApp, frames }) =>
      isApp
        ? frames.map((frame) => `  ${printable(frame)}`)
        : paint(`  … ${frames.length} more in packages and the runtime`, 'gray'),
    ),
    ...causes.map((cause) => `Caused by: ${printable(cause)}`),
  ];
  return lines.length === 0 ? '' : `\n${paint(printable(title), 'bold')}\n${lines.join('\n')}\n`;
}

function attemptsText({ terminal }: Cli, { attempts }: Job): string {
  if (attempts.length === 0) return '';
  const columns: readonly Column<JobAttempt>[] = [
    { title: '#', value: ({ attempt }) => attempt },
    { title: 'OUTCOME', value: outcomeText },
    { title: 'OWNER', value: ({ owner }) => owner, canShrink: true },
    { title: 'STARTED', value: ({ started_at }) => started_at },
    { title: 'TOOK', value: ({ run_ms }) => durationText(run_ms) },
    { title: 'ERROR', value: ({ error }) => errorText(error), canShrink: true },
  ];
  return `\nAttempts\n${table(columns, attempts, terminal.columns)}`;
}

function outcomeText({ outcome, failure_class: kind }: JobAttempt): string {
  if (outcome === 'lease_expired') return 'stopped reporting';
  return kind === null || kind === 'unknown'
    ? inWords(outcome)
    : `${inWords(outcome)} (${inWords(kind)})`;
}

function stepsText({ steps }: Job, withResults: boolean): string {
  if (steps.length === 0) return '';
  const columns: Column<JobStep>[] = [
    {
      title: 'NAME',
      value: ({ name, kind }) => (kind === 'join' ? name.replace(/\/joined$/, '') : name),
    },
    { title: 'KIND', value: ({ kind }) => kind },
    { title: 'STATE', value: ({ state, caught }) => (caught ? `${state} (caught)` : state) },
    { title: 'STARTED', value: ({ started_at }) => started_at },
    { title: 'MORE', value: stepDetails },
  ];
  if (withResults) {
    columns.push({
      title: 'RESULT',
      value: (step) => (step.result_left_out ? '(too large)' : step.result_json),
    });
  }
  return `\nSteps\n${table(columns, steps, undefined)}`;
}

function stepDetails(step: JobStep): string {
  const { state, until, options, children, iterations, failures } = step;
  const signals = options?.['signals'];
  const counts = Object.entries({ ...children, iterations, failures }).filter(([, count]) => count);
  const parts = [
    Array.isArray(signals) && signals.join(' | '),
    step.question_id === null
      ? counts.map(([name, count]) => `${name} ${count}`).join(', ')
      : `question ${step.question_id}`,
    step.limit && `waiting for ${describeLimit(step.limit)}`,
    state === 'open' && until !== null && `until ${until}`,
    state === 'retrying' && until !== null && `runs again ${until}`,
    step.options?.['was_skipped'] === true && 'skipped, because it may have happened already',
    step.result_problem !== null && `no result: ${step.result_problem}`,
  ];
  return parts.filter(Boolean).join(', ');
}

function bodyText(job: Job, withPayload: boolean): string {
  if (!withPayload) {
    const kinds = ['payload', 'headers', ...(job.result === null ? [] : ['result'])];
    if (job.steps.length > 0) kinds.push('step results');
    return `\nNot shown: ${kinds.join(', ')} (use --payload to show them)\n`;
  }
  const isRefused = job.escalated !== null && job.last_error?.code === 'invalid_result';
  const result = isRefused ? { 'refused result': job.refused_result } : { result: job.result };
  const parts = { payload: job.payload, headers: job.headers, ...result };
  return Object.entries(parts)
    .map(([name, value]) => `\n${name}\n${printableJson(value)}\n`)
    .join('');
}

export function jobColumns({ terminal, paint }: Cli): readonly Column<JobSummary>[] {
  return [
    { title: 'ID', value: ({ id }) => id },
    {
      title: 'STATE',
      value: stateText,
      paint: (cell, { state }) => paintState(paint, state, cell),
    },
    { title: 'QUEUE', value: ({ queue }) => queue, canShrink: true },
    { title: 'TYPE', value: ({ type }) => type, canShrink: true },
    { title: 'ATTEMPT', value: (job) => describeAttempts(job).replace(' of ', '/') },
    { title: 'WHEN', value: (job) => whenText(job, terminal.now()) },
    {
      title: 'LATEST',
      value: (job) => setbackText(job, terminal.now()) ?? moreText(job),
      canShrink: true,
    },
  ];
}

/** Returns a stored error's message, or a question with its choices. Falls back to JSON if there is no message. */
function errorText(error: unknown): string | null {
  if (error === null || error === undefined) return null;
  if (typeof error === 'object' && 'message' in error && typeof error.message === 'string') {
    return 'choices' in error && Array.isArray(error.choices)
      ? `${error.message} (${error.choices.join(' | ')})`
      : error.message;
  }
  return JSON.stringify(error);
}

function whenText(job: JobSummary, now: number): string {
  if (job.lease !== null) return `lease ends ${relativeText(job.lease.expires_at, now)}`;
  if (job.dead !== null) return `dead ${relativeText(job.dead.since, now)}`;
  if (job.escalated !== null) return `asked ${relativeText(job.escalated.since, now)}`;
  if (job.finished_at !== null) return `ended ${relativeText(job.finished_at, now)}`;
  return DUE_AFTER[job.waiting_for ?? ''] ?? `due ${relativeText(job.run_at, now)}`;
}

function moreText(job: JobSummary): string | null {
  const { lease, finished_by, reason, cancel_requested, escalated } = job;
  const error = waitsInStep(job) ? null : job.last_error;
  if (cancel_requested !== null) return `${cancel_requested.by} asked to cancel it`;
  if (lease !== null) {
    return lease.progress === null ? lease.owner : `${lease.owner}: ${lease.progress}`;
  }
  if (escalated !== null) return errorText(escalated.error) ?? describeStop(escalated.reason, job);
  if (job.limit && job.state === 'waiting') return `waiting for ${describeLimit(job.limit)}`;
  if (error !== null) {
    return error.code === withoutStep(error.fingerprint)
      ? `${error.code}: ${error.message}`
      : error.message;
  }
  return reason ?? finished_by;
}

export function logColumns({ attempts, attempt, lease }: Job): readonly Column<LogLine>[] {
  const numbers = new Map(attempts.map((one) => [one.fencing_token, one.attempt]));
  if (lease !== null) numbers.set(lease.fencing_token, attempt);
  return [
    { title: 'AT', value: ({ at }) => at },
    { title: 'ATTEMPT', value: ({ fencing_token }) => numbers.get(fencing_token) ?? null },
    { title: 'STEP', value: ({ step }) => step, canShrink: true },
    { title: 'LEVEL', value: ({ level }) => level },
    {
      title: 'MESSAGE',
      value: ({ message }) => message ?? '(dropped: too large, or the log is full)',
    },
    { title: 'FIELDS', value: ({ fields }) => fieldsText(fields), canShrink: true },
  ];
}

/** Formats a log line's fields as `order=17 step=charge`. */
function fieldsText(fields: LogLine['fields']): string {
  if (!isJsonObject(fields)) return fields === null ? '' : JSON.stringify(fields);
  return Object.entries(fields)
    .map(([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`)
    .join(' ');
}

/** Returns the label that the dashboard uses for a state or outcome. `--json` output keeps the raw values. */
function inWords(value: string): string {
  return value === 'join' ? 'children' : value.replaceAll('_', ' ');
}

function stateText({ state, waiting_for: cause }: JobSummary): string {
  const isPlain = cause === null || cause === 'time' || state === 'retrying';
  return isPlain ? state : `${state} (${inWords(cause)})`;
}
