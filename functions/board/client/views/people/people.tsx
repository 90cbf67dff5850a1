import { useMemo } from 'hono/jsx/dom';

import { useBoard, useJobList } from '../../hooks.ts';
import { waitingJobs } from '../../job-list.ts';
import { QueueSelect } from '../../parts/filters.tsx';
import { plural } from '../../parts/format.ts';
import { Head } from '../../parts/page.tsx';
import { Button, Empty, endedWhy, Link, ListNotice } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import { pathTo, withQuery, type Filters } from '../../router.ts';
import { HolderLine } from './holder.tsx';
import { takeJob } from './lease-calls.ts';
import { Question } from './question.tsx';

/** The jobs that need a person, with one of them open. */
export function PeopleView({ query }: { readonly query: Filters }) {
  const board = useBoard();
  const { queue, job: wanted } = query;
  const kind = useMemo(() => waitingJobs((job) => job.escalated?.since, queue), [queue]);
  const live = useJobList(withQuery('/v1/escalations', { queue, limit: '50' }), kind);
  const { rows, next } = live.list;
  const open = rows.find(({ id }) => id === wanted) ?? rows[0];
  const pathOf = (job: string): string => pathTo('needs-a-person', { queue, job });
  const takeOldest = (): void => {
    takeJob(board, queue === undefined ? {} : { queues: [queue] }).then(
      ({ id }) => board.go(pathOf(id)),
      (error: unknown) => board.notify(describe(error).what, true),
    );
  };
  return (
    <>
      <Head title="Needs a person">
        <QueueSelect
          value={queue}
          change={(to) => board.go(pathTo('needs-a-person', to), 'replace')}
        />
        {board.may('human') && open && <Button onClick={takeOldest}>Take the oldest</Button>}
      </Head>
      <ListNotice live={live}>
        <Empty title="No job needs a person">
          A job waits here when its worker has a question, or when its queue hands failed jobs to
          people.
        </Empty>
      </ListNotice>
      {open && (
        <div class="desk">
          <nav class="asks" aria-label="Questions">
            <p class="asks-head">
              {plural(rows.length, 'job', 'jobs', next !== null)}, longest wait first
            </p>
            {rows.map((job) => (
              <Link key={job.id} to={pathOf(job.id)} current={job === open}>
                <b>{job.escalated && endedWhy(job.escalated)}</b>
                <span>
                  {job.escalated?.reason === 'question' ? job.created_by : job.type} · {job.queue}
                </span>
                <HolderLine job={job} />
              </Link>
            ))}
            {next !== null && (
              <Button class="plain" onClick={live.loadMore}>
                Load more
              </Button>
            )}
          </nav>
          <Question key={open.id} job={open} />
        </div>
      )}
    </>
  );
}
