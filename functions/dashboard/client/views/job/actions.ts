/** Dialogs for acting on a single job, the selected jobs or an entire error group. */
import { OUTCOME_TEXTS } from '../../../../../shared/actions/outcomes.ts';
import type { SendOptions } from '../../../../../shared/client/connection.ts';
import { resolveMatching, toDryRun } from '../../../../../shared/client/resolve-matching.ts';
import type { DryRun, ActionResponse } from '../../../../../shared/api/actions.ts';
import type { RetriesRun } from '../../../../../shared/api/jobs.ts';
import type { Job, JobStep, JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { waitsInStep } from '../../../../../shared/jobs/states.ts';
import { MAX_RESOLVED_JOBS } from '../../../../../shared/lib/limits.ts';
import type { ErrorGroup } from '../../../../../shared/api/stats.ts';
import {
  asSeen,
  nameOfJob,
  nameOfJobs,
  pathToChanged,
  REASON,
  requireChange,
  startedUndos,
  startText,
  stepsAfterRetry,
  theJobs,
  type NamedJob,
  type StoppedJob,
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
  session,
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
import { describeCodeWait } from '../../parts/state.tsx';
import { isRejected, Problem } from '../../problem.ts';
import { jobPath } from '../../router.ts';
import { idempotent, inParts, progressText, stoppedText } from './in-parts.ts';
import { MAX_NAMES, withSteps } from './retry.ts';
import { getAwaitedSignals, holdsUpJob } from './timeline-entries.ts';

type Decision = 'retry' | 'cancel';
type ResolvedJob = ActionResponse['results'][number];

/**
 * Kept small because cancelling a job takes two SQL statements, and a Cloudflare Worker on the free plan is limited to 50
 * subrequests.
 */
const CANCELS_PER_CALL = 20;

const NEW_NUMBER = 'The number has changed, so nothing has happened yet. Confirm the new number.';

const getIds = (jobs: readonly NamedJob[]): string[] => jobs.map(({ id }) => id);

/** Jobs leave the list in which they were found, so the result of a decision links to them. */
function showResolved(decision: Decision, count: number, queue?: string): AskedAction['next'] {
  if (count === 1) return undefined;
  return async () => {
    const { changes } = await call('listChanges', { actor: session.actor, queue, limit: 1 });
    const type = decision === 'retry' ? 'retried' : 'cancelled';
    // An action in several queues is one change for each.
    const own = changes.filter((change) => change.type === type);
    const to = pathToChanged(own, own.length === 1 ? own[0]?.queue : undefined);
    return to === undefined ? undefined : { label: 'Show them', to };
  };
}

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
export function goOnAction(job: JobSummary): AskedAction {
  const fingerprint = job.last_error?.fingerprint;
  return {
    ...resolveAction('retry', [job], { anyway: true, expected_fingerprint: fingerprint }),
    title: `Retry ${nameOfJob(job)} anyway?`,
    list: { title: 'Why it waits', items: [describeCodeWait(job)] },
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

/**
 * Opens the dialog for all jobs of this job's type that wait for code at the same steps or field.
 *
 * @param typed the reason that the user already typed in the previous dialog
 */
export async function askGoOnAll(job: JobSummary, typed?: string): Promise<void> {
  const { queue, type } = job;
  const { code, fingerprint } = job.last_error ?? {};
  const filter = { queue, type, fingerprint, waits_for_code: code };
  const how = { filter, anyway: true, expected_fingerprint: fingerprint };
  const send = (body: object, options?: SendOptions) =>
    resolve('retry', { ...how, ...body }, options);
  const found = await send({ dry_run: true }).then(toDryRun).catch(notifyError);
  if (!found) return;
  const { count } = found;
  if (count === 0) return notify('These jobs no longer wait for code.');
  const [reasonField] = wording('retry', count).fields;
  const once = idempotent<ActionResponse>();
  const total: ActionResponse = { count: 0, results: [] };
  const one = goOnAction(job);
  ask({
    ...one,
    title: `Retry ${plural(count, `${type} job`)} anyway?`,
    subject: filter,
    effect: `${one.effect.replace('The job', 'Each job')} If the number changes before you confirm, nothing happens.`,
    confirm: `Retry ${theJobs(count)} anyway`,
    warning: typed ? `${NEW_NUMBER} ${one.warning}` : one.warning,
    fields: [{ ...reasonField, initial: typed ?? '' }],
    next: showResolved('retry', count, queue),
    async run({ reason = '' }, progress) {
      try {
        await resolveMatching(
          total,
          (cursor) => once((options) => send({ reason, expected_count: count, cursor }, options)),
          () => {
            progress(progressText(total.count + total.results.length, count));
            return true;
          },
        );
      } catch (error) {
        if (!isRejected(error, 'count_mismatch') || total.next_cursor) throw error;
        await askGoOnAll(job, reason);
        return '';
      }
      return resultText('retry', total.results, total.count);
    },
  });
}

export function resolveAction(
  decision: Decision,
  jobs: readonly (NamedJob & StoppedJob)[],
  how: {
    readonly from_step?: string | undefined;
    readonly anyway?: true | undefined;
    readonly expected_fingerprint?: string | undefined;
  } = {},
): AskedAction {
  const seen = asSeen(...jobs);
  const { run, getLeft } = inParts<ResolvedJob, NamedJob>(jobs, MAX_RESOLVED_JOBS);
  const once = idempotent<ActionResponse>();
  return {
    ...wording(decision, jobs.length, how.from_step),
    title: `${sentence(decision)} ${nameOfJobs(jobs)}?`,
    subject: getIds(jobs),
    next: showResolved(decision, jobs.length),
    getLeft,
    dismiss: decision === 'cancel' ? 'Go back' : undefined,
    async run({ reason = '' }, progress) {
      const outcomes = await run(async (part) => {
        const body = { jobs: getIds(part), reason, ...how, ...seen };
        return (await once((options) => resolve(decision, body, options))).results;
      }, progress);
      if (outcomes.length === 1 && outcomes[0]?.outcome === 'changed')
        throw new Problem(OUTCOME_TEXTS['changed'] ?? '');
      return resultText(decision, outcomes) + stoppedText(getLeft().length);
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
    subject: filter,
    next: showResolved(decision, count, queue),
    dismiss: decision === 'cancel' ? 'Go back' : undefined,
    effect: `${type ? `${onlyType(type, queue)}. ` : errorsText(found)}${words.effect} If the number changes before you confirm, nothing happens.`,
    list: fingerprint ? listMessages(found) : undefined,
    warning: typed
      ? NEW_NUMBER
      : job?.retry?.refused
        ? 'At least one of these jobs cannot be retried here. Its page says what you can do.'
        : undefined,
    fields: [{ ...words.fields[0], initial: typed ?? '' }],
    instead: count > 1 && job ? [{ label: 'Try one first', run: tryOne(job) }] : [],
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
      const left = total.next_cursor ? count - total.count - total.results.length : 0;
      return resultText(decision, total.results, total.count) + stoppedText(left);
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
    subject: filter,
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
          return (
            startText(done, [queue]) + skipped(count - done, 'started or changed in the meantime')
          );
        progress(progressText(done, count));
      }
      return startText(done, [queue]) + stoppedText(count - done);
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
  const jobs = new Map(
    dead.map(({ id, type, times: { ended_at: since } }) => [
      id,
      { id, type: type ?? '', dead: since ? { since } : null },
    ]),
  );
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
function tryOne(job: Job): AskedAction['run'] {
  const once = idempotent<ActionResponse>();
  return async ({ reason = '' }) => {
    const request = { jobs: [job.id], reason, ...asSeen(job) };
    const { results } = await once((options) => call('retryJobs', request, options));
    go(jobPath(job.id));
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
    skipped(count('changed'), 'stopped again in the meantime') +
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
    ...edit(
      jobs,
      (count) =>
        startText(
          count,
          jobs.map(({ queue }) => queue),
        ),
      () => ({ run_at: new Date(clock.peek()).toISOString() }),
    ),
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
    warning: [
      jobs.some(waitsInStep) && 'A sleep within a job cannot be cut short.',
      jobs.some(({ ordering_key }) => ordering_key !== null) &&
        'Unless the queue uses fairShare, later jobs with the same ordering key wait until then too.',
    ]
      .filter(Boolean)
      .join(' '),
    confirm: `Reschedule ${theJobs(jobs.length)}`,
    fields: [{ name: 'run_at', label: 'Run at', type: 'datetime-local', required: true, initial }],
    ...edit(
      jobs,
      (count) => `${plural(count, 'job')} rescheduled.`,
      ({ run_at: at = '' }) => {
        const chosen = new Date(parseLocalInput(at, Date.parse(shown))).toJSON() as string | null;
        if (chosen === null) throw new Problem('Enter a date and a time.', 'run_at');
        return { run_at: at === initial ? shown : chosen };
      },
    ),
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
    ...edit(
      jobs,
      (count) => `${plural(count, 'job')} changed.`,
      ({ priority }) => ({ priority }),
    ),
  };
}

/**
 * Returns the parts of an action that edits jobs. It skips jobs that had the requested value when the dialog opened. Sending
 * that value again could overwrite a colleague's change, and would make a due job lose its place in the queue.
 */
function edit(
  jobs: Jobs,
  doneText: (count: number) => string,
  bodyOf: (values: Readonly<Record<string, string>>) => object,
): Pick<AskedAction, 'subject' | 'getLeft' | 'run'> {
  const { run, getLeft } = inParts<string | undefined, JobSummary>(jobs, MAX_RESOLVED_JOBS);
  const editAll: AskedAction['run'] = async (values, progress) => {
    const body = bodyOf(values);
    const differs = (job: JobSummary): boolean =>
      Object.entries(body).some(([name, value]) => job[name as keyof JobSummary] !== value);
    if (!jobs.some(differs)) return 'Nothing was changed.';
    const send = async (part: Jobs): Promise<(string | undefined)[]> => {
      const ids = getIds(part.filter(differs));
      const chosen = jobs.length === 1 ? { job: ids[0] } : { jobs: ids };
      const done = ids.length > 0 ? await call('rescheduleJob', { ...chosen, ...body }) : undefined;
      const found = new Map(
        done && requireChange(done).results.map((one) => [one.id, one.outcome]),
      );
      return part.map(({ id }) => found.get(id) ?? 'rescheduled');
    };
    const outcomes = await run(send, progress);
    const count = (...names: string[]): number =>
      outcomes.filter((outcome) => names.includes(outcome ?? '')).length;
    return (
      doneText(count('rescheduled')) +
      skipped(count('not_pending', 'not_found'), 'started or ended in the meantime') +
      skipped(count('waiting'), 'sleeping, or waiting for a signal, an answer or children') +
      skipped(count('internal'), 'only the app’s code may change them') +
      stoppedText(getLeft().length)
    );
  };
  return { subject: getIds(jobs), getLeft, run: editAll };
}

export function cancelAction(jobs: Jobs): AskedAction {
  const { run, getLeft } = inParts<string, JobSummary>(jobs, CANCELS_PER_CALL);
  let undos = 0;
  const once = idempotent<ActionResponse>();
  return {
    title: `Cancel ${nameOfJobs(jobs)}?`,
    subject: getIds(jobs),
    next: showResolved('cancel', jobs.length),
    getLeft,
    dismiss: 'Go back',
    effect:
      'Waiting jobs will not run. Running jobs will be asked to stop. Descendants will be cancelled too, and sagas will start their undos.',
    confirm: `Cancel ${theJobs(jobs.length)}`,
    danger: true,
    fields: [{ ...REASON, required: false }],
    async run({ reason }, progress) {
      const outcomes = await run(async (part) => {
        const body = { jobs: getIds(part), reason: reason || undefined };
        const { results } = await once((options) => call('cancelJobs', body, options));
        for (const result of results) undos += result.undos ?? 0;
        return results.map(({ outcome }) => outcome);
      }, progress);
      const count = (...names: string[]): number =>
        outcomes.filter((outcome) => names.includes(outcome)).length;
      const [gone, running] = [count('already_ended', 'not_found'), count('cancel_requested')];
      const ended = outcomes.length - gone - running;
      const parts = [
        (ended > 0 || running === 0) && `${plural(ended, 'job')} cancelled.`,
        running > 0 && `${plural(running, 'running job was', 'running jobs were')} asked to stop.`,
      ];
      return (
        parts.filter(Boolean).join(' ') +
        skipped(gone, 'started or ended in the meantime') +
        startedUndos(undos) +
        stoppedText(getLeft().length)
      );
    },
  };
}

/**
 * @param chosen the signal name to prefill in the dialog
 * @param wait the step in whose row the user has chosen it
 */
export function signalAction(job: Job, chosen?: string, wait?: JobStep): AskedAction {
  const waits = wait ? [wait, ...job.steps] : job.steps;
  const names = [...new Set(job.steps.flatMap(getAwaitedSignals))];
  const signal_id = newUuid();
  return {
    title: `Send a signal to ${nameOfJobs([job])}?`,
    subject: job.id,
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
      // Otherwise the job's next wait for this name would get it, if a colleague was first.
      const step = waits.find((one) => getAwaitedSignals(one).includes(name))?.name;
      const { outcome } = requireChange(
        await call('signalJob', { job: job.id, name, payload, signal_id, step }),
      );
      if (outcome === 'ended') throw new Problem('The job no longer waits for this signal.');
      return outcome === 'buffered'
        ? 'The signal is saved until the job reads it.'
        : 'The job received the signal.';
    },
  };
}

function skipped(count: number, why: string): string {
  return count > 0 ? ` ${plural(count, 'job')} skipped: ${why}.` : '';
}
