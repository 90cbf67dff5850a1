/** Choices above a list. They are part of the address. */
import { useBoard } from '../hooks.ts';
import type { Query } from '../router.ts';
import { sentence } from './format.ts';

/** The states of a job, in the order in which the board offers them. */
export const STATES = ['pending', 'running', 'escalated', 'dead', 'succeeded', 'cancelled'];

const WORDS: Readonly<Record<string, string>> = {
  pending: 'Waiting',
  escalated: 'Needs a person',
  succeeded: 'Done',
};
const optionText = (option: string): string => WORDS[option] ?? sentence(option);

interface FilterProps {
  readonly value: string | undefined;
  /** Gets the filter's new value, by its name in the address. */
  readonly change: (next: Query) => void;
}

interface SelectProps extends FilterProps {
  readonly name: string;
  readonly label: string;
  /** The first choice, which removes the filter. */
  readonly all: string;
  readonly options: readonly string[];
  readonly textOf?: (option: string) => string;
}

export function FilterSelect({ textOf = optionText, ...props }: SelectProps) {
  return (
    <label class="select">
      <span class="unseen">{props.label}</span>
      <select
        class="input"
        value={props.value ?? ''}
        onChange={(event: Event) =>
          props.change({ [props.name]: (event.target as HTMLSelectElement).value || undefined })
        }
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
  const seen = useBoard().overview.value;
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
