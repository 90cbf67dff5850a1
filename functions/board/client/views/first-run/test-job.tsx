import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useChanges, useLoaded } from '../../hooks.ts';
import { duration } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Button, Link } from '../../parts/parts.tsx';
import { lookOfState, State } from '../../parts/state.tsx';
import { describe } from '../../problem.ts';
import { jobPath } from '../../router.ts';
import { TEST_TYPE } from './snippets.ts';

const STEPS = [
  ['Stored', 'in your Postgres'],
  ['Taken', 'by a worker'],
  ['Done', 'and kept in Jobs'],
];

/** Follows the newest test job, whether the button or a snippet has added it. */
export function TestJob({ maySend }: { readonly maySend: boolean }) {
  const { call, notify, session } = useBoard();
  const { value, reload } = useLoaded('listJobs', { type: TEST_TYPE, limit: 1 });
  useChanges(({ jobs }) => {
    if (jobs.some(({ type }) => type === TEST_TYPE)) reload();
  });
  const job = value?.jobs[0];
  const send = (): void => {
    call('enqueueJob', { type: TEST_TYPE, payload: { from: session.actor } }).then(
      reload,
      (error: unknown) => notify(describe(error).what, true),
    );
  };
  return (
    <section class="test" aria-label="Test job" data-step={job && stepOf(job)}>
      <ol>
        {STEPS.map(([name, where]) => (
          <li key={name}>
            <i />
            <b>{name}</b>
            <small>{where}</small>
          </li>
        ))}
      </ol>
      <div class="test-do">
        {maySend && (
          <Button class="primary" onClick={send}>
            <Icon name="send" />
            Send a test job
          </Button>
        )}
        <p class="small quiet" aria-live="polite">
          {job ? (
            <>
              <State look={lookOfState(job.state)} />
              {job.finished_at && ` after ${duration(job.created_at, job.finished_at)}`}.{' '}
              <Link to={jobPath(job.id)}>Open the job</Link>
            </>
          ) : (
            'A test job changes nothing.'
          )}
        </p>
      </div>
    </section>
  );
}

function stepOf({ state, attempt }: JobSummary): number {
  if (state === 'succeeded') return 3;
  return attempt > 0 ? 2 : 1;
}
