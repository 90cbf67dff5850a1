/** The parts for selecting many rows and acting on them, which the job list and the outbox share. */
import type { ComponentChildren } from 'preact';

import { Icon } from './icon.tsx';
import { Button } from './parts.tsx';

/** "Select all that match" reads at most this many rows per click. */
export const MAX_SELECTED = 10_000;

export function Check({
  label,
  ...input
}: {
  readonly label: string;
  readonly checked: boolean;
  readonly tabindex?: number;
  readonly onClick: (event: MouseEvent) => void;
}) {
  return (
    <label class="hit">
      <input class="check" type="checkbox" aria-label={label} {...input} />
    </label>
  );
}

/** Lets the keyboard jump from a ticked box to the selection's bar, past the rows between them. It is only visible while focused. */
export function SkipToBar() {
  const focusBar = (): void => document.querySelector<HTMLElement>('.bulk button')?.focus();
  return (
    <button type="button" class="skip" onClick={focusBar}>
      Go to the actions
    </button>
  );
}

/** The floating bar that says what is selected. Its children are the buttons for the actions. */
export function SelectionBar(props: {
  readonly label: string;
  readonly status: string;
  /** Omit this if there is nothing more to select. */
  readonly selectAll: (() => void) | undefined;
  readonly loading: boolean;
  readonly clear: () => void;
  readonly children: ComponentChildren;
}) {
  return (
    <div class="bulk" role="region" aria-label={props.label}>
      <p>
        <b role="status">{props.status}</b>
        {props.selectAll && (
          <Button class="link" onClick={props.selectAll}>
            {props.loading ? 'Loading …' : 'Select all that match'}
          </Button>
        )}
      </p>
      <div>
        {props.children}
        <Button class="little plain square" label="Clear selection" onClick={props.clear}>
          <Icon name="close" />
        </Button>
      </div>
    </div>
  );
}
