import { useEffect, useState } from 'preact/hooks';

import { MAX_STATS_GROUPS } from '../../../../shared/lib/limits.ts';
import { withoutStep } from '../../../../shared/jobs/states.ts';
import type { ErrorGroup, ErrorGroups } from '../../../../shared/api/stats.ts';
import { go, may, overview } from '../dashboard-state.ts';
import { getProblems, hasCritical } from '../health.ts';
import { getTitle, OTHER, Spark, useErrors } from '../parts/charts.tsx';
import { Choice, getRange, RANGE_WORDS, RANGES } from '../parts/filters.tsx';
import {
  distinctNames,
  namedCounts,
  plural,
  quoted,
  shortId,
  wholeNumber,
} from '../parts/format.ts';
import { SearchGap, useJobs } from '../parts/found-jobs.tsx';
import { Icon } from '../parts/icon.tsx';
import { Answer, Fresh, Head } from '../parts/page.tsx';
import { Ago, Button, Failure, Link, LoadStatus, Moment, NeedsScope } from '../parts/parts.tsx';
import { jobPath, pathTo, type Filters } from '../router.ts';
import { askResolveGroup, askRunRetries } from './job/actions.ts';
import { Steps } from './queue/trends.tsx';
import { WaitingForCode } from './waiting-for-code.tsx';

export function ErrorsView({ query }: { readonly query: Filters }) {
  const range = getRange(query['range']);
  const { queue, type, fingerprint } = query;
  const errors = useErrors({ range, queue, type, fingerprint });
  const only = [...new Set([queue, type])].filter(Boolean).join(' · ');
  return (
    <>
      <Head title={only ? `Errors in ${only}` : 'Errors'}>
        <Choice
          label="Time range"
          options={RANGES}
          value={range}
          onChange={(next) => go(pathTo('errors', { ...query, range: next }), 'replace')}
        />
      </Head>
      {errors.value && (
        <Groups
          key={[range, only, fingerprint].join()}
          answer={errors.value}
          period={RANGE_WORDS[range]}
          reload={errors.reload}
        />
      )}
      <WaitingForCode filter={query} />
      <LoadStatus of={errors} />
      {errors.value && !fingerprint && (
        <Steps range={range} queue={queue} type={type} onlyFailing />
      )}
      {(only || fingerprint) && (
        <p class="older quiet">
          <Link to={pathTo('errors', { range })}>Show all errors</Link>
        </p>
      )}
    </>
  );
}

const getKey = ({ queue, type, fingerprint }: ErrorGroup): string =>
  JSON.stringify([queue, type, fingerprint]);

const GONE = { dead: 0, settled: 0, retrying: 0, retried: 0, expired: 0, caught: 0 };
const BANDS = ['Need a decision', 'Expired or caught', 'Retried automatically', 'Settled'];
const getBand = ({ dead, settled, expired, caught }: ErrorGroup) =>
  BANDS[dead > settled ? 0 : dead > 0 ? 3 : expired + caught > 0 ? 1 : 2];

/**
 * Returns the job list filter that finds an error group's jobs. If a job expired, or its handler caught the error, the error is
 * only recorded in the job's history. So such groups need the `past_error` filter, which searches the history.
 */
export function toJobFilter({ queue, type, fingerprint, dead, expired, caught }: ErrorGroup) {
  if (dead > 0) return { queue, type, fingerprint, state: 'dead' } as const;
  return { queue, type, ...(expired + caught > 0 ? { past_error: fingerprint } : { fingerprint }) };
}

