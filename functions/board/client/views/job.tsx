import type { Child } from 'hono/jsx/dom';
import { useEffect, useRef, useState } from 'hono/jsx/dom';

import { askAssign, askCancel, askRunNow, askSettle } from '../actions.ts';
import { EscalationActions } from './people/escalation-actions.tsx';
import { words } from '../parts/format.ts';
import { Hidden } from '../parts/hidden-value.tsx';
import { useBoard, useCell, useChanges, useLoaded } from '../hooks.ts';
import { Now } from './job-now.tsx';
import { Timeline } from './timeline/timeline.tsx';
import {
  Button,
  CopyButton,
  Empty,
  Failure,
  Link,
  Loading,
  Moment,
  PageTitle,
  StateBadge,
} from '../parts/parts.tsx';
import { Problem } from '../problem.ts';
import { jobPath, pathTo, queuePath } from '../router.ts';
import type { Job, JobSummary } from '../wire.ts';

export function JobView({ id }: { readonly id: string }) {
  const { generation, clock } = useBoard();
  const era = useCell(generation);
  const { value, error, reload } = useLoaded<Job>(`/v1/jobs/${encodeURIComponent(id)}`);
  const [live, setLive] = useState<{ readonly job: JobSummary; readonly era: number } | undefined>(
    undefined,
  );
  // Steps and children can end many times per second, so load them at most once per second.
  const stale = useRef(false);
  useEffect(
    () =>
      clock.watch(() => {
        if (stale.current) reload();
        stale.current = false;
      }),
    [],
  );
  // Show changes from the stream at once, because a loaded answer may be older.
  useChanges(({ jobs, events }) => {
    const types = events.filter((event) => event.job_id === id).map(({ type }) => type);
    if (types.includes('step') || jobs.some((one) => one.parent_id === id)) stale.current = true;
    const changed = jobs.find((one) => one.id === id);
    if (changed !== undefined) setLive({ job: changed, era });
    if (types.some((type) => !QUIET.has(type))) reload();
  });
  const job =
    value === undefined ? undefined : live?.era === era ? { ...value, ...live.job } : value;
  if (error instanceof Problem && (error.status === 404 || error.status === 400)) {
    return (
      <>
        <PageTitle>Job</PageTitle>
        <Empty title="No job has this id">
          It may have been deleted after its retention time, or you may not see its queue.{' '}
          <Link to={pathTo('jobs')}>All jobs</Link>
        </Empty>
      </>
    );
  }
  if (job === undefined) {
    return (
      <>
        <PageTitle>Job</PageTitle>
        {error === undefined ? <Loading /> : <Failure error={error} retry={reload} />}
      </>
    );
  }
  return (
    <>
      <p class="crumbs">
        <Link to={pathTo('jobs')}>Jobs</Link> <span aria-hidden="true">›</span>{' '}
        <Link to={queuePath(job.queue)}>{job.queue}</Link>
        {job.parent_id && (
          <>
            {' '}
            <span aria-hidden="true">›</span> <Link to={jobPath(job.parent_id)}>Parent job</Link>
          </>
        )}
      </p>
      <PageTitle actions={<JobActions job={job} />}>
        {job.type} <StateBadge state={job.state} />
      </PageTitle>
      <Now job={job} />
      <div class="columns">
        <div>
          <Timeline job={job} />
        </div>
        <div>
          <Facts job={job} />
          <Hidden title="Payload" value={job.payload} />
          {job.state === 'succeeded' ? <Result job={job} /> : null}
          {Object.keys(job.headers).length > 0 ? (
            <Hidden title="Headers" value={job.headers} />
          ) : null}
        </div>
      </div>
    </>
  );
}

/** These events do not end an attempt, so the job need not be loaded at once. */
const QUIET = new Set([
  'heartbeat',
  'progressed',
  'unparked',
  'created',
  'claimed',
  'noted',
  'step',
]);

function JobActions({ job }: { readonly job: Job }) {
  const board = useBoard();
  if (job.state === 'escalated') return <EscalationActions job={job} />;
  if (!board.may('operate')) return null;
  const waitsForTime = job.state === 'pending' && job.waiting_for === 'time';
  return (
    <>
      {waitsForTime ? <Button onClick={() => askRunNow(board, job)}>Run now</Button> : null}
      {(job.state === 'pending' || job.state === 'running') && job.cancel_requested === null ? (
        <Button onClick={() => askCancel(board, job)}>Cancel</Button>
      ) : null}
      {job.dead === null ? null : (
        <>
          <Button onClick={() => askAssign(board, job)}>Assign</Button>
          <Button onClick={() => askSettle(board, 'discard', [job])}>Discard</Button>
          <Button class="primary" onClick={() => askSettle(board, 'retry', [job])}>
            Retry
          </Button>
        </>
      )}
    </>
  );
}

function Facts({ job }: { readonly job: Job }) {
  const rows: readonly (readonly [string, Child])[] = [
    [
      'Id',
      <>
        <span class="mono">{job.id}</span> <CopyButton text={job.id} label="Copy the job id" />
      </>,
    ],
    ['Queue', <Link to={queuePath(job.queue)}>{job.queue}</Link>],
    [
      'Attempts',
      `${job.attempt} of ${job.max_attempts}${job.manual_retries ? `, retried by a person ${job.manual_retries}×` : ''}${job.snoozes ? `, snoozed ${job.snoozes}×` : ''}`,
    ],
    ['Priority', job.priority],
    [
      'Created',
      <>
        <Moment at={job.created_at} /> by {job.created_by}
      </>,
    ],
    [
      'Ordering key',
      job.ordering_key && (
        <Link to={pathTo('jobs', { queue: job.queue, ordering_key: job.ordering_key })}>
          {job.ordering_key}
        </Link>
      ),
    ],
    ['Dedup key', job.dedup_key],
    ['Tags', job.tags.length === 0 ? null : job.tags.join(', ')],
  ];
  return (
    <section class="panel" aria-label="About the job">
      <dl class="facts">
        {rows.map(([name, value]) =>
          value === null ? null : (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
        )}
      </dl>
    </section>
  );
}

function Result({ job }: { readonly job: Job }) {
  if (job.result_problem === null) return <Hidden title="Result" value={job.result} />;
  return (
    <section class="panel">
      <h2>Result</h2>
      <p class="quiet">Not kept: {words(job.result_problem)}</p>
    </section>
  );
}
