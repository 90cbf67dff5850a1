import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';

import type { ApiInput } from '../../../../shared/client/connection.ts';
import type {
  ErrorGroup,
  ErrorGroups,
  Stats,
  StatsTotals,
  WorkerList,
} from '../../../../shared/api/stats.ts';
import { millis, roughly, span } from '../../../../shared/lib/durations.ts';
import { fitToData } from '../../../../shared/stats/fit.ts';
import { call, clock, overview } from '../dashboard-state.ts';
import { getEvents, useLive, useReloads, useResource, type Loaded } from '../hooks.ts';
import { Choice, RANGE_WORDS, RANGES, type Range } from './filters.tsx';
import {
  clockTime,
  compareCounts,
  counted,
  dayText,
  minuteText,
  namedCounts,
  wholeNumber,
} from './format.ts';
import { Empty, isQuestion, LoadStatus, Moment } from './parts.tsx';

const RANGE_BEFORE = { '1h': 'the previous hour', '24h': 'yesterday', '7d': 'last week' };

/** Charts of completed and failed jobs, backlog, wait time and run time, for all queues, one queue or one job type. */
export function Charts(props: {
  readonly stats: Loaded<Stats>;
  readonly range: Range;
  /** Whether to trim the time axis so that it starts at the first job. True unless the user has picked a range. */
  readonly fit: boolean;
  readonly onRange: (range: Range) => void;
  readonly queue?: string;
  /** A label for the scope of the numbers, such as "all queues". */
  readonly subject: string;
}) {
  const { range, queue } = props;
  const whole = props.stats.value;
  const stats = whole && props.fit ? fitToData(whole) : whole;
  const since = stats && stats !== whole ? `, since ${minuteText(stats.from)}` : '';
  const [step, setStep] = useState<number | undefined>(undefined);
  const isEmpty =
    stats !== undefined && ![...Object.values(stats.total), ...stats.backlog.series].some(Boolean);
  return (
    <section class="section day-section" aria-labelledby="day-title">
      <div class="section-head">
        <h2 id="day-title">Last {RANGE_WORDS[range]}</h2>
        <span class="small quiet clip">
          {stats && step !== undefined ? stepName(stats, step) : props.subject + since}
        </span>
        <div class="end">
          <Choice label="Time range" options={RANGES} value={range} onChange={props.onRange} />
        </div>
      </div>
      <LoadStatus of={props.stats} />
      {isEmpty ? <Empty title={`No jobs ran in the last ${RANGE_WORDS[range]}`} /> : null}
      {stats && !isEmpty ? (
        <Figure stats={stats} range={range} queue={queue} step={step} onStep={setStep} />
      ) : null}
      {stats?.complete_until && (
        <p class="small watch">
          Counted up to <Moment at={stats.complete_until} />. Later numbers are incomplete.
        </p>
      )}
    </section>
  );
}

/**
 * The interactive part of the charts. The labels show totals until the user selects a time bucket (`step`) by hovering or with
 * the arrow keys.
 */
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
  const backlog = getBacklog(stats, step);
  const ticks = useMemo(() => getTicks(stats), [stats.from, steps]);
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
      aria-valuetext={`${step === undefined ? 'In total' : stepName(stats, step)}: ${inWords(shown)} Backlog ${backlog.value}. ${backlog.note}.`}
      onPointerDown={point}
      onPointerMove={point}
      onMouseLeave={rest}
      onBlur={rest}
      onKeyDown={move}
    >
      <Lanes
        series={stats.series}
        shown={shown}
        backlog={backlog}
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
          <li
            key={percent}
            class={percent < 5 ? 'at-edge' : undefined}
            style={{ left: `${percent}%` }}
          >
            {label}
          </li>
        ))}
      </ol>
    </div>
  );
}

