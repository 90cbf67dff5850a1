import { secondsSince, sentence, span } from '../parts/format.ts';
import { useBoard, useCell } from '../hooks.ts';
import { Ago, endedWhy, isQuestion } from '../parts/parts.tsx';
import { waitingFor } from '../parts/waiting-for.ts';
import type { Job } from '../wire.ts';

/** The most important fact about the job right now. */
export function Now({ job }: { readonly job: Job }) {
  const now = useCell(useBoard().clock);
  if (job.lease !== null && job.escalated === null) return <Running job={job} lease={job.lease} />;
  const ended = job.escalated ?? job.dead;
  if (ended !== null) {
    const asked = isQuestion(ended.reason);
    return (
      <section class={`now is-${job.state}`} aria-label="Now">
        <p class="strong">
          {asked ? 'Question for a person' : sentence(ended.reason)} · <Ago at={ended.since} />
        </p>
        <p class="error-text">{endedWhy(ended)}</p>
        {job.lease === null ? null : <p class="quiet">{job.lease.owner} has it</p>}
        {ended.owner === null ? null : <p class="quiet">Owner: {ended.owner}</p>}
        {ended.note === null || ended.note === '' ? null : <p class="note">{ended.note}</p>}
      </section>
    );
  }
  if (job.state === 'pending') {
    return (
      <section class="now" aria-label="Now">
        <p class="strong">{waitingFor(job, now)}</p>
        <NoteToHolder job={job} />
      </section>
    );
  }
  return (
    <section class={`now is-${job.state}`} aria-label="Now">
      <p class="strong">
        {job.state === 'succeeded' ? 'Succeeded' : 'Cancelled'}
        {job.finished_at === null ? null : (
          <>
            {' '}
            <Ago at={job.finished_at} />
          </>
        )}
        {job.finished_by === null ? '' : ` by ${job.finished_by}`}
      </p>
      {job.reason === null ? null : <p>{job.reason}</p>}
    </section>
  );
}

/** The note that a person wrote when they sent the job back. */
function NoteToHolder({ job }: { readonly job: Job }) {
  if (job.note === null || job.note === '') return null;
  return (
    <p class="note">
      <span class="strong">Note for the worker:</span> {job.note}
    </p>
  );
}

function Running({ job, lease }: { readonly job: Job; readonly lease: NonNullable<Job['lease']> }) {
  const now = useCell(useBoard().clock);
  const left = -secondsSince(lease.expires_at, now);
  return (
    <section class="now is-running" aria-label="Now">
      <p class="strong">
        <span class="pulse" aria-hidden="true" /> Attempt {job.attempt} runs on {lease.owner}
      </p>
      <p class="progress" data-test="progress">
        {lease.progress ?? 'No progress reported yet'}
      </p>
      <p class="quiet">
        {left > 0 ? `Lease ends in ${span(left)} unless it is renewed` : 'Lease has run out'}
        {job.cancel_requested === null
          ? ''
          : ` · asked to stop by ${job.cancel_requested.by}${
              job.cancel_requested.reason === null ? '' : `: ${job.cancel_requested.reason}`
            }`}
      </p>
      <NoteToHolder job={job} />
    </section>
  );
}
