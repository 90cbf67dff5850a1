import type { JobSummary, WaitReason } from '../../../../../shared/jobs/schemas.ts';
import { useBoard } from '../../hooks.ts';
import { clockTime, secondsSince, shortId, span } from '../../parts/format.ts';
import { endedWhy, isQuestion, Link } from '../../parts/parts.tsx';
import { lookOf, State } from '../../parts/state.tsx';
import { stored } from '../../parts/stored.ts';
import { lacksHandler, waitingFor, waitsInStep } from '../../parts/waiting-for.ts';
import { jobPath } from '../../router.ts';

export function JobCells({ job }: { readonly job: JobSummary }) {
  const hasCode =
    job.last_error &&
    job.last_error.code === job.last_error.fingerprint &&
    !job.lease &&
    !lacksHandler(job) &&
    !waitsInStep(job) &&
    !isQuestion(job.escalated?.reason ?? '');
  const { clock, overview } = useBoard();
  const now = clock.value;
  // Only the largest unit, so that the column does not change every second.
  const age = span(secondsSince(job.created_at, now)).split(' ', 2).join(' ');
  // A due job waits for what its queue waits for.
  const queue = overview.value?.queues.find(({ name }) => name === job.queue);
  const isShared = job.waiting_for === null && queue?.wait_reason?.cause !== 'no_handler';
  const text = latest(job, now, isShared ? queue?.wait_reason : null);
  const preview =
    stored('hide_payload').value === '' && job.payload_preview?.replace(/^\{|\}$|^null$|"/g, '');
  return (
    <>
      <td class="j-state">
        <State look={lookOf(job, now)} />
      </td>
      <th scope="row" class="clip">
        <Link class="name" to={jobPath(job.id)} tabindex={-1}>
          {job.type}
        </Link>{' '}
        <code class="quiet">{shortId(job.id)}</code>{' '}
        {preview && <small class="j-payload quiet clip">{preview}</small>}
      </th>
      <td class="j-what clip" title={text}>
        {hasCode && <code>{job.last_error?.code}</code>} {text}
      </td>
      <td class="j-who clip quiet">{job.queue}</td>
      <td class="num j-tries quiet">
        {job.attempt > 0 && `${job.attempt} of ${job.max_attempts}`}
      </td>
      <td class="num j-age">
        <time datetime={job.created_at} title={clockTime(job.created_at, now)}>
          {age}
        </time>
      </td>
    </>
  );
}

function latest(job: JobSummary, now: number, reason: WaitReason | null | undefined): string {
  if (lacksHandler(job) && job.waiting_for !== 'pause')
    return `No worker had code for the type ${job.type}`;
  if (job.state === 'pending') return waitingFor(job, now, reason);
  const owner = (job.dead ?? job.escalated)?.owner;
  const parts = job.lease
    ? [job.lease.progress, job.lease.owner]
    : [
        job.last_error?.message ?? (job.escalated && endedWhy(job.escalated)),
        owner && `Owner: ${owner}`,
        job.reason,
        job.finished_by && `by ${job.finished_by}`,
      ];
  return parts.filter(Boolean).join(' · ');
}
