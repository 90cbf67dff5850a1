import { useMemo, useState } from 'preact/hooks';

import type { Stats, StatsTotals } from '../../../../../shared/stats/api.ts';
import type { Loaded } from '../../hooks.ts';
import { RANGE_WORDS, RangeChoice, type Range } from '../../parts/choice.tsx';
import { millis, span } from '../../parts/format.ts';
import { Empty, Failure, Loading, Moment } from '../../parts/parts.tsx';
import { eventsOf, useLive } from '../../parts/use-live.ts';
import { Lanes } from './lanes.tsx';
import { percentAt, stepName, ticksOf } from './time-axis.ts';
import { useWorkers } from './use-stats.ts';

const RANGE_BEFORE = { '1h': 'the hour before', '24h': 'yesterday', '7d': 'last week' };

/** Jobs done and failed, waiting time and run time: of all queues, of one, or of one type. */
export function Charts(props: {
  readonly stats: Loaded<Stats>;
  readonly range: Range;
  readonly onRange: (range: Range) => void;
  readonly queue?: string;
  /** What the numbers cover, such as "all queues". */
  readonly subject: string;
}) {
  const { range, queue } = props;
  const { value: stats, error, reload } = props.stats;
  const [step, setStep] = useState<number | undefined>(undefined);
  const isEmpty = stats !== undefined && !Object.values(stats.total).some(Boolean);
  return (
    <section class="section day-section" aria-labelledby="day-title">
      <div class="section-head">
        <h2 id="day-title">Last {RANGE_WORDS[range]}</h2>
        <span class="small quiet clip">
          {stats && step !== undefined ? stepName(stats, step) : props.subject}
        </span>
        <div class="end">
          <RangeChoice value={range} onChange={props.onRange} />
        </div>
      </div>
      {error === undefined ? null : <Failure error={error} retry={reload} />}
      {error === undefined && stats === undefined ? <Loading /> : null}
      {isEmpty ? <Empty title={`No jobs ran in the last ${RANGE_WORDS[range]}`} /> : null}
      {stats && !isEmpty ? (
        <Figure stats={stats} range={range} queue={queue} step={step} onStep={setStep} />
      ) : null}
      {stats?.complete_until && (
        <p class="small watch">
          Counted up to <Moment at={stats.complete_until} />. Later numbers are too low.
        </p>
      )}
    </section>
  );
}

/** The labels show the totals, or the step under the pointer or chosen with the arrow keys. */
function Figure(props: {
  readonly stats: Stats;
  readonly range: Range;
  readonly queue: string | undefined;
  readonly step: number | undefined;
  readonly onStep: (step: number | undefined) => void;
}) {
  const { stats, range, step, onStep } = props;
  const steps = stats.series.done.length;
  const shown = step === undefined ? stats.total : valuesAt(stats, step);
  const ticks = useMemo(() => ticksOf(stats, range), [stats.from, range]);
  const rest = (): void => onStep(undefined);
  const point = ({ currentTarget, clientX }: PointerEvent): void => {
    const box = (currentTarget as Element).querySelector('.over')?.getBoundingClientRect();
    if (box === undefined || clientX < box.left) rest();
    else onStep(Math.min(steps - 1, Math.floor(((clientX - box.left) / box.width) * steps)));
  };
  const move = (event: KeyboardEvent): void => {
    const from = step ?? steps;
    const to = { ArrowLeft: from - 1, ArrowRight: from + 1, Home: 0, End: steps }[event.key];
    if (event.key === 'Escape') rest();
    if (to === undefined || event.altKey) return;
    event.preventDefault();
    onStep(Math.max(0, Math.min(steps - 1, to)));
  };
  return (
    <div
      class="day"
      role="slider"
      tabindex={0}
      aria-labelledby="day-title"
      aria-valuemin={0}
      aria-valuemax={steps}
      aria-valuenow={step ?? steps}
      aria-valuetext={`${step === undefined ? 'In total' : stepName(stats, step)}: ${inWords(shown)}`}
      onPointerDown={point}
      onPointerMove={point}
      onMouseLeave={rest}
      onBlur={rest}
      onKeyDown={move}
    >
      <Lanes
        series={stats.series}
        shown={shown}
        note={step === undefined ? comparison(stats, range) : `in ${span(stats.step_seconds)}`}
      />
      <div class="over">
        <Marks stats={stats} queue={props.queue} />
        {step === undefined ? null : (
          <span class="cursor" style={{ left: `${(100 * (step + 0.5)) / steps}%` }} />
        )}
      </div>
      <ol class="hours">
        {ticks.map(({ label, percent }) => (
          <li key={percent} style={{ left: `${percent}%` }}>
            {label}
          </li>
        ))}
      </ol>
    </div>
  );
}

/** Marks deployments, and the pauses among the newest 100 changes. */
function Marks({ stats, queue }: { readonly stats: Stats; readonly queue: string | undefined }) {
  const { value } = useLive(
    'listChanges',
    { since: stats.from, queue, limit: 100 },
    eventsOf(['paused'], queue),
  );
  const pauses = value?.changes.filter(({ type }) => type === 'paused') ?? [];
  const versions = useWorkers().value?.versions ?? [];
  const marks = [
    ...pauses.map(({ id, at, queue: name }) => ({ id, at, text: `${name} paused` })),
    ...versions
      .filter(
        ({ first_at, queues }) => first_at >= stats.from && (!queue || queues.includes(queue)),
      )
      .map(({ version, first_at: at }) => ({ id: version, at, text: `Version ${version}` })),
  ].toSorted((left, right) => left.at.localeCompare(right.at));
  return (
    <div>
      {marks.map(({ id, at, text }) => {
        const percent = Math.min(100, percentAt(stats, Date.parse(at)));
        return (
          <span
            key={id}
            class={percent < 50 ? 'pause-mark early' : 'pause-mark'}
            style={{ left: `${percent}%` }}
          >
            <span class="clip">{text}</span>
          </span>
        );
      })}
    </div>
  );
}

function valuesAt({ series }: Stats, step: number): StatsTotals {
  return Object.fromEntries(
    Object.entries(series).map(([name, values]) => [name, values[step] ?? null]),
  ) as StatsTotals;
}

function inWords(shown: StatsTotals): string {
  const times = (name: string, median: number | null, most: number | null): string =>
    median === null ? '' : ` ${name} ${millis(median)}, 95% within ${millis(most)}.`;
  return (
    `${shown.done} done, ${shown.dead} dead, ${shown.retried} retried.` +
    times('Waiting time', shown.wait_p50_ms, shown.wait_p95_ms) +
    times('Run time', shown.run_p50_ms, shown.run_p95_ms)
  );
}

function comparison({ total, done_before }: Stats, range: Range): string {
  if (!done_before) return '';
  const percent = Math.round((100 * total.done) / done_before) - 100;
  if (percent === 0) return `Same as ${RANGE_BEFORE[range]}`;
  return `${Math.abs(percent)}% ${percent > 0 ? 'more' : 'fewer'} than ${RANGE_BEFORE[range]}`;
}
