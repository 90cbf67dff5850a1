/** Who has taken a job, and for how much longer. */
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { useBoard } from '../../hooks.ts';
import { secondsSince, span } from '../../parts/format.ts';
import { Button } from '../../parts/parts.tsx';
import { Ring } from '../../parts/state.tsx';
import { describe } from '../../problem.ts';
import { holderOf, LEASE_SECONDS, report, takeJob } from './lease-calls.ts';

export function HolderLine({ job }: { readonly job: JobSummary }) {
  const { holder, mine, left, now } = useHolder(job);
  return (
    <span class="ask-foot">
      {holder && <Ring left={left / LEASE_SECONDS} />}
      {holder
        ? `${mine ? 'You' : holder}, ${span(left)} left`
        : `Not taken · waiting ${span(secondsSince(job.escalated?.since ?? job.created_at, now))}`}
    </span>
  );
}

export function HolderBar({ job }: { readonly job: JobSummary }) {
  const { holder, mine, left } = useHolder(job);
  return (
    <div class="holder">
      {holder && <Ring left={left / LEASE_SECONDS} />}
      <p>
        <b>{holder ? `${mine ? 'Yours' : `${holder} has it`} for ${span(left)}.` : 'Not taken.'}</b>{' '}
        {mine && <span class="quiet">Only you can answer until then.</span>}
      </p>
      <div class="end">
        <HoldButtons job={job} class="plain little" />
      </div>
    </div>
  );
}

export function HoldButtons(props: { readonly job: JobSummary; readonly class: string }) {
  const { job } = props;
  const board = useBoard();
  const { mine, mayAct, now } = useHolder(job);
  const notify = (work: Promise<unknown>, message: string): void => {
    work.then(
      () => board.notify(message),
      (error: unknown) => board.notify(describe(error).what, true),
    );
  };
  const take = (): void =>
    notify(takeJob(board, { job_id: job.id }), 'You have the job for an hour.');
  const release = (): void =>
    notify(report(board, job, 'release', {}), 'Released. Others can take it.');
  // Only a higher step renews a lease, so the time serves as the step.
  const renewal = { step: Math.floor(now), lease_seconds: LEASE_SECONDS };
  const keep = (): void =>
    notify(report(board, job, 'heartbeat', renewal), 'You keep the job longer.');
  if (!mayAct) return null;
  return (
    <>
      {mine && (
        <Button key="keep" class={props.class} onClick={keep}>
          Keep longer
        </Button>
      )}
      <Button key="take" class={props.class} onClick={mine ? release : take}>
        {mine ? 'Release' : 'Take it'}
      </Button>
    </>
  );
}

export function useHolder(job: JobSummary) {
  const { clock, session, may } = useBoard();
  const now = clock.value;
  const holder = holderOf(job, now);
  const mine = holder === session.actor;
  const left = job.lease === null ? 0 : -secondsSince(job.lease.expires_at, now);
  return { holder, mine, left, now, mayAct: may('human') && (mine || holder === undefined) };
}