/** Marks deployments and queue pauses on the chart. Only the latest 100 changes are searched for pauses. */
function Marks({ stats, queue }: { readonly stats: Stats; readonly queue: string | undefined }) {
  const { value } = useLive(
    'listChanges',
    { since: stats.from, queue, limit: 100 },
    getEvents(['paused'], queue),
  );
  const pauses = value?.changes.filter(({ type }) => type === 'paused') ?? [];
  const versions = useVersions(queue).filter(({ at }) => at >= stats.from);
  const marks = [
    ...pauses.map(({ id, at, queue: name }) => ({ id, at, text: `${name} paused` })),
    ...versions.map(({ version, at }) => ({ id: version, at, text: `Version ${version}` })),
  ].toSorted((left, right) => right.at.localeCompare(left.at));
  // Place each label to the left of its mark, newest first. A label goes in the top row if it fits, otherwise in the second row,
  // and is hidden if it fits in neither. Positions and widths are percentages of the plot's width.
  const width = 30;
  const freeUpTo = [100, 100];
  return (
    <div>
      {marks.map(({ id, at, text }) => {
        const percent = Math.min(100, percentAt(stats, Date.parse(at)));
        const row = freeUpTo.findIndex((end) => Math.max(percent, width) <= end);
        if (row >= 0) freeUpTo[row] = percent - width;
        const translate = `max(-100%, ${-percent}cqw) ${row * 20}px`;
        return (
          <span key={id} class="pause-mark" style={{ left: `${percent}%` }}>
            {row >= 0 && (
              <span class="clip" style={{ maxWidth: `${width}cqw`, translate }}>
                {text}
              </span>
            )}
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

/** `leasehold.count_backlog` stops counting at this many jobs. */
const BACKLOG_CAP = 10_000;

/** Returns the backlog in the selected time bucket, or the current backlog if no bucket is selected. */
function getBacklog({ backlog, series, total }: Stats, step: number | undefined) {
  const values = backlog.series.slice(-series.done.length);
  const count = step === undefined ? backlog.count : (values[step] ?? 0);
  const value = counted({ count, capped: count >= BACKLOG_CAP });
  if (step !== undefined) return { values, value, note: 'Highest value seen' };
  if (backlog.oldest_at === null) {
    // Each bar is the peak of its time bucket, so even the last one can be tall while nothing is waiting.
    const peak = Math.max(...values);
    const most = counted({ count: peak, capped: peak >= BACKLOG_CAP });
    return {
      values,
      value: `${value} now`,
      note: peak > 0 ? `Down from a peak of ${most}` : 'Nothing is waiting',
    };
  }
  const waitMs = clock.value - Date.parse(backlog.oldest_at);
  // The wait time percentiles only include jobs that have started, so they look deceptively good when a queue is stuck. Add a
  // caveat if the oldest job in the backlog has already waited longer than the 95th percentile.
  const isLonger = waitMs > Math.max(60_000, total.wait_p95_ms ?? Infinity);
  return {
    values,
    value: `${value} now`,
    note: `Longest wait ${roughly(waitMs)}`,
    caveat: isLonger ? `Excludes ${value} still waiting` : undefined,
  };
}

function inWords(shown: StatsTotals): string {
  const times = (name: string, median: number | null, most: number | null): string =>
    median === null ? '' : ` ${name} ${millis(median)}, 95% within ${millis(most)}.`;
  return (
    `${shown.done} done, ${shown.dead} dead, ${otherFailures(shown)}.` +
    times('Wait to start', shown.wait_p50_ms, shown.wait_p95_ms) +
    times('Run time', shown.run_p50_ms, shown.run_p95_ms)
  );
}

function otherFailures({ expired, caught, retried }: StatsTotals): string {
  return namedCounts({ expired, caught, retried }).join(', ') || '0 retried';
}

function comparison({ total, done_before }: Stats, range: Range): string {
  return done_before ? compareCounts(total.done, done_before, RANGE_BEFORE[range]) : '';
}

interface Numbers {
  readonly series: Stats['series'];
  /** The values to show in the labels. */
  readonly shown: StatsTotals;
}

/** Five plots that share one time axis. */
function Lanes(
  props: Numbers & { readonly note: string; readonly backlog: ReturnType<typeof getBacklog> },
) {
  const { series, shown, note, backlog } = props;
  const { done, dead, retried, expired, caught } = series;
  const lost = dead.map((count, at) => count + (expired[at] ?? 0));
  const failed = lost.map((count, at) => count + (retried[at] ?? 0) + (caught[at] ?? 0));
  const doneTop = getTop(done);
  const failedTop = getTop(failed);
  const backlogTop = getTop(backlog.values);
  return (
    <div>
      <Lane
        name="Done"
        note={note}
        steps={done.length}
        scale={wholeNumber(doneTop)}
        paths={{ 'bar-done': bars(done, doneTop), 'bar-cap': caps(done, doneTop) }}
      >
        <b class={shown.done > 0 ? undefined : 'zero'}>{wholeNumber(shown.done)}</b>
      </Lane>
      <Lane
        name="Failed"
        note={otherFailures(shown)}
        steps={done.length}
        scale={wholeNumber(failedTop)}
        paths={{ 'bar-retry': bars(failed, failedTop), 'bar-dead': bars(lost, failedTop) }}
      >
        <b class={shown.dead > 0 ? 'act' : 'zero'}>{wholeNumber(shown.dead)} dead</b>
      </Lane>
      <Lane
        name="Backlog, all types"
        note={backlog.note}
        steps={done.length}
        scale={wholeNumber(backlogTop)}
        paths={{ 'bar-known': bars(backlog.values, backlogTop) }}
      >
        <b>{backlog.value}</b>
      </Lane>
      <TimeLane
        name="Wait to start"
        kind="wait"
        caveat={backlog.caveat}
        series={series}
        shown={shown}
      />
      <TimeLane name="Run time" kind="run" series={series} shown={shown} />
    </div>
  );
}

/** Plots a duration, with the median as a line and the 95th percentile as a band. */
function TimeLane(
  props: Numbers & {
    readonly name: string;
    readonly kind: 'wait' | 'run';
    readonly caveat?: string | undefined;
  },
) {
  const { name, kind, series, shown } = props;
  const p50 = `${kind}_p50_ms` as const;
  const p95 = `${kind}_p95_ms` as const;
  const top = getTop(series[p95]);
  return (
    <Lane
      name={`${name}, median`}
      note={
        shown[p95] === null
          ? `No job ${kind === 'run' ? 'succeeded' : 'started'}`
          : (props.caveat ?? `95% within ${millis(shown[p95])}`)
      }
      steps={series.done.length}
      scale={series[p95].some(Boolean) ? millis(top) : ''}
      paths={{
        band: line(series[p95], top, true),
        edge: line(series[p95], top),
        middle: line(series[p50], top),
      }}
    >
      <b>{millis(shown[p50])}</b>
    </Lane>
  );
}

function Lane(props: {
  readonly name: string;
  readonly note: string;
  readonly steps: number;
  readonly scale: string;
  /** SVG paths keyed by CSS class, ordered from back to front. */
  readonly paths: Readonly<Record<string, string>>;
  readonly children: ComponentChildren;
}) {
  return (
    <div class="lane">
      <p>
        <span>{props.name}</span>
        {props.children}
        <small>{props.note}</small>
      </p>
      <svg
        class="plot"
        viewBox={`0 0 ${props.steps} 100`}
        preserveAspectRatio="none"
        aria-hidden="true"
      >
        <path class="grid" d={`M0 1h${props.steps}`} />
        {Object.entries(props.paths).map(([name, shape]) => (
          <path key={name} class={name} d={shape} />
        ))}
      </svg>
      <span class="scale">{props.scale}</span>
    </div>
  );
}

// Helpers that position and label times on a chart, in the viewer's time zone.

const DAY_MINUTES = 1440;
const TICK_MINUTES = [0.25, 0.5, 1, 2, 5, 10, 30, 60, 120, 180];
const MOST_TICKS = 8;

/** Returns a timestamp's offset from the left edge, as a percentage of the chart's width. */
function percentAt({ from, step_seconds, series }: Stats, ms: number): number {
  return (100 * (ms - Date.parse(from))) / (series.done.length * step_seconds * 1000);
}

/** Returns axis ticks at round times. Ticks near the right edge are omitted, because their labels would overflow. */
function getTicks(stats: Stats): { label: string; percent: number }[] {
  const minutes = (stats.series.done.length * stats.step_seconds) / 60;
  const every = TICK_MINUTES.find((length) => minutes / length <= MOST_TICKS) ?? DAY_MINUTES;
  const ticks = [];
  const gapMs = Math.min(every, 1) * 60_000;
  const first = Math.ceil(Date.parse(stats.from) / gapMs) * gapMs;
  for (let ms = first; percentAt(stats, ms) < 96; ms += gapMs) {
    const date = new Date(ms);
    const percent = percentAt(stats, ms);
    const isRound = (date.getHours() * 60 + date.getMinutes()) % every === 0;
    if (isRound)
      ticks.push({ label: every === DAY_MINUTES ? day(ms) : time(ms, every * 60), percent });
  }
  return ticks;
}

/** Returns a time bucket's label, such as "Fri 25, 14:00 to 14:30". */
function stepName({ from, step_seconds }: Stats, step: number): string {
  const startOf = (at: number): number => Date.parse(from) + at * step_seconds * 1000;
  return `${day(startOf(step))}, ${time(startOf(step), step_seconds)} to ${time(startOf(step + 1), step_seconds)}`;
}

function time(ms: number, stepSeconds: number): string {
  return stepSeconds < 60 ? clockTime(new Date(ms).toISOString(), ms) : minuteText(ms);
}

function day(ms: number): string {
  return dayText(ms).split(' ', 2).join(' ');
}

/** A sparkline to show next to a number, with failures as bars and successes as a line. */
export function Spark(props: {
  readonly failed: readonly number[];
  /** How many of the failures in `failed` were jobs that died or expired. */
  readonly lost?: readonly number[];
  readonly done?: readonly number[];
  readonly bars: 'dead' | 'retry' | 'known';
  /** The top of the y-axis. Set it to give all the sparklines in a list the same scale. */
  readonly top?: number;
}) {
  const { failed, done = [] } = props;
  const top = Math.max(1, props.top ?? 0, ...failed, ...done);
  return (
    <svg
      class="spark"
      viewBox={`0 0 ${failed.length} 100`}
      preserveAspectRatio="none"
      aria-hidden="true"
    >
      <path class="area" d={line(done, top, true)} />
      <path class="baseline" d={`M0 100h${failed.length}`} />
      <path class="stroke" d={line(done, top)} />
      <path class={`bar-${props.bars}`} d={bars(failed, top)} />
      {props.lost && <path class="bar-dead" d={bars(props.lost, top)} />}
    </svg>
  );
}

// Helpers that build SVG paths for charts. Each data point is 1 unit wide, and the chart is 100 units high. `top` is the value at
// the top of the y-axis.

/** One value per time bucket, or null where there is no data. */
type Values = readonly (number | null)[];

/** The minimum bar height, so that a single job is still visible on a scale of thousands. */
const LOWEST_BAR = 4;

/**
 * Returns the gap on each side of a bar (`inset`) and the bar's width, as fractions of a time bucket. In a chart with few
 * buckets, each bucket is wide, so we use a smaller `inset` to keep the gaps narrow.
 */
function getBarBox({ length }: Values): readonly [inset: number, width: number] {
  const inset = Math.min(0.15, length / 256);
  return [inset, 1 - 2 * inset];
}

function bars(values: Values, top: number): string {
  const [inset, width] = getBarBox(values);
  return values
    .map((value, at) => (value ? `M${at + inset} 100V${barY(value, top)}h${width}V100z` : ''))
    .join('');
}

/** Returns a path that traces the top edge of each bar. */
function caps(values: Values, top: number): string {
  const [inset, width] = getBarBox(values);
  return values
    .map((value, at) => (value ? `M${at + inset} ${barY(value, top)}h${width}` : ''))
    .join('');
}

/** Returns the path for a line, with gaps where there is no data. If `filled` is true, returns the area under the line. */
function line(values: Values, top: number, filled = false): string {
  const isGap = (at: number): boolean => (values[at] ?? null) === null;
  return values
    .map((value, at) => {
      if (value === null) return '';
      const y = toY(value, top);
      const start = filled ? `M${at} 100V${y}` : `M${at} ${y}`;
      const end = filled ? 'h.5V100z' : 'h.5';
      return `${isGap(at - 1) ? start : ''}L${at}.5 ${y}${isGap(at + 1) ? end : ''}`;
    })
    .join('');
}

/** Returns the top of the y-axis, which is the largest value rounded up to a round number. */
function getTop(values: Values): number {
  const most = Math.max(1, ...values.map((value) => value ?? 0));
  const unit = Math.ceil(10 ** Math.floor(Math.log10(most)) / 2);
  return Math.ceil(most / unit) * unit;
}

function barY(value: number, top: number): number {
  return Math.min(100 - LOWEST_BAR, toY(value, top));
}

function toY(value: number, top: number): number {
  return Math.round(1000 - (1000 * value) / top) / 10;
}

/** The API groups rare job types and error codes under this placeholder, which doesn't match any real job. */
export const OTHER = '(other)';

export const OUTCOMES = [
  'completed',
  'failed',
  'lease_expired',
  'dead',
  'cancelled',
  'step',
] as const;

export function useStats(
  range: Range,
  fit?: boolean,
  queue?: string,
  type?: string,
): Loaded<Stats> {
  return useLive(
    'readStats',
    { range, queue, type, steps: fit ? 'fit' : undefined },
    getEvents(['created', 'claimed', 'suspended', ...OUTCOMES], queue),
  );
}

/**
 * Returns a function that tells whether jobs of a queue, or of one of its types, need a person because they failed. The overview
 * only has a count that includes questions, so this reads the 100 oldest escalations.
 */
export function useEscalatedFailures(only?: string): (queue: string, type?: string) => boolean {
  const hasAny = overview.value?.queues.some(
    ({ name, escalated }) => name === (only ?? name) && escalated.count > 0,
  );
  const loaded = useResource([only, hasAny], {
    load: async (signal) =>
      hasAny ? (await call('listEscalations', { queue: only, limit: 100 }, { signal })).jobs : [],
  });
  const failed =
    loaded.value?.filter(({ escalated }) => escalated && !isQuestion(escalated.reason)) ?? [];
  useReloads(
    loaded,
    ({ type, job_id }) => type === 'escalated' || failed.some(({ id }) => id === job_id),
  );
  return (queue, type) =>
    failed.some((job) => job.queue === queue && job.type === (type ?? job.type));
}

export function useWorkers(queue?: string): Loaded<WorkerList> {
  return useLive('listWorkers', { queue }, getEvents(['claimed', ...OUTCOMES], queue));
}

/** Returns the code versions that have run jobs in this queue. `at` is when the version ran its first job in any queue. */
export function useVersions(queue: string | undefined) {
  return (useWorkers().value?.versions ?? [])
    .filter(({ queues }) => !queue || queues.includes(queue))
    .map(({ version, first_at }) => ({ version, at: first_at }));
}

export function useErrors(filter: ApiInput<'listErrors'>): Loaded<ErrorGroups> {
  const matters = getEvents(['retried', 'edited', ...OUTCOMES], filter.queue);
  return useLive('listErrors', filter, matters);
}

/** Returns an error group's title. This is normally the sample job's error message, but that job may have been deleted. */
export function getTitle({ sample, fingerprint, expired }: ErrorGroup): string {
  if (fingerprint === OTHER) return 'Other errors';
  // Use a generic title, because the sample job's message includes that one job's attempt number and time.
  if (fingerprint === 'lease_expired') return 'The worker stopped reporting';
  return sample.message || (expired > 0 ? 'Expired before it could run' : fingerprint);
}
