import { useEffect, useMemo, useState } from 'preact/hooks';

import { useBoard, useChanges, useResource, type Loaded } from '../../hooks.ts';
import { EMPTY_LIST, waitingJobs, withChanges, withPage, type JobList } from '../../job-list.ts';
import { QueueSelect } from '../../parts/filters.tsx';
import { distinctNames, plural } from '../../parts/format.ts';
import { Head } from '../../parts/page.tsx';
import { Button, Empty, endedWhy, Failure, Link, Loading } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import { jobPath, pathTo, type Filters } from '../../router.ts';
import { HolderLine } from './holder.tsx';
import { takeJob } from './lease-calls.ts';
import { Question } from './question.tsx';

/** The jobs that need a person, with one of them open. */
export function PeopleView({ query }: { readonly query: Filters }) {
  const board = useBoard();
  const { queue } = query;
  const kind = waitingJobs((job) => job.escalated?.since, queue);
  const live = useResource<JobList>([queue], {
    async load(signal, cursor, before = EMPTY_LIST) {
      const page = await board.call('listEscalations', { queue, limit: 50, cursor }, { signal });
      return withPage(kind, before, { rows: page.jobs, next: page.next_cursor });
    },
    next: (list) => list.next,
    update: (list, { jobs }) => withChanges(kind, list, jobs),
  });
  const { rows, next } = live.value ?? EMPTY_LIST;
  const { open, lost } = useOpenJob(live, query);
  const [oldest] = rows;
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
        {board.may('human') && oldest && <Button onClick={takeOldest}>Take the oldest</Button>}
      </Head>
      {live.error === undefined ? (
        !live.value && <Loading />
      ) : (
        <Failure error={live.error} retry={live.reload} />
      )}
      {live.value && !oldest && (
        <Empty title="No job needs a person">
          A job waits here when its worker has a question, or when its queue hands failed jobs to
          people.
        </Empty>
      )}
      {oldest && (
        <div class="desk">
          <nav class="asks" aria-label="Questions">
            <p class="asks-head">
              {plural(rows.length, 'job', 'jobs', next !== null)}, longest wait first
            </p>
            {rows.map((job) => (
              <Link key={job.id} to={pathOf(job.id)} current={job === open}>
                <b>{job.escalated && endedWhy(job.escalated)}</b>
                <span>
                  {job.escalated?.reason === 'question'
                    ? job.queue
                    : distinctNames(job.type, job.queue)}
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
          {open && <Question key={open.id} job={open} />}
          {lost && (
            <div role="alert">
              <Empty title="This job no longer needs a person">
                <Link to={jobPath(lost)}>See what happened</Link> ·{' '}
                <Link to={pathOf(oldest.id)}>Open the next one</Link>
              </Empty>
            </div>
          )}
        </div>
      )}
    </>
  );
}

/**
 * After the person's own answer, the oldest job opens. After a colleague's, the job is `lost` and none opens, because the
 * next click would answer a question that the person has not read.
 */
function useOpenJob(live: Loaded<JobList>, query: Filters) {
  const { rows, next } = live.value ?? EMPTY_LIST;
  const { session } = useBoard();
  const visit = useMemo(() => ({ id: undefined as string | undefined, lastActor: '' }), [query]);
  const [, setTurn] = useState(0);
  useChanges(({ events }) => {
    const last = events.findLast(({ job_id }) => job_id === visit.id);
    if (last === undefined) return;
    visit.lastActor = last.actor;
    setTurn((turn) => turn + 1);
  });
  const find = (id?: string) => rows.find((row) => row.id === id);
  const kept = find(query['job']) ?? find(visit.id);
  // A link may name a job on a later page, or one that was answered long ago.
  const sought = kept || visit.id ? undefined : query['job'];
  useEffect(() => {
    if (sought) live.loadMore();
  }, [sought, next]);
  if (sought) return next === null ? { lost: sought } : {};
  const byOther = visit.lastActor !== '' && visit.lastActor !== session.actor;
  if (!kept && byOther && rows.length > 0) return { lost: visit.id };
  const open = kept ?? rows[0];
  if (open?.id !== visit.id) Object.assign(visit, { id: open?.id, lastActor: '' });
  return { open };
}
