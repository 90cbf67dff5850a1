import { bars, line } from './plot.ts';

/** A small trend beside a number: a line, or bars of the given kind. */
export function Spark(props: {
  readonly values: readonly number[];
  readonly bars?: 'dead' | 'retry' | 'known';
  /** The value at the upper edge. Give all trends of a list the same, so that people can compare them. */
  readonly top?: number;
  readonly class?: string;
}) {
  const { values } = props;
  const top = Math.max(1, props.top ?? 0, ...values);
  return (
    <svg
      class={`spark ${props.class ?? ''}`}
      viewBox={`0 0 ${values.length} 100`}
      preserveAspectRatio="none"
      aria-hidden="true"
    >
      <path
        class={props.bars ? 'floor' : 'area'}
        d={props.bars ? `M0 100h${values.length}` : line(values, top, true)}
      />
      <path
        class={props.bars ? `bar-${props.bars}` : 'stroke'}
        d={(props.bars ? bars : line)(values, top)}
      />
    </svg>
  );
}