/** Lists the error groups. Rows aren't reordered when their counts change, so that a click can't retry the wrong group. */
function Groups(props: {
  readonly answer: ErrorGroups;
  readonly period: string;
  readonly reload: () => void;
}) {
  const { groups, left_out, complete_until } = props.answer;
  const [shown, setShown] = useState(groups);
  useEffect(() => {
    if (shown.length === 0) setShown(groups);
  }, [groups]);
  const current = new Map(groups.map((group) => [getKey(group), group]));
  const known = new Map(shown.map((group) => [getKey(group), group.dead]));
  const fresh = groups.filter((group) => {
    const dead = known.get(getKey(group));
    return dead === undefined || (dead === 0 && group.dead > 0);
  }).length;
  const top = Math.max(0, ...groups.map(({ trend }) => Math.max(...trend)));
  const band = (title: string, members = shown.filter((group) => getBand(group) === title)) =>
    members.length > 0 && (
      <section key={title} aria-label={title}>
        <div class="band-head">
          <h2>{title}</h2>
          <span class="quiet">{members.length}</span>
          {title === BANDS[0] && <span class="quiet">· dead-letter queue</span>}
          <span class="cols" aria-hidden="true">
            <span>Last {props.period}</span>
            <span>Count</span>
            <span>Last seen</span>
          </span>
        </div>
        <ul class="groups">
          {members.map((group) => (
            <Group
              key={getKey(group)}
              group={current.get(getKey(group)) ?? { ...group, ...GONE }}
              top={top}
              open={group === shown[0]}
            />
          ))}
        </ul>
      </section>
    );
  return (
    <div class="errors">
      <Summary answer={props.answer} period={props.period} />
      {shown.length > 0 && (
        <Fresh
          news={fresh > 0 && plural(fresh, 'new error')}
          calm="The list is up to date"
          show={() => {
            setShown(groups);
            props.reload();
          }}
        />
      )}
      {BANDS.map((title) => band(title))}
      {left_out > 0 && <p class="older quiet">Not shown: {plural(left_out, 'smaller group')}.</p>}
      {complete_until && (
        <p class="older quiet">
          Retries are counted up to <Moment at={complete_until} />.
        </p>
      )}
    </div>
  );
}

function Summary({ answer, period }: { readonly answer: ErrorGroups; readonly period: string }) {
  const { groups } = answer;
  const isCut = answer.left_out > 0;
  const sum = (name: keyof typeof GONE): number =>
    groups.reduce((all, group) => all + group[name], 0);
  const reasons = groups
    .filter(({ dead }) => dead > 0)
    .toSorted((left, right) => right.dead - left.dead);
  const [worst] = reasons;
  const retrying =
    sum('retrying') > 0 &&
    `${plural(sum('retrying'), 'job is', 'jobs are', isCut && groups.filter((group) => group.retrying > 0).length >= MAX_STATS_GROUPS)} retrying.`;
  const others = [
    sum('settled') > 0 && `${plural(sum('settled'), 'is a settled saga', 'are settled sagas')}.`,
    retrying,
    sum('expired') > 0 && `${plural(sum('expired'), 'job')} expired.`,
    sum('caught') > 0 && `${plural(sum('caught'), 'failed step was', 'failed steps were')} caught.`,
  ].filter(Boolean);
  if (worst === undefined) {
    const retried =
      sum('retried') > 0
        ? `${plural(sum('retried'), 'attempt was', 'attempts were', isCut)}`
        : 'Nothing was';
    return (
      <Answer>
        <strong>{others.join(' ') || 'No jobs are dead.'}</strong> {retried} retried automatically
        in the last {period}.
      </Answer>
    );
  }
  const hasMore = isCut && reasons.length >= MAX_STATS_GROUPS;
  return (
    <Answer>
      <strong>
        {plural(sum('dead'), 'job is', 'jobs are', hasMore)} dead for{' '}
        {plural(reasons.length, 'reason', 'reasons', hasMore)}.
      </strong>{' '}
      {reasons.length > 1 &&
        `${wholeNumber(worst.dead)} of them failed with an error like ${quoted(getTitle(worst))}. `}
      {others.join(' ')}
    </Answer>
  );
}

