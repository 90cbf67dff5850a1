/**
 * The nested rows under a timeline entry: tries, waits for limits, iterations and related jobs. They all use the timeline's axis.
 */
import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import type { JobChild, JobTrace } from '../../../../../shared/api/steps.ts';
import type { Job, JobStep } from '../../../../../shared/jobs/schemas.ts';
import { millis } from '../../../../../shared/lib/durations.ts';
import { clock } from '../../dashboard-state.ts';
import { useChanges, useLoaded, useTicks } from '../../hooks.ts';
import { sentence, shortId } from '../../parts/format.ts';
import { Button, Link } from '../../parts/parts.tsx';
import { jobPath, pathTo } from '../../router.ts';
import type { Axis } from './timeline-entries.ts';

/** How many rows are shown initially, and how many more each click reveals. */
const SHOWN = { first: 5, more: 50 };

const TEXT_TONES: Readonly<Record<string, string>> = { dead: 'act', ask: 'watch' };

interface Bar {
  readonly tone: string;
  readonly from: number;
  readonly to: number;
}

interface Span {
  readonly name: ComponentChildren;
  readonly bars: readonly Bar[];
  readonly ms: number | null;
  readonly outcome: string;
}

export function toBar(tone: string, from: string, to: string): Bar {
  return { tone, from: Date.parse(from), to: Date.parse(to) };
}

export function Track({ axis, bars }: { readonly axis: Axis; readonly bars: readonly Bar[] }) {
  return (
    <div class="track">
      {bars.map(({ tone, from, to }) => (
        <i
          class={tone}
          style={{ left: `${axis.place(from)}%`, width: `${axis.place(to) - axis.place(from)}%` }}
        />
      ))}
    </div>
  );
}

export function Spans(props: {
  readonly axis: Axis;
  readonly spans: readonly Span[];
  readonly order?: string | false;
}) {
  const { axis, spans, order } = props;
  const [count, setCount] = useState(SHOWN.first);
  if (spans.length === 0) return null;
  return (
    <div class="spans">
      <ul>
        {spans.slice(0, count).map(({ name, bars, ms, outcome }) => (
          <li>
            <p class="span-name">{name}</p>
            <Track axis={axis} bars={bars} />
            <span class="dur num">{millis(ms)}</span>
            <span
              class={`span-outcome ${TEXT_TONES[bars.at(-1)?.tone ?? ''] ?? 'quiet'}`}
              title={outcome}
            >
              {outcome}
            </span>
          </li>
        ))}
      </ul>
      {count < spans.length && (
        <p class="spans-more quiet">
          {order}
          <Button class="plain little" onClick={() => setCount(count + SHOWN.more)}>
            Show {Math.min(SHOWN.more, spans.length - count)} more
          </Button>
        </p>
      )}
    </div>
  );
}

/**
 * Returns the nested rows for a loop's iterations, or for a step's tries and waits. A step that ran once without waiting has no
 * nested rows, because they would only repeat its main row.
 */
export function toStepSpans(trace: JobTrace | undefined, { name }: JobStep): Span[] {
  if (trace === undefined) return [];
  const isOwn = ({ step }: { readonly step: string | null }) => step === name;
  const tries = trace.tries
    .filter(isOwn)
    .map((one, at) =>
      one.error === null
        ? toSpan(`Try ${at + 1}`, 'ok', one, 'Done')
        : toSpan(`Try ${at + 1}`, 'failed', one, one.error || 'Failed'),
    );
  const waits = trace.limits
    .filter(isOwn)
    .map((one) =>
      toSpan(
        <Link to={pathTo('limits', { name: one.name })}>Limit {one.name}</Link>,
        'held',
        one,
        'Throttled',
      ),
    );
  if (tries.length > 1 || waits.length > 0)
    return [...waits, ...tries].toSorted((left, right) => left.bars[0].from - right.bars[0].from);
  return trace.iterations.filter(isOwn).map((one) => toSpan(`Iteration ${one.index}`, 'ok', one));
}

function toSpan(
  name: ComponentChildren,
  tone: string,
  period: Record<'started_at' | 'ended_at', string>,
  outcome = '',
) {
  const bar = toBar(tone, period.started_at, period.ended_at);
  return { name, bars: [bar] as const, ms: bar.to - bar.from, outcome };
}

const JOB_TONES: Readonly<Record<string, string>> = {
  dead: 'dead',
  escalated: 'ask',
  cancelled: 'idle',
};

export function toJobSpan({ id, type, state, times }: JobChild): Span {
  const end = times.ended_at ? Date.parse(times.ended_at) : clock.value;
  const start = times.started_at ? Date.parse(times.started_at) : end;
  const due = times.due_at ? Date.parse(times.due_at) : start;
  const ms = times.started_at && !times.ended_at ? Math.max(0, end - start) : times.duration_ms;
  const open = times.started_at ? 'Started' : due > end ? 'Scheduled' : 'Not started';
  const queued = due < start ? [{ tone: 'idle', from: due, to: start }] : [];
  return {
    name: (
      <Link to={jobPath(id)}>
        {type} <span class="mono">{shortId(id)}</span>
      </Link>
    ),
    bars:
      ms === null
        ? queued
        : [...queued, { tone: JOB_TONES[state] ?? 'ok', from: start, to: start + ms }],
    ms,
    outcome:
      state === 'escalated'
        ? 'Needs a person'
        : (state === 'open' ? open : sentence(state)) +
          (due < start ? ` · queued ${millis(start - due)}` : ''),
  };
}

/**
 * Loads a step's children, slowest first. If `step` is undefined, loads all the other jobs that this job added instead.
 *
 * @param version a value that changes whenever jobs may have been added, which triggers a reload
 * @param reach called with the time that the axis must extend to, because the added jobs can outlive this job
 */
export function useAddedJobs(
  job: Job,
  step: string | undefined,
  version: unknown,
  reach: (ms: number) => void,
) {
  const loaded = useLoaded('listChildren', { id: job.id, step, order: 'slowest' });
  const jobs = loaded.value?.children ?? [];
  const [changes, setChanges] = useState(0);
  useChanges(({ events }) => {
    const changed = new Set(events.map(({ job_id }) => job_id));
    if (jobs.some(({ id }) => changed.has(id))) setChanges((count) => count + 1);
  });
  useReload(loaded.reload, [version, changes]);
  const end = Math.max(
    0,
    ...jobs.map(({ times }) =>
      times.ended_at ? Date.parse(times.ended_at) : times.started_at ? clock.value : 0,
    ),
  );
  useEffect(() => reach(end), [end]);
  return { ...loaded, jobs };
}

/** Reloads when `inputs` change. Throttled to once per second, because steps and children can finish much more often. */
export function useReload(reload: () => void, inputs: readonly unknown[]): void {
  const loadedFor = useRef(inputs);
  useTicks(() => {
    if (inputs.some((input, at) => input !== loadedFor.current[at])) reload();
    loadedFor.current = inputs;
  });
}
