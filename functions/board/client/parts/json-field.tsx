import { Icon } from './icon.tsx';
import { readJson } from './json-text.ts';

/** A text area for JSON that shows a mistake while the person types. Read its value with `readJson`. */
export function JsonField(props: {
  readonly id: string;
  readonly label: string;
  readonly value: string;
  readonly onInput: (text: string) => void;
  readonly rows?: number;
}) {
  const { id, value } = props;
  const { problem } = readJson(value);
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