/** Shows one error group: the jobs with the same queue and type that failed in the same way. */
export function Group(props: {
  readonly group: ErrorGroup;
  readonly open?: boolean;
  /** The largest value in any of the list's sparklines, so that they all use the same scale. */
  readonly top?: number;
}) {
  const { group } = props;
  const { dead, settled, retrying, retried, expired, caught } = group;
  const [open, setOpen] = useState(props.open === true);
  const state = dead > settled ? 'dead' : settled + expired + caught > 0 ? 'late' : 'retrying';
  const isCritical =
    dead - settled + retrying + expired + caught > 0 &&
    hasCritical(getProblems(overview.value, group.queue).filter(({ type }) => type === group.type));
  // Use the error's code if it has one. Otherwise use its name, unless that is just "Error".
  const kind = /^[0-9a-f]{12}$/.test(group.fingerprint)
    ? group.sample.name?.replace(/^Error$/, '')
    : withoutStep(group.fingerprint);
  const counts = { dead: dead - settled, settled, expired, caught, retrying, retried };
  const [count = 'none dead', ...others] = namedCounts(counts);
  return (
    <li class={open ? 'group is-open' : 'group'}>
      <div class="group-row">
        <span class={isCritical ? 'state dead' : 'state late'}>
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
              <span class="clip">{getTitle(group)}</span>
            </button>
          </h3>
          <p class="small quiet">
            {group.is_new && <b class="tag">New</b>}{' '}
            {distinctNames(...(kind ? [kind] : []), group.queue, group.type)}
            {group.sample.step && ` · step ${group.sample.step}`}
          </p>
        </div>
        <div class="group-trend">
          <Spark
            failed={group.trend}
            top={props.top ?? 0}
            bars={isCritical ? 'dead' : dead - settled + expired > 0 ? 'retry' : 'known'}
          />
        </div>
        <p class="group-count">
          <b>{count}</b>
          <small>
            {others[0] ?? (dead > 0 || retrying + retried === 0 ? 'none retrying' : 'none dead')}
          </small>
        </p>
        <p class="group-seen">
          <Ago at={group.last_at} />
          <small>
            first <Moment at={group.first_at} />
          </small>
        </p>
        <div class="group-do">
          {state === 'retrying' && retrying === 0 && retried > 0 && (
            <span class="small quiet">
              {group.has_recovered ? 'No action needed' : 'Recovery unknown'}
            </span>
          )}
          {dead > settled && may('operate') && (
            <Button onClick={() => void askResolveGroup('retry', group)}>
              <Icon name="retry" />
              Retry {wholeNumber(dead)}
            </Button>
          )}
          {retrying > 0 && may('operate') && (
            <Button onClick={() => void askRunRetries(group)}>
              Run {wholeNumber(retrying)} now
            </Button>
          )}
        </div>
      </div>
      {open && <Details group={group} />}
    </li>
  );
}

const SAMPLES = 3;

function Details({ group }: { readonly group: ErrorGroup }) {
  const { queue, type, fingerprint, dead, retrying } = group;
  const filter = toJobFilter(group);
  const isPast = 'past_error' in filter;
  const { value, error, reload } = useJobs({ ...filter, limit: SAMPLES });
  useEffect(() => {
    if (value) reload();
  }, [group.last_at, dead, retrying, group.has_recovered]);
  return (
    <div class="group-open">
      <Failure error={error} retry={reload} />
      <ul
        class="latest"
        aria-label="Latest jobs"
        style={{ '--rows': Math.min(SAMPLES, dead || SAMPLES) }}
      >
        {value?.jobs.slice(0, SAMPLES).map((job) => (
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
      <SearchGap of={[value]} />
      <p class="group-more">
        {type !== OTHER && fingerprint !== OTHER && (dead > 0 || isPast || retrying === 0) && (
          <Link to={pathTo('jobs', filter)}>
            Show {dead > 0 ? plural(dead, 'dead job') : isPast ? 'these jobs' : 'unfinished jobs'}
          </Link>
        )}
        {retrying > 0 && (
          <Link to={pathTo('jobs', { queue, type, fingerprint, state: 'retrying' })}>
            Show {plural(retrying, 'retrying job')}
          </Link>
        )}
        <Link to={jobPath(group.sample.job_id)}>Open the latest job</Link>
        {dead > 0 && <NeedsScope />}
        {dead > 0 && may('operate') && (
          <Button class="link" onClick={() => void askResolveGroup('cancel', group)}>
            Cancel {wholeNumber(dead)}
          </Button>
        )}
      </p>
    </div>
  );
}
