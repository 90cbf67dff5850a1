import type { ComponentChildren } from 'preact';

import type { Stats, StatsTotals } from '../../../../../shared/stats/api.ts';
import { millis, wholeNumber } from '../../parts/format.ts';
import { bars, caps, line, topOf } from '../../parts/plot.ts';

interface Numbers {
  readonly series: Stats['series'];
  /** The values for the labels. */
  readonly shown: StatsTotals;
}

/** Four plots that share one time axis. */
export function Lanes({ series, shown, note }: Numbers & { readonly note: string }) {
  const { done, dead, retried } = series;
  const failed = dead.map((count, at) => count + (retried[at] ?? 0));
  const doneTop = topOf(done);
  const failedTop = topOf(failed);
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
        note={`${wholeNumber(shown.retried)} retried`}
        steps={done.length}
        scale={wholeNumber(failedTop)}
        paths={{ 'bar-retry': bars(failed, failedTop), 'bar-dead': bars(dead, failedTop) }}
      >
        <b class={shown.dead > 0 ? 'act' : 'zero'}>{wholeNumber(shown.dead)} dead</b>
      </Lane>
      <TimeLane name="Waiting time" kind="wait" series={series} shown={shown} />
      <TimeLane name="Run time" kind="run" series={series} shown={shown} />
    </div>
  );
}

/** The median as a line, and the 95th percentile as a band. */
function TimeLane({
  name,
  kind,
  series,
  shown,
}: Numbers & { readonly name: string; readonly kind: 'wait' | 'run' }) {
  const p50 = `${kind}_p50_ms` as const;
  const p95 = `${kind}_p95_ms` as const;
  const top = topOf(series[p95]);
  return (
    <Lane
      name={`${name}, median`}
      note={shown[p95] === null ? 'No jobs' : `95% within ${millis(shown[p95])}`}
      steps={series.done.length}
      scale={millis(top)}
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
  /** Shapes by CSS class, from back to front. */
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
