import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { ErrorGroup } from '../../../../../shared/stats/api.ts';
import { useBoard } from '../../hooks.ts';
import { rangeOf } from '../../parts/choice.tsx';
import { counted } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Answer, Head } from '../../parts/page.tsx';
import { Empty, Failure, Link, Loading } from '../../parts/parts.tsx';
import { eventsOf, useLive } from '../../parts/use-live.ts';
import { isRejected } from '../../problem.ts';
import { pathTo, type Filters } from '../../router.ts';
import { useErrors } from '../charts/use-stats.ts';
import { Group } from '../errors/group.tsx';
import { statusOf, whyWaiting } from '../overview/status.ts';
import { PauseButton } from './pause.tsx';
import { Running } from './running.tsx';
import { Settings } from './settings.tsx';
import { TypeCharts } from './type-charts.tsx';
import { Blocked, Waiting } from './waiting.tsx';

const SHOWN_GROUPS = 3;

export function QueueView({ name, query }: { readonly name: string; readonly query: Filters }) {
  const board = useBoard();
  const health = board.overview.value?.queues.find((each) => each.name === name);
  const {
    value: queue,
    error,
    reload,
  } = useLive(
    'getQueue',
    { queue: name },
    eventsOf(['configured', 'paused', 'resumed', 'deleted'], name),
  );
  const range = rangeOf(query['range'], board.overview.value?.queues);
  const errors = useErrors('24h', name);
  const groups = errors.value?.groups ?? [];
  const isMissing = isRejected(error, 404);
  const current = health ?? queue;
  return (
    <>
      <Head title={name} crumb={{ name: 'Overview', to: pathTo('overview') }}>
        {queue && (
          <a class="button plain not-phone" href="#settings-title">
            Settings
          </a>
        )}
        {current && <PauseButton queue={current} class={current.paused ? 'primary' : ''} />}
        {board.may('enqueue') && (
          <Link to={pathTo('new-job', { queue: name })} class="button not-phone">
            <Icon name="plus" />
            New job
          </Link>
        )}
      </Head>
      {isMissing && (
        <Empty title="No queue has this name">
          <Link to={pathTo('overview')}>All queues</Link>
        </Empty>
      )}
      {error !== undefined && !isMissing && <Failure error={error} retry={reload} />}
      {error === undefined && queue === undefined && <Loading />}
      {queue && !isMissing && (
        <div class="split">
          <div>
            {health && <Summary queue={health} groups={groups} />}
            {errors.error !== undefined && <Failure error={errors.error} retry={errors.reload} />}
            {groups.length > 0 && <Errors queue={name} groups={groups} />}
            <TypeCharts queue={name} range={range} type={query['type']} />
            <Running queue={queue} />
          </div>
          <div class="now beside">
            <div>
              {health && <Waiting queue={health} />}
              {health?.parked.count ? <Blocked queue={name} /> : null}
            </div>
            <Settings queue={queue} onSaved={reload} />
          </div>
        </div>
      )}
    </>
  );
}

function Summary({
  queue,
  groups,
}: {
  readonly queue: QueueOverview;
  readonly groups: readonly ErrorGroup[];
}) {
  const now = useBoard().clock.value;
  const status = statusOf(queue, groups, now);
  const why = whyWaiting(queue, now);
  const isSaid = `${status?.title} ${status?.detail}`.includes(why) || queue.paused !== null;
  return (
    <Answer>
      <strong>{status?.title ?? 'No job is dead or late'}.</strong>{' '}
      {status?.detail || `${counted(queue.running)} running, ${counted(queue.due)} due now`}.
      {!isSaid && ` ${why}.`}
    </Answer>
  );
}

function Errors({
  queue,
  groups,
}: {
  readonly queue: string;
  readonly groups: readonly ErrorGroup[];
}) {
  const top = Math.max(...groups.map(({ trend }) => Math.max(...trend)));
  return (
    <section aria-labelledby="errors-title">
      <div class="band-head">
        <h2 id="errors-title">Errors</h2>
        {groups.length > SHOWN_GROUPS && (
          <Link to={pathTo('errors', { queue })}>Show all {groups.length}</Link>
        )}
      </div>
      <ul class="groups">
        {groups.slice(0, SHOWN_GROUPS).map((group) => (
          <Group key={`${group.type} ${group.fingerprint}`} group={group} top={top} />
        ))}
      </ul>
    </section>
  );
}
