/** Dialogs for acting on a single job, the selected jobs or an entire error group. */
import type { SendOptions } from '../../../../../shared/client/connection.ts';
import { resolveMatching, toDryRun } from '../../../../../shared/client/resolve-matching.ts';
import type { DryRun, ActionResponse } from '../../../../../shared/api/actions.ts';
import type { RetriesRun } from '../../../../../shared/api/jobs.ts';
import type { Job, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { MAX_RESOLVED_JOBS } from '../../../../../shared/lib/limits.ts';
import type { ErrorGroup } from '../../../../../shared/api/stats.ts';
import {
  nameOfJob,
  nameOfJobs,
  REASON,
  requireChange,
  startedUndos,
  stepsAfterRetry,
  theJobs,
  type NamedJob,
} from '../../actions.ts';
import { newUuid } from '../../browser-ports.ts';
import {
  ask,
  asked,
  call,
  clock,
  go,
  notify,
  notifyError,
  type AskedAction,
} from '../../dashboard-state.ts';
import {
  localInput,
  parseLocalInput,
  plural,
  quoted,
  readJson,
  sentence,
  viewerZone,
  wholeNumber,
} from '../../parts/format.ts';
import { PRIORITY_NAMES } from '../../parts/job-fields.tsx';
import { waitsInStep } from '../../parts/state.tsx';
import { isRejected, Problem } from '../../problem.ts';
import { jobPath } from '../../router.ts';
import { MAX_NAMES, withSteps } from './retry.ts';
import { getAwaitedSignals, holdsUpJob } from './timeline-entries.ts';

type Decision = 'retry' | 'cancel';
type ResolvedJob = ActionResponse['results'][number];

function resolve(decision: Decision, body: object, options?: SendOptions): Promise<ActionResponse> {
  return decision === 'retry'
    ? call('retryJobs', body, options)
    : call('cancelJobs', { ...body, state: 'dead' }, options);
}

/** Opens the Retry dialog on a job's page, including details of what will happen to the job's steps. */
export async function askRetry(job: Job, fromStep?: string): Promise<void> {
  // Fall back to a child's id if we can't load it, because the user may not have access to its queue.
  const children = await Promise.all(
    (job.retry?.children ?? []).map(async (id, at) =>
      at < MAX_NAMES ? await call('getJob', { id }).then(nameOfJob, () => id) : id,
    ),
  );
  const createAction = (from_step?: string, anyway?: true) =>
    resolveAction('retry', [job], { from_step, anyway });
  ask(withSteps(job, fromStep, createAction, children));
}

/** The dialog for a job that waits for other code. */
export function goOnAction(job: Job): AskedAction {
  return {
    ...resolveAction('retry', [job], { anyway: true }),
    title: `Retry ${nameOfJob(job)} anyway?`,
    ...(job.last_error?.code === 'unknown_field'
      ? {
          effect: "The job runs without the fields that the running code doesn't know.",
          warning: 'Its result may be wrong. For example, it could bill in the wrong currency.',
        }
      : {
          effect:
            'The job runs its new steps, and leaves out the finished steps that its code no longer reaches.',
          warning:
            'If a step was only renamed, it runs again. For example, a customer could be charged twice.',
        }),
    confirm: 'Retry anyway',
    danger: true,
  };
}

export function resolveAction(
  decision: Decision,
  jobs: readonly NamedJob[],
  how: { readonly from_step?: string | undefined; readonly anyway?: true | undefined } = {},
): AskedAction {
  const run = inParts<ResolvedJob>(jobs, MAX_RESOLVED_JOBS);
  const once = idempotent<ActionResponse>();
  return {
    ...wording(decision, jobs.length, how.from_step),
    title: `${sentence(decision)} ${nameOfJobs(jobs)}?`,
    dismiss: decision === 'cancel' ? 'Go back' : undefined,
    async run({ reason = '' }, progress) {
      const outcomes = await run(async (part) => {
        const body = { jobs: part.map(({ id }) => id), reason, ...how };
        return (await once((options) => resolve(decision, body, options))).results;
      }, progress);
      return resultText(decision, outcomes);
    },
  };
}

/**
 * Opens a dialog to retry or cancel a group's dead jobs, after counting them with a dry run. If the count has changed by the time
 * the user confirms, the server rejects the request and the dialog asks again.
 *
 * @param typed the reason that the user already typed in the previous dialog
 */
export async function askResolveGroup(
  decision: Decision,
  group: Pick<ErrorGroup, 'queue'> & Partial<ErrorGroup>,
  typed?: string,
): Promise<void> {
  const { queue, type, fingerprint } = group;
  const filter = { queue, type, fingerprint };
  const send = (body: object, options?: SendOptions) =>
    resolve(decision, { filter, ...body }, options);
  const found = await send({ dry_run: true }).then(toDryRun).catch(notifyError);
  if (!found) return;
  const { count, more } = found;
  if (count === 0) return notify('These jobs are no longer dead.');
  if (more)
    return notify(
      `This group has more than ${plural(count, 'job')}. Select some of them in Jobs.`,
      true,
    );
  // The dry run only counts. A job's own dialog knows whether a retry is possible, and what else is.
  const [sample] = decision === 'retry' ? found.sample : [];
  const job = sample ? await call('getJob', { id: sample }).catch(() => undefined) : undefined;
  if (job?.retry?.refused && count === 1) return await askRetry(job);
  const words = wording(decision, count);
  const once = idempotent<ActionResponse>();
  const total: ActionResponse = { count: 0, results: [] };
  const action: AskedAction = {
    ...words,
    title: `${sentence(decision)} ${plural(count, 'dead job')} ${fingerprint ? `with ${quoted(found.errors[0]?.message || fingerprint)}` : `in ${queue}`}?`,
    dismiss: decision === 'cancel' ? 'Go back' : undefined,
    effect: `${type ? `${onlyType(type, queue)}. ` : errorsText(found)}${words.effect} If the number changes before you confirm, nothing happens.`,
    list: fingerprint ? listMessages(found) : undefined,
    warning: typed
      ? 'The number has changed, so nothing has happened yet. Confirm the new number.'
      : job?.retry?.refused
        ? 'At least one of these jobs cannot be retried here. Its page says what you can do.'
        : undefined,
    fields: [{ ...words.fields[0], initial: typed ?? '' }],
    instead:
      decision === 'retry' && count > 1 ? [{ label: 'Try one first', run: tryOne(found) }] : [],
    async run({ reason = '' }, progress) {
      const isOpen = (): boolean => asked.peek() === action;
      try {
        await resolveMatching(
          total,
          (cursor) => once((options) => send({ reason, expected_count: count, cursor }, options)),
          () => {
            progress(progressText(total.count + total.results.length, count));
            return isOpen();
          },
        );
      } catch (error) {
        if (!isRejected(error, 'count_mismatch') || total.next_cursor || !isOpen()) throw error;
        await askResolveGroup(decision, group, reason);
        return '';
      }
      return resultText(decision, total.results, total.count);
    },
  };
  ask(action);
}

/**
 * Opens a dialog to run a group's retrying jobs now, after counting them with a dry run. Jobs that fail while the dialog is open
 * aren't included.
 */
export async function askRunRetries(group: ErrorGroup): Promise<void> {
  const { queue, type, fingerprint, sample } = group;
  const filter = { queue, type, fingerprint };
  const found = await call('runRetries', { ...filter, dry_run: true }).catch(notifyError);
  if (!found) return;
  const { count, more, failed_before } = found;
  if (count === 0) return notify('These jobs are no longer retrying.');
  const once = idempotent<RetriesRun>();
  let done = 0;
  const action: AskedAction = {
    title: `Run ${plural(count, 'retrying job', 'retrying jobs', more)} now?`,
    effect: `${onlyType(type, queue)}, after ${quoted(sample.message || fingerprint)}. If the cause has not been fixed, each job uses up an attempt.`,
    list: listMessages(found),
    confirm: `Run ${more ? 'all' : theJobs(count)} now`,
    async run(_values, progress) {
      while (asked.peek() === action) {
        const page = await once((options) =>
          call('runRetries', { ...filter, failed_before }, options),
        );
        done += page.count;
        if (!page.more)
          return `${plural(done, 'job')} can start now.${skipped(count - done, 'started or changed in the meantime')}`;
        progress(progressText(done, count));
      }
      return `${plural(done, 'job')} can start now.`;
    },
  };
  ask(action);
}

function onlyType(type: string, queue: string | undefined): string {
  return type === queue ? `Only ${type}` : `Only ${type} in ${queue}`;
}

function listMessages({ count, messages }: DryRun | RetriesRun): AskedAction['list'] {
  if (!messages || count === 1) return undefined;
  const { different, most_common } = messages;
  const jobs =
    count > MAX_RESOLVED_JOBS ? `The first ${plural(MAX_RESOLVED_JOBS, 'job')}` : 'The jobs';
  if (different === 1) return { title: `${jobs} all have the same message.`, items: [] };
  return {
    title: `${jobs} have ${wholeNumber(different)} different messages${different > most_common.length ? ', such as' : ''}:`,
    items: most_common.map((one) => `${one.count} × ${one.message}`),
  };
}

/** Opens a dialog to retry or cancel the dead children that a job is waiting for. */
export async function askResolveChildren(decision: Decision, job: Job): Promise<void> {
  const lists = await Promise.all(
    job.steps
      .filter((step) => holdsUpJob(job, step))
      .map(({ name }) => call('listChildren', { id: job.id, step: name, state: 'dead' })),
  ).catch(notifyError);
  if (!lists) return;
  const dead = lists.flatMap(({ children }) => children);
  if (dead.length === 0) return notify('None of its children in your queues is dead.');
  // Deduplicate by id, because children that were spawned with the same key refer to the same job.
  const jobs = new Map(dead.map(({ id, type }) => [id, { id, type: type ?? '' }]));
  ask({
    ...resolveAction(decision, [...jobs.values()]),
    warning:
      dead.length < job.dead_children
        ? `This covers ${wholeNumber(dead.length)} of ${wholeNumber(job.dead_children)}. The job will keep waiting for the rest.`
        : undefined,
  });
}

function errorsText({ errors }: DryRun): string {
  const parts = errors.map(
    ({ count, message, fingerprint }) => `${count} × ${quoted(message || fingerprint)}`,
  );
  return `Most common: ${parts.join(', ')}. `;
}

/** Returns an action that retries one sample job and opens its page, so that the user can watch it run. */
function tryOne({ sample: [id = ''] }: DryRun): AskedAction['run'] {
  const once = idempotent<ActionResponse>();
  return async ({ reason = '' }) => {
    const { results } = await once((options) => call('retryJobs', { jobs: [id], reason }, options));
    go(jobPath(id));
    return resultText('retry', results);
  };
}

function wording(decision: Decision, count: number, fromStep?: string) {
  const isRetry = decision === 'retry';
  const subject = count === 1 ? 'The job' : 'The jobs';
  return {
    effect: isRetry
      ? `${subject} will run again with a full set of attempts. ${stepsAfterRetry(fromStep)}${count === 1 ? '' : ' A job is skipped if a retry would repeat work that was not undone.'}`
      : `${subject} will never run again. The history is kept.`,
    confirm: `${sentence(decision)} ${theJobs(count)}`,
    danger: !isRetry,
    fields: [
      {
        ...REASON,
        lines: 1,
        label: isRetry ? 'What changed?' : 'Reason',
        hint: 'Saved in each job’s history.',
      },
    ] as const,
  };
}

/** @param changed how many jobs changed. Pass it after acting on a filter, because `outcomes` then only lists unchanged jobs. */
function resultText(
  decision: Decision,
  outcomes: readonly ResolvedJob[],
  changed?: number,
): string {
  const count = (name: string): number => outcomes.filter(({ outcome }) => outcome === name).length;
  return (
    (decision === 'retry'
      ? `${plural(changed ?? count('retried'), 'job')} will run again.`
      : `${plural(changed ?? count('cancelled'), 'job')} cancelled.`) +
    skipped(
      count('error_handled'),
      'the handler continued after the error, for example to undo a step. Choose Retry on the job’s page',
    ) +
    skipped(count('undo_pending'), 'the undos have not finished. The job’s page shows them') +
    skipped(
      count('not_undone'),
      'a retry would repeat work that was not undone. Choose Retry on the job’s page to see which steps',
    ) +
    skipped(count('dedup_key_taken'), 'another job has the same dedup key') +
    skipped(count('not_dead') + count('not_found'), 'no longer dead')
  );
}

// Dialogs for jobs that haven't ended yet.

type Jobs = readonly JobSummary[];

const HOUR_MS = 3_600_000;

export function runNowAction(jobs: Jobs): AskedAction {
  const planned = jobs.filter(({ state }) => state !== 'retrying').length;
  return {
    title: `Run ${nameOfJobs(jobs)} now?`,
    effect: 'The scheduled time no longer applies.',
    warning:
      planned > 0 && planned < jobs.length
        ? `${plural(planned, 'job is', 'jobs are')} scheduled for later, not retrying.`
        : undefined,
    confirm: `Run ${theJobs(jobs.length)} now`,
    run: edit(jobs, 'can start now', () => ({
      run_at: new Date(clock.peek()).toISOString(),
    })),
  };
}

export function rescheduleAction(jobs: Jobs): AskedAction {
  const due = jobs[0]?.run_at ?? '';
  const now = clock.peek();
  // A job that waits in a step is only due when that wait times out, which may be in a year.
  const shown =
    Date.parse(due) > now && !jobs.some(waitsInStep) ? due : new Date(now + HOUR_MS).toISOString();
  const initial = localInput(Date.parse(shown)).slice(0, 16);
  return {
    title: `Reschedule ${nameOfJobs(jobs)}?`,
    effect: `Enter the time in your time zone, ${viewerZone()}. A time in the past means now.`,
    warning: jobs.some(waitsInStep)
      ? 'An earlier time does not end a sleep or a wait within the job.'
      : undefined,
    confirm: `Reschedule ${theJobs(jobs.length)}`,
    fields: [{ name: 'run_at', label: 'Run at', type: 'datetime-local', required: true, initial }],
    run: edit(jobs, 'rescheduled', ({ run_at: at = '' }) => {
      const chosen = new Date(parseLocalInput(at, Date.parse(shown))).toJSON() as string | null;
      if (chosen === null) throw new Problem('Enter a date and a time.', 'run_at');
      return { run_at: at === initial ? shown : chosen };
    }),
  };
}

export function priorityAction(jobs: Jobs): AskedAction {
  const [first = '', ...others] = new Set(jobs.map(({ priority }) => priority));
  const initial = others.length === 0 ? first : '';
  return {
    title: `Change the priority of ${nameOfJobs(jobs)}?`,
    effect: 'Workers prefer jobs with a higher priority.',
    confirm: `Change ${theJobs(jobs.length)}`,
    fields: [
      { name: 'priority', label: 'Priority', choices: PRIORITY_NAMES, required: true, initial },
    ],
    run: edit(jobs, 'changed', ({ priority }) => ({ priority })),
  };
}

/**
 * Returns an action that applies an edit to each job. It skips jobs that had the requested value when the dialog opened. Sending
 * that value again could overwrite a colleague's change, and would make a due job lose its place in the queue.
 */
function edit(
  jobs: Jobs,
  done: string,
  bodyOf: (values: Readonly<Record<string, string>>) => object,
): AskedAction['run'] {
  const run = inParts<string | undefined>(jobs, CALLS_AT_ONCE);
  return async (values, progress) => {
    const body = bodyOf(values);
    const differs = (job: JobSummary): boolean =>
      Object.entries(body).some(([name, value]) => job[name as keyof JobSummary] !== value);
    const ids = new Set(jobs.filter(differs).map(({ id }) => id));
    if (ids.size === 0) return 'Nothing was changed.';
    const send = async ({ id }: NamedJob): Promise<string | undefined> => {
      if (!ids.has(id)) return 'rescheduled';
      const result = await call('rescheduleJob', { job: id, ...body });
      return (jobs.length === 1 ? requireChange(result) : result).outcome;
    };
    const outcomes = await run((part) => Promise.all(part.map(send)), progress);
    const others = outcomes.filter((outcome) => outcome !== 'waiting');
    return (
      changedText(
        others.map((outcome) => outcome === 'rescheduled'),
        done,
      ) + skipped(outcomes.length - others.length, 'waiting for a signal, an answer or children')
    );
  };
}

export function cancelAction(jobs: Jobs): AskedAction {
  const run = inParts<boolean>(jobs, CANCELS_PER_CALL);
  let undos = 0;
  const once = idempotent<ActionResponse>();
  return {
    title: `Cancel ${nameOfJobs(jobs)}?`,
    dismiss: 'Go back',
    effect:
      'Waiting jobs will not run. Running jobs will be asked to stop. Descendants will be cancelled too, and sagas will start their undos.',
    confirm: `Cancel ${theJobs(jobs.length)}`,
    danger: true,
    fields: [{ ...REASON, required: false }],
    async run({ reason }, progress) {
      const changed = await run(async (part) => {
        const body = { jobs: part.map(({ id }) => id), reason: reason || undefined };
        const { results } = await once((options) => call('cancelJobs', body, options));
        for (const result of results) undos += result.undos ?? 0;
        return results.map(({ outcome }) => outcome !== 'already_ended' && outcome !== 'not_found');
      }, progress);
      return changedText(changed, 'cancelled') + startedUndos(undos);
    },
  };
}

const SIGNAL_OUTCOMES: Readonly<Record<string, string>> = {
  buffered: 'The signal is saved until the job reads it.',
  ended: 'The job had already ended.',
};

/** @param chosen the signal name to prefill in the dialog */
export function signalAction(job: Job, chosen?: string): AskedAction {
  const names = [...new Set(job.steps.flatMap(getAwaitedSignals))];
  const signal_id = newUuid();
  return {
    title: `Send a signal to ${nameOfJobs([job])}?`,
    effect:
      names.length > 0
        ? `The job is waiting for ${names.join(' or ')}.`
        : 'The signal is stored until the job waits for it.',
    confirm: 'Send the signal',
    fields: [
      {
        name: 'name',
        label: 'Name',
        required: true,
        initial: chosen ?? (names.length === 1 ? names.join() : ''),
      },
      { name: 'payload', label: 'Payload as JSON', lines: 4, max: 100_000 },
    ],
    async run({ name = '', payload: data }) {
      const { value: payload, problem } = readJson(data || 'null');
      if (problem) throw new Problem(problem, 'payload');
      const { outcome = '' } = requireChange(
        await call('signalJob', { job: job.id, name, payload, signal_id }),
      );
      return SIGNAL_OUTCOMES[outcome] ?? 'The job received the signal.';
    },
  };
}

// Helpers that apply an action to the selected jobs in small batches.

const CALLS_AT_ONCE = 4;
/**
 * Kept small because cancelling a job takes two SQL statements, and a Cloudflare Worker on the free plan is limited to 50
 * subrequests.
 */
const CANCELS_PER_CALL = 20;

type Progress = (text: string) => void;

/**
 * Returns a function that calls `change` for each batch of `size` items, and stops if the user closes the dialog. Calling it again
 * after an error resumes from the batch that failed.
 */
export function inParts<T, Item = NamedJob>(items: readonly Item[], size: number) {
  const results: T[] = [];
  return async (change: (part: readonly Item[]) => Promise<readonly T[]>, progress: Progress) => {
    const dialog = asked.peek();
    while (results.length < items.length && asked.peek() === dialog) {
      if (items.length > size) progress(progressText(results.length, items.length));
      results.push(...(await change(items.slice(results.length, results.length + size))));
    }
    return results;
  };
}

/**
 * Returns a function that sends a dialog's requests idempotently. Suppose that a response gets lost, and the user confirms again.
 * The function then resends the earlier request, with the same `Idempotency-Key`, instead of the new request. So nothing is
 * applied twice, and the response has the correct count.
 */
function idempotent<T>() {
  let open: (() => Promise<T>) | undefined;
  return async (send: (options: SendOptions) => Promise<T>): Promise<T> => {
    const idempotencyKey = newUuid();
    open ??= () => send({ idempotencyKey });
    try {
      const result = await open();
      open = undefined;
      return result;
    } catch (error) {
      if (isRejected(error, 400, 404, 'count_mismatch')) open = undefined;
      throw error;
    }
  };
}

function progressText(done: number, all: number): string {
  return `${wholeNumber(done)} of ${wholeNumber(all)} …`;
}

function changedText(results: readonly boolean[], done: string): string {
  const changed = results.filter(Boolean).length;
  return `${plural(changed, 'job')} ${done}.${skipped(results.length - changed, 'started or ended in the meantime')}`;
}

function skipped(count: number, why: string): string {
  return count > 0 ? ` ${plural(count, 'job')} skipped: ${why}.` : '';
}
