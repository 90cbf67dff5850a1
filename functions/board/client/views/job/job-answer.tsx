import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { NO_WORKER_ADVICE } from '../../../../../shared/jobs/wait-reason.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { plural, relative, secondsSince, sentence, span } from '../../parts/format.ts';
import { Answer } from '../../parts/page.tsx';
import { endedWhy, Link, Moment } from '../../parts/parts.tsx';
import { waitingFor } from '../../parts/waiting-for.ts';
import { jobPath, pathTo } from '../../router.ts';

type Sentence = string | false | null | undefined;

/** What has happened to the job, and why. */
export function JobAnswer({ job }: { readonly job: Job }) {
  const { queue, type, dead, last_error } = job;
  const [first, ...rest] = sentencesOf(job, useBoard().clock.value).flatMap((text) =>
    text ? text.replace(/[^.!?]$/, '$&.') : [],
  );
  const note = (dead ?? job.escalated)?.note ?? job.note;
  return (
    <>
      <Answer>
        <strong class={dead ? 'act' : ''}>{first}</strong> {rest.join(' ')}{' '}
        {dead && last_error && (
          <Others group={{ queue, type, fingerprint: last_error.fingerprint }} />
        )}
        {job.waiting_for === 'ordering_key' && job.wait_reason?.job_id && (
          <Link to={jobPath(job.wait_reason.job_id)}>Open that job</Link>
        )}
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

function sentencesOf(job: Job, now: number): Sentence[] {
  const { lease, dead, last_error, cancel_requested: stop } = job;
  const error = last_error && (last_error.message || sentence(last_error.code));
  if (dead)
    return [
      `Dead after ${plural(job.attempt, 'attempt')}`,
      error,
      dead.blocks_ordering_key && `It blocks later jobs of ${job.ordering_key}`,
    ];
  if (job.escalated)
    return ['Needs a person', endedWhy(job.escalated), lease && `${lease.owner} has it`];
  if (lease) {
    const left = -secondsSince(lease.expires_at, now);
    return [
      `Attempt ${job.attempt}, running on ${lease.owner}`,
      lease.progress,
      left > 0 ? `Must report back within ${span(left)}` : 'Its lease has expired',
      stop && `Asked to stop by ${stop.by}${stop.reason ? `: ${stop.reason}` : ''}`,
    ];
  }
  if (job.finished_at === null)
    return [
      waitingFor(job, now, job.wait_reason),
      job.wait_reason?.cause === 'no_worker' && NO_WORKER_ADVICE,
      job.wait_reason?.cause === 'no_handler' && error,
      job.attempts.at(-1)?.outcome === 'failed' && error && `Last error: ${error}`,
    ];
  const when = relative(job.finished_at, now);
  if (job.state === 'succeeded') return ['Done', `${job.finished_by} finished it ${when}`];
  return [`Cancelled ${when} by ${job.finished_by}`, job.reason];
}

function Others({ group }: { readonly group: Record<'queue' | 'type' | 'fingerprint', string> }) {
  const found = useLoaded('listErrors', group).value?.groups[0];
  return (
    <span>
      {found && found.dead > 1 && (
        <>
          <Link to={pathTo('errors', group)}>{plural(found.dead - 1, 'other job')}</Link> failed
          like this since <Moment at={found.first_at} />.
        </>
      )}
    </span>
  );
}
