import { nowMs } from '../browser-ports.ts';

/** A row of buttons, of which one is pressed. */
export function Choice<Value extends string>(props: {
  readonly label: string;
  /** Labels by value. */
  readonly options: Readonly<Record<Value, string>>;
  readonly value: string;
  readonly onChange: (value: Value) => void;
  readonly class?: string;
}) {
  return (
    <fieldset class={`choice ${props.class ?? ''}`} aria-label={props.label}>
      {(Object.keys(props.options) as Value[]).map((value) => (
        <button
          key={value}
          type="button"
          aria-pressed={value === props.value}
          onClick={() => props.onChange(value)}
        >
          {props.options[value]}
        </button>
      ))}
    </fieldset>
  );
}

export const RANGES = { '1h': '1 h', '24h': '24 h', '7d': '7 d' };
export type Range = keyof typeof RANGES;

/** The words that follow "last". */
export const RANGE_WORDS: Readonly<Record<Range, string>> = {
  '1h': 'hour',
  '24h': '24 hours',
  '7d': '7 days',
};

/** The range that an address names. Without one: 24 hours, or 1 hour if all these queues are younger than that. */
export function rangeOf(
  text = '',
  queues: readonly { readonly created_at: string | null }[] = [],
): Range {
  if (Object.hasOwn(RANGES, text)) return text as Range;
  const isNew =
    queues.length > 0 &&
    queues.every(
      ({ created_at }) => created_at !== null && nowMs() - Date.parse(created_at) < 3_600_000,
    );
  return isNew ? '1h' : '24h';
}

export function RangeChoice(props: {
  readonly value: Range;
  readonly onChange: (range: Range) => void;
}) {
  return <Choice label="Time range" options={RANGES} {...props} />;
}
