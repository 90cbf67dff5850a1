/** The changes that people can make to jobs and queues. Each dialog says beforehand what will happen. */
import type { Board } from './board-state.ts';
import { plural, shortId } from './parts/format.ts';
import { omitEmpty } from './router.ts';
import type { DryRun, Job, JobSummary, Settled } from './wire.ts';

export const REASON = { name: 'reason', label: 'Reason', required: true, lines: 2, max: 1000 };

export function nameOfJob(job: JobSummary): string {
  return `${job.type} ${shortId(job.id)}`;
}

export function askPause(board: Board, queue: string): void {
  board.asked.set({
    title: `Pause ${queue}?`,
    effect: `No new job of “${queue}” starts until you resume it. Running jobs finish. You can still add jobs; they wait.`,
    confirm: 'Pause the queue',
    fields: [{ ...REASON, required: false, hint: 'Shown next to the paused queue.' }],
    async run({ reason }) {
      await board.api.send(
        'POST',
        `/v1/queues/${encodeURIComponent(queue)}/pause`,
        omitEmpty({ reason }),
      );
      return `${queue} is paused.`;
    },
  });
}

export function askResume(board: Board, queue: string): void {
  board.asked.set({
    title: `Resume ${queue}?`,
    effect: `Due jobs of “${queue}” can start again at once.`,
    confirm: 'Resume the queue',
    async run() {
      await board.api.send('POST', `/v1/queues/${encodeURIComponent(queue)}/resume`, {});
      return `${queue} is resumed.`;
    },
  });
}

export function askCancel(board: Board, job: JobSummary & Partial<Job>): void {
  const hasChildren = job.steps?.some(
    ({ kind, children }) => kind === 'spawn' && children?.['open'],
  );
  const runs = job.state === 'running';
  board.asked.set({
    title: `Cancel ${nameOfJob(job)}?`,
    effect: runs
      ? `${job.lease?.owner ?? 'Its worker'} gets the request with its next heartbeat. The job ends as cancelled, even if the work is finished by then.`
      : 'The job ends as cancelled and will not run.',
    confirm: runs ? 'Ask it to stop' : 'Cancel the job',
    danger: true,
    fields: [{ ...REASON, required: false }],
    option: hasChildren ? 'Cancel its children too' : undefined,
    async run({ reason }, children) {
      const { outcome } = await board.api.send<{ readonly outcome: string }>(
        'POST',
        `/v1/jobs/${job.id}/cancel`,
        { ...omitEmpty({ reason }), children },
      );
      return outcome === 'cancelled' ? 'The job is cancelled.' : 'The worker is asked to stop.';
    },
  });
}

export function askRunNow(board: Board, job: JobSummary): void {
  board.asked.set({
    title: `Run ${nameOfJob(job)} now?`,
    effect: 'The job can start at once, instead of waiting for its time.',
    confirm: 'Run the job now',
    async run() {
      const now = new Date(board.clock.get()).toISOString();
      await board.api.send('PATCH', `/v1/jobs/${job.id}`, { due_at: now });
      return 'The job can start now.';
    },
  });
}

/** A decision about dead jobs, under its name in the API. */
export type Decision = 'retry' | 'discard';

export function askSettle(
  board: Board,
  decision: Decision,
  jobs: readonly JobSummary[],
  done?: () => void,
  fromStep?: string,
): void {
  const [first] = jobs;
  if (first === undefined) return;
  const one = jobs.length === 1;
  const isRetry = decision === 'retry';
  const name = isRetry ? 'Retry' : 'Discard';
  board.asked.set({
    title: `${name} ${one ? nameOfJob(first) : plural(jobs.length, 'dead job')}?`,
    effect: isRetry
      ? `${one ? 'The job goes' : 'The jobs go'} back to ${queuesOf(jobs)} with a full set of attempts, and can start at once. ${stepsAfterRetry(fromStep)}`
      : `${one ? 'The job' : 'The jobs'} will never run again. The history is kept.`,
    confirm: `${name} ${one ? 'the job' : plural(jobs.length, 'job')}`,
    danger: !isRetry,
    fields: [
      {
        ...REASON,
        hint: isRetry
          ? 'What has changed, so that it works this time? Your answer is stored in the log.'
          : 'Stored in the log.',
      },
    ],
    async run({ reason }) {
      const job_ids = jobs.map(({ id }) => id);
      const path = `/v1/dead-jobs/${decision}`;
      const answer = await board.api.send<Settled>('POST', path, {
        job_ids,
        reason,
        from_step: fromStep,
      });
      done?.();
      return resultText(answer, jobs.length, decision);
    },
  });
}

