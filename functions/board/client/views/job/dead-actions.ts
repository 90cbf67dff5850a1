/** Retries or discards dead jobs: chosen ones, or a whole group of errors. */
import type { SendOptions } from '../../../../../shared/client/connection.ts';
import { resolveMatching } from '../../../../../shared/client/resolve-matching.ts';
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { MAX_RESOLVED_JOBS } from '../../../../../shared/lib/limits.ts';
import type { DryRun, Resolved } from '../../../../../shared/people/api.ts';
import { nameOfJobs, REASON, stepsAfterRetry, theJobs } from '../../actions.ts';
import type { AskedAction } from '../../asked-action.ts';
import type { Board } from '../../board-state.ts';
import { plural, quoted, sentence } from '../../parts/format.ts';
import { describe, isRejected } from '../../problem.ts';
import { jobPath } from '../../router.ts';
import { inParts, progressText, repeatable, skipped } from '../jobs/bulk.ts';

type Decision = 'retry' | 'discard';
type Outcome = Resolved['jobs'][number];

export function resolveAction(
  board: Board,
  decision: Decision,
  jobs: readonly JobSummary[],
  fromStep?: string,
): AskedAction {
  const run = inParts<Outcome>(board, jobs, MAX_RESOLVED_JOBS);
  const once = repeatable<Resolved>(board);
  return {
    ...wording(decision, jobs.length, fromStep),
    title: `${sentence(decision)} ${nameOfJobs(jobs)}?`,
    async run({ reason = '' }, _checked, progress) {
      const outcomes = await run(async (part) => {
        const body = { job_ids: part.map(({ id }) => id), reason, from_step: fromStep };
        return (await once((options) => board.call(`${decision}DeadJobs`, body, options))).jobs;
      }, progress);
      return resultText(decision, outcomes);
    },
  };
}

/**
 * Counts the group first. If the count has changed when the person confirms, the server does nothing, and the dialog asks again.
 *
 * @param typed the reason from the dialog before
 */
export async function askResolveGroup(
  board: Board,
  decision: Decision,
  {
    queue,
    type,
    fingerprint,
  }: {
    readonly queue: string;
    readonly type?: string | undefined;
    readonly fingerprint?: string | undefined;
  },
  typed?: string,
): Promise<void> {
  const send = <T>(body: object, options?: SendOptions): Promise<T> =>
    board.call(
      `${decision}Matching`,
      { filter: { queue, type, fingerprint }, ...body },
      options,
    ) as Promise<T>;
  const found = await send<DryRun>({ dry_run: true }).catch((error: unknown) =>
    board.notify(describe(error).what, true),
  );
  if (!found) return;
  const { count, more } = found;
  if (count === 0) return board.notify('These jobs are no longer dead.');
  if (more)
    return board.notify(
      `This group has more than ${plural(count, 'job')}. Select some of them in Jobs.`,
      true,
    );
  const words = wording(decision, count);
  const once = repeatable<Resolved>(board);
  const total: Resolved = { resolved: 0, jobs: [] };
  const action: AskedAction = {
    ...words,
    title: `${sentence(decision)} ${plural(count, 'dead job')} ${fingerprint ? `with ${quoted(found.errors[0]?.message || fingerprint)}` : `of ${queue}`}?`,
    effect: `${type ? `Only ${type}${type === queue ? '' : ` in ${queue}`}. ` : errorsText(found)}${words.effect} If the number changes before you confirm, nothing happens.`,
    warning:
      typed && 'The number has changed, so nothing has happened yet. Confirm the new number.',
    fields: [{ ...words.fields[0], initial: typed ?? '' }],
    instead:
      decision === 'retry' && count > 1
        ? { label: 'Try one first', run: tryOne(board, found) }
        : undefined,
    async run({ reason = '' }, _checked, progress) {
      const isOpen = (): boolean => board.asked.peek() === action;
      try {
        await resolveMatching(
          total,
          (cursor) => once((options) => send({ reason, expected_count: count, cursor }, options)),
          () => {
            progress(progressText(total.jobs.length, count));
            return isOpen();
          },
        );
      } catch (error) {
        if (!isRejected(error, 'count_mismatch') || total.next_cursor || !isOpen()) throw error;
        await askResolveGroup(board, decision, { queue, type, fingerprint }, reason);
        return '';
      }
      return resultText(decision, total.jobs);
    },
  };
  board.ask(action);
}

function errorsText({ errors }: DryRun): string {
  const parts = errors.map(
    ({ count, message, fingerprint }) => `${count} × ${quoted(message || fingerprint)}`,
  );
  return `Most common: ${parts.join(', ')}. `;
}

/** Retries one job and opens it, so that the person can watch it run. */
function tryOne(board: Board, { sample: [id = ''] }: DryRun): AskedAction['run'] {
  const once = repeatable<Resolved>(board);
  return async ({ reason = '' }) => {
    const { jobs } = await once((options) =>
      board.call('retryDeadJobs', { job_ids: [id], reason }, options),
    );
    board.go(jobPath(id));
    return resultText('retry', jobs);
  };
}

function wording(decision: Decision, count: number, fromStep?: string) {
  const isRetry = decision === 'retry';
  const subject = count === 1 ? 'The job' : 'The jobs';
  return {
    effect: isRetry
      ? `${subject} will run again with a full set of attempts. ${stepsAfterRetry(fromStep)}`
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

function resultText(decision: Decision, outcomes: readonly Outcome[]): string {
  const count = (name: string): number => outcomes.filter(({ outcome }) => outcome === name).length;
  return (
    (decision === 'retry'
      ? `${plural(count('retried'), 'job')} will run again.`
      : `${plural(count('discarded'), 'job')} discarded.`) +
    skipped(count('dedup_key_taken'), 'another job has the same dedup key') +
    skipped(count('not_dead'), 'no longer dead')
  );
}
