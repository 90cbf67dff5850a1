/** The part of a pull queue's page in which a person takes a job and reports on it. `taken-jobs.ts` keeps the lease. */
import { useLayoutEffect, useRef } from 'preact/hooks';

import type { QueueDocument } from '../../../../../shared/queues/schemas.ts';
import { clock, may } from '../../dashboard-state.ts';
import { useLoaded } from '../../hooks.ts';
import { Field, ProblemLine, useSubmit } from '../../parts/form.tsx';
import { secondsSince, shortId, span } from '../../parts/format.ts';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Button, CopyButton, Link } from '../../parts/parts.tsx';
import { Ring } from '../../parts/state.tsx';
import { Problem } from '../../problem.ts';
import { jobPath } from '../../router.ts';
import { FailedAttempts, jsonOrText, RESULT } from '../escalation/decisions.tsx';
import {
  dismissJob,
  reportJob,
  saveText,
  takeNextJob,
  takenJobs,
  type Report,
  type TakenJob,
} from './taken-jobs.ts';

export function Board({ queue }: { readonly queue: QueueDocument }) {
  const taken = takenJobs.value.find(({ job }) => job.queue === queue.name);
  const box = useRef<HTMLDivElement>(null);
  const shown = useRef(taken?.job);
  // Taking or ending a job removes the button that had the focus, so move the focus to what replaced it.
  useLayoutEffect(() => {
    if (shown.current !== taken?.job)
      box.current?.querySelector<HTMLElement>('h2, button')?.focus();
    shown.current = taken?.job;
  }, [taken?.job]);
  if (!taken && queue.delivery !== 'pull') return null;
  return (
    <div class="section board" ref={box}>
      {taken ? <YourJob taken={taken} /> : <TakeButton queue={queue} />}
    </div>
  );
}

function TakeButton({ queue }: { readonly queue: QueueDocument }) {
  const { problem, run } = useSubmit(async () => {
    if (await takeNextJob(queue.name)) return;
    throw new Problem(
      queue.paused ? 'This queue is paused.' : 'No job is ready to take right now.',
    );
  });
  if (!may('work'))
    return (
      <p class="quiet">
        To take a job from this queue, you need the <code>work</code> scope.
      </p>
    );
  return (
    <>
      <div class="send">
        <Button class="primary" onClick={run}>
          Take the next job
        </Button>
        <span class="quiet">It is yours for up to {span(queue.timeout_seconds)}.</span>
      </div>
      {problem && <ProblemLine>{problem}</ProblemLine>}
    </>
  );
}

function YourJob({ taken }: { readonly taken: TakenJob }) {
  const { job, state, text } = taken;
  const details = useLoaded('getJob', { id: job.id }).value;
  const isLost = state === 'lost';
  return (
    <section class="taken" aria-label="Your job">
      <header class="section-head">
        <h2 tabindex={-1}>
          {isLost ? 'Lease lost' : 'Your job'}: <Link to={jobPath(job.id)}>{job.type}</Link>{' '}
          <code class="quiet">{shortId(job.id)}</code>
        </h2>
        {!isLost && <TimeLeft taken={taken} />}
      </header>
      <div>
        <JsonSection title="Payload" value={job.payload} personal />
        {job.note && <p class="note">Note: {job.note}</p>}
        {details && <FailedAttempts job={details} />}
      </div>
      <div>
        <Warning taken={taken} />
        <Field
          id="taken-text"
          label="Result, or why it failed"
          hint={isLost ? 'Your text stays here until you dismiss it.' : RESULT.hint}
          rows={4}
          value={text}
          onInput={(next) => saveText(job, next)}
          input={{ maxlength: RESULT.max, readonly: isLost || taken.report !== undefined }}
        />
        {isLost ? (
          // Keep "Dismiss" away from where "Complete" was, because the lease may end just as the user clicks.
          <div class="send">
            <CopyButton class="" text={text} label="Copy your text">
              Copy your text
            </CopyButton>
            <Button class="plain end" onClick={() => dismissJob(job)}>
              Dismiss
            </Button>
          </div>
        ) : (
          <Reports taken={taken} />
        )}
      </div>
    </section>
  );
}

/** Counts down to the queue's timeout, which ends the attempt however often the lease is renewed. */
function TimeLeft({ taken: { job } }: { readonly taken: TakenJob }) {
  const left = -secondsSince(job.run_deadline_at, clock.value);
  return (
    <span class="end" role="timer">
      <Ring left={(left * 1000) / job.run_remaining_ms} />
      Times out in {span(left)}
    </span>
  );
}

const WARNINGS = {
  unreachable: [
    'Your lease could not be renewed.',
    'This tab keeps trying. Unless it gets through soon, the job goes back to the queue.',
  ],
  unconfirmed: [
    'Your report is not confirmed yet.',
    'This tab keeps sending it, so leave it open.',
  ],
  cancelling: ['Someone cancelled this job.', 'Stop working on it, and release it.'],
  lost: [
    'You no longer hold this job.',
    'Your lease has ended, so the job may be done, or someone else may have it.',
  ],
};

function Warning({ taken: { job, state } }: { readonly taken: TakenJob }) {
  if (state === 'held') return null;
  const [title, advice] = WARNINGS[state];
  return (
    <div class="note watch" role="alert">
      <p>
        <b>{title}</b> {advice}{' '}
        {(state === 'lost' || state === 'cancelling') && (
          <Link to={jobPath(job.id)}>See what happened</Link>
        )}
      </p>
    </div>
  );
}

function Reports({ taken: { job, state, text, report } }: { readonly taken: TakenJob }) {
  const reports = {
    complete: (): Report => ({ name: 'completeLease', body: { result: jsonOrText(text) } }),
    fail(): Report {
      if (text.trim() === '')
        throw new Problem('Say why it failed, so that the next worker knows.');
      return { name: 'failLease', body: { error: { message: text } } };
    },
    release: (): Report => ({ name: 'releaseLease', body: {} }),
  };
  const { problem, run } = useSubmit(async (verb: keyof typeof reports = 'complete') => {
    await reportJob(job, report ?? reports[verb]());
  });
  if (state === 'unconfirmed')
    return (
      <div class="send">
        <Button class="primary" onClick={() => run()}>
          Send it again
        </Button>
      </div>
    );
  return (
    <>
      {problem && <ProblemLine>{problem}</ProblemLine>}
      <div class="send">
        <Button class="primary" onClick={() => run('complete')}>
          Complete
        </Button>
        <Button onClick={() => run('fail')}>Fail</Button>
        <Button class="plain" onClick={() => run('release')}>
          Release
        </Button>
      </div>
      <p class="hint">
        This tab keeps renewing a lease of five minutes. If you close it without a release, that
        lease runs out and counts as a failed attempt.
      </p>
    </>
  );
}
