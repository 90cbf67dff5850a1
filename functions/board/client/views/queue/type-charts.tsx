import { useRef } from 'preact/hooks';

import type { Stats } from '../../../../../shared/stats/api.ts';
import { useBoard } from '../../hooks.ts';
import type { Range } from '../../parts/choice.tsx';
import { millis, wholeNumber } from '../../parts/format.ts';
import { Link } from '../../parts/parts.tsx';
import { queuePath, withQuery, type Query } from '../../router.ts';
import { Charts } from '../charts/charts.tsx';
import { OTHER, useStats } from '../charts/use-stats.ts';

/** The charts of a queue, and its job types. Choosing a type narrows the charts to it. */
export function TypeCharts({
  queue,
  range,
  type,
}: {
  readonly queue: string;
  readonly range: Range;
  readonly type: string | undefined;
}) {
  const { go } = useBoard();
  const stats = useStats(range, queue, type);
  const pathWith = (query: Query): string => withQuery(queuePath(queue), { range, type, ...query });
  // Keep the rows while new numbers load, so that the chosen link keeps the focus.
  const parts = useRef<Stats['parts']>([]);
  if (stats.value)
    parts.current = stats.value.parts.toSorted((left, right) =>
      left.name.localeCompare(right.name),
    );
  return (
    <>
      <Charts
        stats={stats}
        range={range}
        queue={queue}
        subject={type ?? 'all types'}
        onRange={(next) => go(pathWith({ range: next }), 'replace')}
      />
      <div class="section types">
        <table class="short" aria-label="Job types" hidden={parts.current.length === 0}>
          <thead>
            <tr>
              <th scope="col">Job type</th>
              {['Done', 'Failed', 'Median wait', 'Median run'].map((name) => (
                <th key={name} scope="col" class="num">
                  {name}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {parts.current.map(({ name, total }) => (
              <tr key={name}>
                <th scope="row">
                  {name === OTHER ? name : <Link to={pathWith({ type: name })}>{name}</Link>}
                </th>
                <td class="num">{wholeNumber(total.done)}</td>
                <td class="num">{wholeNumber(total.dead + total.retried)}</td>
                <td class="num">{millis(total.wait_p50_ms)}</td>
                <td class="num">{millis(total.run_p50_ms)}</td>
              </tr>
            ))}
          </tbody>
        </table>
        {type && (
          <Link to={pathWith({ type: undefined })} class="button little">
            Show all types
          </Link>
        )}
      </div>
    </>
  );
}
