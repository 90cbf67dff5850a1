import { useEffect, useState } from 'preact/hooks';

import type { ErrorGroup, ErrorGroups } from '../../../../../shared/stats/api.ts';
import { useBoard } from '../../hooks.ts';
import { RANGE_WORDS, RangeChoice, rangeOf } from '../../parts/choice.tsx';
import { plural, quoted, wholeNumber } from '../../parts/format.ts';
import { Fresh } from '../../parts/fresh.tsx';
import { Answer, Head } from '../../parts/page.tsx';
import { Failure, Link, Loading, Moment } from '../../parts/parts.tsx';
import { pathTo, type Filters } from '../../router.ts';
import { titleOf, useErrors } from '../charts/use-stats.ts';
import { Group } from './group.tsx';

export function ErrorsView({ query }: { readonly query: Filters }) {
  const { go } = useBoard();
  const range = rangeOf(query['range']);
  const { queue, type, fingerprint } = query;
  const { value, error, reload } = useErrors(range, queue, type, fingerprint);
  const only = [...new Set([queue, type])].filter(Boolean).join(' · ');
  return (
    <>
      <Head title={only ? `Errors in ${only}` : 'Errors'}>
        <RangeChoice
          value={range}
          onChange={(next) => go(pathTo('errors', { ...query, range: next }), 'replace')}
        />
      </Head>
      {value ? (
        <Groups
          key={[range, only, fingerprint].join()}
          answer={value}
          period={RANGE_WORDS[range]}
          reload={reload}
        />
      ) : (
        error === undefined && <Loading />
      )}
      {error !== undefined && <Failure error={error} retry={reload} />}
      {(only || fingerprint) && (
        <p class="older quiet">
          <Link to={pathTo('errors', { range })}>Show all errors</Link>
        </p>
      )}
    </>
  );
}

const keyOf = ({ queue, type, fingerprint }: ErrorGroup): string =>
  JSON.stringify([queue, type, fingerprint]);

/** Groups keep their place while their numbers change, so a click never retries the wrong one. */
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
  const current = new Map(groups.map((group) => [keyOf(group), group]));
  const known = new Map(shown.map((group) => [keyOf(group), group.dead]));
  const fresh = groups.filter((group) => {
    const dead = known.get(keyOf(group));
    return dead === undefined || (dead === 0 && group.dead > 0);
  }).length;
  const top = Math.max(0, ...groups.map(({ trend }) => Math.max(...trend)));
  const band = (title: string, members: readonly ErrorGroup[]) =>
    members.length > 0 && (
      <section key={title} aria-label={title}>
        <div class="band-head">
          <h2>{title}</h2>
          <span class="quiet">{members.length}</span>
          <span class="cols" aria-hidden="true">
            <span>Last {props.period}</span>
            <span>Jobs</span>
            <span>Last seen</span>
          </span>
        </div>
        <ul class="groups">
          {members.map((group) => (
            <Group
              key={keyOf(group)}
              group={current.get(keyOf(group)) ?? { ...group, dead: 0 }}
              top={top}
              open={group === shown[0]}
            />
          ))}
        </ul>
      </section>
    );
  return (
    <div class="errors">
      <Summary groups={groups} period={props.period} />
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
      {band(
        'Need a decision',
        shown.filter(({ dead }) => dead > 0),
      )}
      {band(
        'Retried automatically',
        shown.filter(({ dead }) => dead === 0),
      )}
      {left_out > 0 && <p class="older quiet">Not shown: {plural(left_out, 'smaller group')}.</p>}
      {complete_until && (
        <p class="older quiet">
          Retries are counted up to <Moment at={complete_until} />.
        </p>
      )}
    </div>
  );
}

function Summary({
  groups,
  period,
}: {
  readonly groups: readonly ErrorGroup[];
  readonly period: string;
}) {
  const sum = (name: 'dead' | 'retried'): number =>
    groups.reduce((all, group) => all + group[name], 0);
  const reasons = groups
    .filter(({ dead }) => dead > 0)
    .toSorted((left, right) => right.dead - left.dead);
  const [worst] = reasons;
  if (worst === undefined) {
    const retried =
      groups.length > 0
        ? `${plural(sum('retried'), 'attempt was', 'attempts were')}`
        : 'Nothing was';
    return (
      <Answer>
        <strong>No jobs are dead.</strong> {retried} retried automatically in the last {period}.
      </Answer>
    );
  }
  return (
    <Answer>
      <strong>
        {plural(sum('dead'), 'job is', 'jobs are')} dead for {plural(reasons.length, 'reason')}.
      </strong>{' '}
      {reasons.length > 1 &&
        `${wholeNumber(worst.dead)} of them failed with an error like ${quoted(titleOf(worst))}.`}
    </Answer>
  );
}
