/** Statistics for each job type: how its metrics have changed, and how its steps are performing. */
import { useContext, useMemo, useState } from 'preact/hooks';

import type { Comparison } from '../../../../../shared/api/stats.ts';
import { millis } from '../../../../../shared/lib/durations.ts';
import { getSeverity, type Change } from '../../../../../shared/stats/changes.ts';
import { nowMs } from '../../browser-ports.ts';
import { getSuccessRate } from '../../health.ts';
import { FollowsEvents, getEvents, useLive, useTicks } from '../../hooks.ts';
import { OTHER, OUTCOMES, useEscalatedFailures } from '../../parts/charts.tsx';
import { Choice, RANGE_WORDS, type Range } from '../../parts/filters.tsx';
import { distinctNames, percent, plural, wholeNumber } from '../../parts/format.ts';
import { Columns } from '../../parts/page.tsx';
import { Button, Failure, Link } from '../../parts/parts.tsx';
import { queuePath, withQuery } from '../../router.ts';

interface Scope {
  readonly queue?: string | undefined;
  readonly type?: string | undefined;
}
type Compared = Comparison['types'][number];

const SHOWN_LINES = 5;
const PERIODS = { deploy: 'Deploy', '5m': '5 min', '1h': 'Hour', '24h': 'Day' };
const FIGURES = {
  'Added per hour': ({ added_per_hour: rate }) =>
    rate < 10 ? String(Number(rate.toPrecision(2))) : wholeNumber(Math.round(rate)),
  Success: (side) => percent(side.success_rate),
  'Median run': (side) => millis(side.run_p50_ms),
} satisfies Record<string, (side: Compared['after']) => string>;
const CHANGES: Record<Change, { words: string; figure: keyof typeof FIGURES }> = {
  not_finishing: { words: 'has stopped finishing', figure: 'Success' },
  less_success: { words: 'is failing more often', figure: 'Success' },
  slower: { words: 'is slower', figure: 'Median run' },
  faster: { words: 'is faster', figure: 'Median run' },
  stopped: { words: 'is getting no new jobs', figure: 'Added per hour' },
  fewer: { words: 'is getting fewer jobs', figure: 'Added per hour' },
  more: { words: 'is getting more jobs', figure: 'Added per hour' },
};

/** Lists significant changes in job type metrics, most severe first. The user can expand a table that compares all types. */
export function Changes({ queue, type }: Scope) {
  const { value, error, reload, isBusy } = useLive(
    'readTypes',
    { queue, type },
    getEvents(['created', ...OUTCOMES], queue),
  );
  const [isOpen, setOpen] = useState(false);
  const [isWhole, setWhole] = useState(false);
  // Skip a period if the first job was only added during it. There is nothing earlier to compare with, and the period's rates
  // would be misleading: a few minutes of traffic might be averaged over a whole day.
  const comparisons = (value?.comparisons ?? []).filter(({ types }) =>
    types.some(({ before }) => before.added_per_hour > 0 || before.success_rate !== null),
  );
  const loadedAt = useMemo(nowMs, [value, error]);
  const follows = useContext(FollowsEvents);
  // Poll once a minute, because there is no event when a producer stops adding jobs. Polling stops 5 minutes after the last job,
  // so that an idle database can sleep.
  useTicks(() => {
    if (!follows) return;
    const recent = value?.comparisons?.find(({ period }) => period === '5m')?.types ?? [];
    if (
      nowMs() - loadedAt > 60_000 &&
      !isBusy() &&
      recent.some(({ after }) => after.added_per_hour > 0)
    )
      reload();
  });
  if (comparisons.length === 0) return <Failure error={error} retry={reload} />;
  const all = comparisons.flatMap((comparison) =>
    comparison.types.flatMap((row) =>
      row.changes.map((change) => ({
        comparison,
        row,
        change,
        severity: getSeverity(change, row),
        ...CHANGES[change],
      })),
    ),
  );
  // A metric may have changed in several periods, such as the last hour and the last day. Show only one line for it. Use the
  // first period in the list, because it may link the change to a deploy. Only use a later period if its change is clearly worse.
  const lines = [
    ...Map.groupBy(all, ({ row, figure }) => `${row.queue} ${row.type} ${figure}`).values(),
  ]
    .flatMap(
      (same) =>
        same.find((one) => same.every(({ severity }) => severity < one.severity + 0.1)) ?? [],
    )
    .toSorted((left, right) => right.severity - left.severity);
  return (
    <section class="section figures" aria-labelledby="trends-title">
      <div class="section-head">
        <h2 id="trends-title">Changes</h2>
        <span class="small quiet">
          {value?.complete_until
            ? 'still counting'
            : lines.length === 0
              ? 'nothing stands out'
              : lines.length}
        </span>
        <Button class="link end small" onClick={() => setOpen(!isOpen)}>
          {isOpen ? 'Hide the comparison' : 'Compare job types'}
        </Button>
      </div>
      {lines.length > 0 && (
        <ul class="list">
          {lines
            .slice(0, isWhole ? undefined : SHOWN_LINES)
            .map(({ comparison, row, change, words, figure }) => (
              <li key={`${row.queue} ${row.type} ${figure}`}>
                <span>
                  <TypeLink of={row} /> {words}
                  <small>
                    {change === 'not_finishing'
                      ? `No job succeeded ${describePeriod(comparison)}, although new ones arrived`
                      : `${figure}: ${FIGURES[figure](row.after)} ${describePeriod(comparison)}, ${FIGURES[figure](row.before)} before`}
                  </small>
                </span>
              </li>
            ))}
        </ul>
      )}
      {lines.length > SHOWN_LINES && (
        <Button class="little" onClick={() => setWhole(!isWhole)}>
          Show {isWhole ? 'fewer' : plural(lines.length - SHOWN_LINES, 'more change')}
        </Button>
      )}
      {isOpen && <ComparisonTable comparisons={comparisons} />}
    </section>
  );
}

