import { useEffect, useState } from 'preact/hooks';

import type { ErrorGroup } from '../../../../../shared/stats/api.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { distinctNames, plural, shortId, wholeNumber } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Ago, Button, Failure, Link, Moment } from '../../parts/parts.tsx';
import { Spark } from '../../parts/spark.tsx';
import { jobPath, pathTo } from '../../router.ts';
import { OTHER, titleOf } from '../charts/use-stats.ts';
import { askResolveGroup } from '../job/dead-actions.ts';

/** The jobs of one queue and type that failed in the same way. */
export function Group(props: {
  readonly group: ErrorGroup;
  readonly open?: boolean;
  /** The largest value of all trends in the list. */
  readonly top?: number;
}) {
  const board = useBoard();
  const { group } = props;
  const { dead, retried } = group;
  const [open, setOpen] = useState(props.open === true);
  const state = dead > 0 ? 'dead' : 'retrying';
  // Its own code, or else a name that says more than "Error".
  const kind = /^[0-9a-f]{12}$/.test(group.fingerprint)
    ? group.sample.name?.replace(/^Error$/, '')
    : group.fingerprint;
  const counts = [
    `${dead ? wholeNumber(dead) : 'none'} dead`,
    `${retried ? wholeNumber(retried) : 'none'} retried`,
  ];
  if (dead === 0 && retried > 0) counts.reverse();
  return (
    <li class={open ? 'group is-open' : 'group'}>
      <div class="group-row">
        <span class={`state ${state}`}>
          <Icon name={state} />
        </span>
        <div class="group-what">
          <h3>
            <button
              type="button"
              class="group-name"
              aria-expanded={open}
              onClick={() => setOpen(!open)}
            >
              <span class="clip">{titleOf(group)}</span>
            </button>
          </h3>
          <p class="small quiet">
            {group.is_new && <b class="tag">New</b>}{' '}
            {distinctNames(...(kind ? [kind] : []), group.queue, group.type)}
          </p>
        </div>
        <div class="group-trend">
          <Spark values={group.trend} top={props.top ?? 0} bars={dead > 0 ? 'dead' : 'known'} />
        </div>
        <p class="group-count">
          <b>{counts[0]}</b>
          <small>{counts[1]}</small>
        </p>
        <p class="group-seen">
          <Ago at={group.last_at} />
          <small>
            first <Moment at={group.first_at} />
          </small>
        </p>
        <div class="group-do">
          {dead === 0 && <span class="small quiet">No action needed</span>}
          {dead > 0 && board.may('operate') && (
            <Button onClick={() => void askResolveGroup(board, 'retry', group)}>
              <Icon name="retry" />
              Retry {wholeNumber(dead)}
            </Button>
          )}
        </div>
      </div>
      {open && <Details group={group} />}
    </li>
  );
}

function Details({ group }: { readonly group: ErrorGroup }) {
  const board = useBoard();
  const { queue, type, fingerprint, dead } = group;
  const filter = { queue, type, fingerprint, state: dead > 0 ? 'dead' : undefined } as const;
  const { value, error, reload } = useLoaded('listJobs', { ...filter, limit: 3 });
  useEffect(() => {
    if (value) reload();
  }, [group.last_at, dead]);
  return (
    <div class="group-open">
      {error !== undefined && <Failure error={error} retry={reload} />}
      <ul class="latest" aria-label="Latest jobs">
        {value?.jobs.map((job) => (
          <li key={job.id}>
            <Link to={jobPath(job.id)}>
              <code>{shortId(job.id)}</code>
            </Link>
            <span>
              {[job.ordering_key, ...job.tags].filter(Boolean).join(', ') ||
                job.last_error?.message}
            </span>
            <Ago at={job.dead?.since ?? job.created_at} />
          </li>
        ))}
      </ul>
      <p class="group-more">
        {type !== OTHER && fingerprint !== OTHER && (
          <Link to={pathTo('jobs', filter)}>
            Show {dead > 0 ? plural(dead, 'dead job') : 'jobs that are still retrying'}
          </Link>
        )}
        <Link to={jobPath(group.sample.job_id)}>Open the latest job</Link>
        {dead > 0 && board.may('operate') && (
          <Button class="link" onClick={() => void askResolveGroup(board, 'discard', group)}>
            Discard {wholeNumber(dead)}
          </Button>
        )}
      </p>
    </div>
  );
}
