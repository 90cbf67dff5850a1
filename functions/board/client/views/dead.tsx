import { useMemo, useState } from 'hono/jsx/dom';

import { askAssign, askMatching, askSettle, type Decision } from '../actions.ts';
import { QueueSelect } from '../parts/filters.tsx';
import { plural, sentence, shortId } from '../parts/format.ts';
import { useBoard, useJobList } from '../hooks.ts';
import { waitingJobs } from '../job-list.ts';
import { Ago, Button, Empty, errorText, JobName, ListNotice, PageTitle } from '../parts/parts.tsx';
import { describe } from '../problem.ts';
import { pathTo, withQuery, type Filters } from '../router.ts';
import { VirtualGrid } from '../parts/virtual-grid.tsx';
import type { JobSummary } from '../wire.ts';

const COLUMNS = [
  { name: 'Chosen', class: 'c-check' },
  { name: 'Job', class: 'c-job' },
  { name: 'Why', class: 'c-why' },
  { name: 'Dead for', class: 'c-age' },
  { name: 'Owner', class: 'c-owner' },
];

export function DeadView({ query }: { readonly query: Filters }) {
  const board = useBoard();
  const { queue } = query;
  const kind = useMemo(() => waitingJobs((job) => job.dead?.since, queue), [queue]);
  const path = withQuery('/v1/dead-jobs', { queue, limit: '200' });
  const live = useJobList(path, kind);
  const { rows } = live.list;
  const [chosen, setChosen] = useState<ReadonlySet<string>>(new Set());
  const mayOperate = board.may('operate');
  const jobs = rows.filter(({ id }) => chosen.has(id));
  const only = jobs.length === 1 ? jobs[0] : undefined;
  const toggle = (job: JobSummary): void => {
    const next = new Set(chosen);
    if (!next.delete(job.id)) next.add(job.id);
    setChosen(next);
  };
  const none = (): void => setChosen(new Set());
  const settleAll = (decision: Decision): void => {
    if (queue === undefined) return;
    askMatching(board, decision, queue).catch((failure: unknown) =>
      board.notify(describe(failure).what, true),
    );
  };
  const cells = (job: JobSummary) => [
    mayOperate ? (
      <input
        type="checkbox"
        class="check"
        aria-label={`Choose ${job.type} ${shortId(job.id)}`}
        checked={chosen.has(job.id)}
        tabindex={-1}
        onChange={() => toggle(job)}
      />
    ) : null,
    <span class="clip">
      <JobName job={job} tabindex={-1} />
    </span>,
    <span class="clip">
      <span class="strong">{sentence(job.dead?.reason ?? '')}</span>{' '}
      <span class="quiet">{errorText(job.dead?.error)}</span>
    </span>,
    job.dead === null ? '' : <Ago at={job.dead.since} plain />,
    <span class="clip">{job.dead?.owner ?? <span class="quiet">no owner</span>}</span>,
  ];
  return (
    <>
      <PageTitle>Dead jobs</PageTitle>
      <div class="filters">
        <QueueSelect
          value={queue}
          change={(next) => {
            none();
            board.go(pathTo('dead', { ...query, ...next }), 'replace');
          }}
        />
        {mayOperate && queue !== undefined && rows.length > 0 ? (
          <>
            <Button onClick={() => settleAll('retry')}>Retry all of {queue}</Button>
            <Button onClick={() => settleAll('discard')}>Discard all of {queue}</Button>
          </>
        ) : null}
      </div>
      <ListNotice live={live}>
        <Empty title="Nothing is dead">
          Jobs that have no attempts left, or failed permanently, wait here for a decision.
        </Empty>
      </ListNotice>
      {rows.length > 0 ? (
        <VirtualGrid
          label="Dead jobs, the oldest first"
          live={live}
          columns={COLUMNS}
          cells={cells}
          rowClass={(job) => (chosen.has(job.id) ? 'is-chosen' : '')}
          {...(mayOperate ? { toggle } : {})}
        />
      ) : null}
      {jobs.length > 0 ? (
        <div class="bar" role="region" aria-label="Chosen jobs">
          <span class="strong">{plural(jobs.length, 'job')} chosen</span>
          <span class="actions">
            <Button onClick={none}>None</Button>
            {only === undefined ? null : (
              <Button onClick={() => askAssign(board, only)}>Assign</Button>
            )}
            <Button onClick={() => askSettle(board, 'discard', jobs, none)}>Discard</Button>
            <Button class="primary" onClick={() => askSettle(board, 'retry', jobs, none)}>
              Retry
            </Button>
          </span>
        </div>
      ) : null}
    </>
  );
}
