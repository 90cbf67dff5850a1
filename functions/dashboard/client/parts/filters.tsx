/** The filter controls above a list. Their values are stored in the URL. */
import { nowMs } from '../browser-ports.ts';
import { overview } from '../dashboard-state.ts';
import type { Query } from '../router.ts';
import { sentence } from './format.ts';

interface FilterProps {
  readonly value: string | undefined;
  /** Called with the filter's new value, keyed by its query parameter name. */
  readonly change: (next: Query) => void;
}

interface SelectProps extends FilterProps {
  readonly name: string;
  readonly label: string;
  /** The label for the first option, which clears the filter. */
  readonly all: string;
  readonly options: readonly string[];
  readonly textOf?: (option: string) => string;
}

export function FilterSelect({ textOf = sentence, ...props }: SelectProps) {
  return (
    <label class="select">
      <span class="unseen">{props.label}</span>
      <select
        class="input"
        value={props.value ?? ''}
        onChange={(event) => props.change({ [props.name]: event.currentTarget.value || undefined })}
      >
        <option value="">{props.all}</option>
        {props.options.map((option) => (
          <option key={option} value={option}>
            {textOf(option)}
          </option>
        ))}
      </select>
    </label>
  );
}

export function QueueSelect({ value, change }: FilterProps) {
  const seen = overview.value;
  const names = (seen?.queues ?? []).map(({ name }) => name).toSorted();
  return (
    <FilterSelect
      name="queue"
      label="Queue"
      all="All queues"
      options={value === undefined || names.includes(value) ? names : [value, ...names]}
      textOf={(name) => name}
      value={value}
      change={change}
    />
  );
}

/** A row of toggle buttons, with one selected at a time. */
export function Choice<Value extends string>(props: {
  readonly label: string;
  /** Maps each value to its label. */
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

/** Each range as it appears in a phrase such as "last 24 hours". */
export const RANGE_WORDS: Readonly<Record<Range, string>> = {
  '1h': 'hour',
  '24h': '24 hours',
  '7d': '7 days',
};

/** Parses the time range from the URL. Defaults to 24 hours, or to 1 hour if all the given queues are less than an hour old. */
export function getRange(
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