export function stepsAfterRetry(fromStep: string | undefined): string {
  return fromStep === undefined
    ? 'Finished steps do not run again.'
    : `“${fromStep}” and all later steps run again, even if they have finished.`;
}

/** First counts the dead jobs of a queue, then asks for confirmation with that count. If it has changed, nothing is done. */
export async function askMatching(board: Board, decision: Decision, queue: string): Promise<void> {
  const path = `/v1/dead-jobs/${decision}-matching`;
  const filter = { queue };
  const look = await board.api.send<DryRun>('POST', path, { filter, dry_run: true });
  const jobs = plural(look.count, 'dead job', 'dead jobs', look.more);
  if (look.count === 0) return board.notify('No dead job matches this filter.');
  if (look.more) {
    return board.notify(
      `${jobs} match, but you can change at most 1,000 at a time. Use a narrower filter.`,
      true,
    );
  }
  const isRetry = decision === 'retry';
  const name = isRetry ? 'Retry' : 'Discard';
  const one = look.count === 1;
  board.asked.set({
    title: `${name} ${one ? `the ${jobs} that matches` : `all ${jobs} that match`}?`,
    effect: `Queue “${queue}”. ${one ? 'The job' : 'The jobs'} ${
      isRetry ? 'can start again, with a full set of attempts' : 'will never run again'
    }. If the number changes before you confirm, nothing happens.`,
    confirm: `${name} ${plural(look.count, 'job')}`,
    danger: !isRetry,
    fields: [{ ...REASON, hint: 'Stored in the log.' }],
    async run({ reason }) {
      const answer = await board.api.send<Settled>('POST', path, {
        filter,
        reason,
        expected_count: look.count,
      });
      return resultText(answer, look.count, decision);
    },
  });
}

export function askAssign(board: Board, job: JobSummary): void {
  const now = job.dead ?? job.escalated;
  board.asked.set({
    title: `Who takes care of ${nameOfJob(job)}?`,
    effect:
      'The owner and the note are shown with the job, and stored in its history. The job does not run.',
    confirm: 'Save',
    fields: [
      {
        name: 'owner',
        label: 'Owner',
        initial: now?.owner ?? board.session.actor,
        max: 200,
        required: true,
      },
      { name: 'note', label: 'Note', initial: now?.note ?? '', lines: 3, max: 4000 },
    ],
    async run({ owner, note }) {
      await board.api.send('PATCH', `/v1/dead-jobs/${job.id}`, { owner, note: note ?? '' });
      return `${owner} is now the owner.`;
    },
  });
}

function resultText(answer: Settled, asked: number, decision: Decision): string {
  const taken = answer.jobs.filter(({ outcome }) => outcome === 'dedup_key_taken').length;
  const left = asked - answer.settled - taken;
  return [
    `${plural(answer.settled, 'job')} ${decision === 'retry' ? 'will run again' : 'discarded'}.`,
    taken > 0 ? `${plural(taken, 'job')} skipped: another live job has the same dedup key.` : '',
    left > 0 ? `${plural(left, 'job')} skipped: no longer dead.` : '',
  ]
    .filter((part) => part !== '')
    .join(' ');
}

function queuesOf(jobs: readonly JobSummary[]): string {
  const names = [...new Set(jobs.map(({ queue }) => queue))];
  return names.length === 1 ? `“${names[0] ?? ''}”` : plural(names.length, 'queue');
}