function describePeriod({ period, version }: Comparison): string {
  if (period === 'deploy') return `since version ${version}`;
  return `in the last ${period === '5m' ? '5 minutes' : RANGE_WORDS[period]}`;
}

function ComparisonTable({ comparisons }: { readonly comparisons: readonly Comparison[] }) {
  const [period, setPeriod] = useState<string | undefined>(undefined);
  const hasEscalated = useEscalatedFailures();
  const getAfter = ({ queue, type, after }: Compared) => ({
    ...after,
    success_rate: getSuccessRate(after.success_rate, hasEscalated(queue, type)),
  });
  const shown = comparisons.find((each) => each.period === period) ?? comparisons[0];
  if (shown === undefined) return null;
  return (
    <>
      <div class="compared">
        <Choice
          label="Period to compare"
          options={Object.fromEntries(
            comparisons.map((each) => [each.period, PERIODS[each.period]]),
          )}
          value={shown.period}
          onChange={setPeriod}
        />
        <span class="small quiet">Before → {describePeriod(shown)}</span>
      </div>
      <table class="short" aria-label="Before and after">
        <thead>
          <tr>
            <Columns texts={['Job type']} numbers={Object.keys(FIGURES)} />
          </tr>
        </thead>
        <tbody>
          {shown.types.map((row) => (
            <tr key={`${row.queue} ${row.type}`}>
              <th scope="row">
                <TypeLink of={row} />
              </th>
              {Object.entries(FIGURES).map(([figure, show]) => (
                <td key={figure} class="num">
                  <span class="quiet">{show(row.before)} →</span>{' '}
                  {row.changes.some((change) => CHANGES[change].figure === figure) ? (
                    <b>{show(getAfter(row))}</b>
                  ) : (
                    <span>{show(getAfter(row))}</span>
                  )}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}

const SHOWN_STEPS = 10;

/** Shows step statistics for one job type, one queue or all queues. Steps with the most failures come first. */
export function Steps(props: Scope & { readonly range: Range; readonly onlyFailing?: boolean }) {
  const { queue, type, range, onlyFailing } = props;
  const { value, error, reload } = useLive(
    'readTypes',
    { view: 'steps', range, queue, type },
    getEvents(['step'], queue),
  );
  const [isOpen, setOpen] = useState(false);
  const steps = value?.steps?.filter(({ failures }) => failures > 0 || !onlyFailing) ?? [];
  if (steps.length === 0) return <Failure error={error} retry={reload} />;
  return (
    <section class="section figures" aria-labelledby="step-figures-title">
      <div class="section-head">
        <h2 id="step-figures-title">{onlyFailing ? 'Steps that fail most' : 'Steps'}</h2>
        <span class="small quiet">
          {value?.complete_until ? 'still counting' : `last ${RANGE_WORDS[range]}`}
        </span>
      </div>
      <table class="short" aria-labelledby="step-figures-title">
        <thead>
          <tr>
            <Columns texts={['Step']} numbers={['Runs', 'Failures', 'Median', 'p95']} />
          </tr>
        </thead>
        <tbody>
          {steps.slice(0, isOpen ? undefined : SHOWN_STEPS).map((step, at) => (
            <tr key={`${step.queue} ${step.type} ${step.name ?? at}`}>
              <th scope="row">
                {step.name ?? <span class="quiet">Name deleted with its job</span>}
                {!type && step.type !== queue && (
                  <small>
                    <TypeLink of={step} />
                  </small>
                )}
              </th>
              {[
                wholeNumber(step.runs),
                wholeNumber(step.failures),
                millis(step.run_p50_ms),
                millis(step.run_p95_ms),
              ].map((text, column) => (
                <td key={column} class="num">
                  <span>{text}</span>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {steps.length > SHOWN_STEPS && (
        <Button class="little" onClick={() => setOpen(!isOpen)}>
          Show {isOpen ? 'fewer' : plural(steps.length - SHOWN_STEPS, 'more step')}
        </Button>
      )}
    </section>
  );
}

function TypeLink({ of: { queue, type } }: { readonly of: Pick<Compared, 'queue' | 'type'> }) {
  return (
    <Link to={withQuery(queuePath(queue), { type: type === OTHER ? undefined : type })}>
      {distinctNames(queue, type)}
    </Link>
  );
}
