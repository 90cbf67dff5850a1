import { useMemo } from 'hono/jsx/dom';

import { EscalationActions } from './escalation-actions.tsx';
import { QueueSelect } from '../../parts/filters.tsx';
import { sentence, shortId } from '../../parts/format.ts';
import { useBoard, useCell, useJobList } from '../../hooks.ts';
import { holderOf, takeJob } from './lease-calls.ts';
import { waitingJobs } from '../../job-list.ts';
import {
  Ago,
  Button,
  Empty,
  endedWhy,
  isQuestion,
  Link,
  ListNotice,
  PageTitle,
} from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import { jobPath, pathTo, withQuery, type Filters } from '../../router.ts';
import type { JobSummary } from '../../wire.ts';

export function EscalationsView({ query }: { readonly query: Filters }) {
  const board = useBoard();
  const { queue } = query;
  const kind = useMemo(() => waitingJobs((job) => job.escalated?.since, queue), [queue]);
  const path = withQuery('/v1/escalations', { queue, limit: '50' });
  const live = useJobList(path, kind);
  const { list } = live;
  const takeNext = (): void => {
    takeJob(board, queue === undefined ? {} : { queues: [queue] }).then(
      ({ id }) => board.go(jobPath(id)),
      (failure: unknown) => board.notify(describe(failure).what, true),
    );
  };
  return (
    <>
      <PageTitle
        actions={
          board.may('human') && list.rows.length > 0 ? (
            <Button class="primary" onClick={takeNext}>
              Take the oldest
            </Button>
          ) : null
        }
      >
        For people
      </PageTitle>
      <div class="filters">
        <QueueSelect
          value={queue}
          change={(next) => board.go(pathTo('escalations', { ...query, ...next }), 'replace')}
        />
      </div>
      <ListNotice live={live}>
        <Empty title="Nothing waits for a person">
          A job waits here when it has no attempts left, or when its worker has a question.
        </Empty>
      </ListNotice>
      <ul class="cards">
        {list.rows.map((job) => (
          <EscalationCard key={job.id} job={job} />
        ))}
      </ul>
      {list.next === null ? null : (
        <Button class="more" onClick={live.loadMore}>
          Load more
        </Button>
      )}
    </>
  );
}

function EscalationCard({ job }: { readonly job: JobSummary }) {
  const { session, clock } = useBoard();
  const holder = holderOf(job, useCell(clock));
  const escalation = job.escalated;
  if (escalation === null) return null;
  const asked = isQuestion(escalation.reason);
  return (
    <li class="card">
      <div class="card-head">
        <Link to={jobPath(job.id)} class="row-name">
          {job.type} <span class="mono">{shortId(job.id)}</span>
        </Link>
        <span class="quiet">{job.queue}</span>
        {job.parent_id && <Link to={jobPath(job.parent_id)}>Parent job</Link>}
        <span class="card-age">
          waits <Ago at={escalation.since} plain />
        </span>
      </div>
      <p class="card-why">
        <span class="badge is-escalated">{asked ? 'Question' : sentence(escalation.reason)}</span>{' '}
        {endedWhy(escalation)}
      </p>
      {escalation.note === null || escalation.note === '' ? null : (
        <p class="note">{escalation.note}</p>
      )}
      <div class="card-foot">
        <span class="quiet">
          {holder === undefined
            ? 'Not taken yet'
            : holder === session.actor
              ? 'You have it'
              : `${holder} has it`}
          {escalation.owner === null ? '' : ` · owner: ${escalation.owner}`}
        </span>
        <span class="actions">
          <EscalationActions job={job} />
        </span>
      </div>
    </li>
  );
}
