import type { ComponentChildren } from 'preact';

import { Icon } from './icon.tsx';
import { readJson } from './json-text.ts';

/** A labelled input with its hint and its problem. With `options` it is a select, with `rows` a text area. */
export function Field(props: {
  readonly id: string;
  readonly label: ComponentChildren;
  readonly value: string;
  readonly onInput: (value: string) => void;
  readonly hint?: ComponentChildren;
  readonly problem?: string | undefined;
  /** Labels by value. */
  readonly options?: Readonly<Record<string, string>> | undefined;
  readonly rows?: number | undefined;
  /** More attributes of the input, such as `type`, `list` or `required`. */
  readonly input?: Readonly<Record<string, unknown>>;
}) {
  const { id, value, hint, problem, options, rows = 1 } = props;
  const shared = {
    id,
    class: 'input',
    'aria-invalid': Boolean(problem),
    'aria-describedby': problem || hint ? `${id}-note` : undefined,
    onInput: (event: Event) => props.onInput((event.target as HTMLInputElement).value),
    ...props.input,
  };
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      {options ? (
        <select {...shared}>
          {Object.entries(options).map(([key, label]) => (
            <option key={key} value={key} selected={key === value}>
              {label}
            </option>
          ))}
        </select>
      ) : rows > 1 ? (
        <textarea {...shared} rows={rows} value={value} />
      ) : (
        <input autocomplete="off" {...shared} value={value} />
      )}
      {problem ? <ProblemLine id={`${id}-note`}>{problem}</ProblemLine> : null}
      {hint && !problem ? (
        <p class="hint" id={`${id}-note`}>
          {hint}
        </p>
      ) : null}
    </div>
  );
}

/** What is wrong with a field or a form. */
export function ProblemLine(props: {
  readonly id?: string;
  readonly children?: ComponentChildren;
}) {
  return (
    <p class="problem" id={props.id} role="alert">
      <Icon name="errors" />
      <span>{props.children}</span>
    </p>
  );
}

/** The values that an input with `list={id}` offers. */
export function Suggestions({
  id,
  values,
}: {
  readonly id: string;
  readonly values: readonly string[];
}) {
  return (
    <datalist id={id}>
      {values.map((value) => (
        <option key={value}>{value}</option>
      ))}
    </datalist>
  );
}

/** A text area for JSON that shows a mistake while the person types. */
export function JsonField(props: {
  readonly id: string;
  readonly label: string;
  readonly value: string;
  readonly onInput: (text: string) => void;
  readonly rows?: number;
  readonly problem?: string | undefined;
}) {
  const { id, value } = props;
  const problem = value.trim() === '' ? props.problem : readJson(value).problem;
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      <textarea
        class="input mono"
        id={id}
        name={id}
        rows={props.rows ?? 10}
        spellcheck={false}
        autocapitalize="off"
        aria-describedby={`${id}-problem`}
        aria-invalid={problem ? 'true' : 'false'}
        value={value}
        onInput={(event: Event) => props.onInput((event.target as HTMLTextAreaElement).value)}
      />
      <p class="problem" id={`${id}-problem`} role="status">
        {problem && <Icon name="errors" />}
        {problem}
      </p>
    </div>
  );
}
