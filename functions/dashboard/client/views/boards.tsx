import { overview, overviewFailure, reloadAll } from '../dashboard-state.ts';
import { countForPerson, total } from '../health.ts';
import { counted } from '../parts/format.ts';
import { Answer, Head } from '../parts/page.tsx';
import { Empty, Failure, Link, Loading } from '../parts/parts.tsx';
import { queuePath } from '../router.ts';

/** Lists the task boards, which are the pull queues. */
export function BoardsView() {
  const boards = overview.value?.queues
    .filter(({ delivery }) => delivery === 'pull')
    .toSorted((left, right) => left.name.localeCompare(right.name));
  return (
    <>
      <Head title="Boards" />
      <Failure error={overviewFailure.value} retry={reloadAll} />
      {boards === undefined ? (
        overviewFailure.value === undefined && <Loading />
      ) : boards.length === 0 ? (
        <Empty title="No boards yet">
          A board is a queue from which people and agents take tasks. To create one, give a queue{' '}
          <code>delivery: 'pull'</code>.
        </Empty>
      ) : (
        <>
          <Answer>
            <strong>Open a board to take or add a task.</strong>
          </Answer>
          <ul class="list section">
            {boards.map((queue) => {
              const stuck = countForPerson(queue);
              const waiting = total([queue.queued, queue.retrying, queue.scheduled, queue.waiting]);
              return (
                <li key={queue.name}>
                  <Link to={queuePath(queue.name)} class="name clip">
                    {queue.name}
                  </Link>
                  <span class="watch">
                    {stuck.count > 0 && `Needs a person: ${counted(stuck)}`}
                  </span>
                  <small>
                    {counted(waiting)} waiting, {counted(queue.running)} in progress
                    {queue.paused && ', paused'}
                  </small>
                </li>
              );
            })}
          </ul>
        </>
      )}
    </>
  );
}
