import { useEffect, useRef, useState } from 'hono/jsx/dom';

import { useBoard, useCell } from '../hooks.ts';
import { describe } from '../problem.ts';

export interface ActionField {
  readonly name: string;
  readonly label: string;
  readonly hint?: string;
  readonly initial?: string;
  readonly required?: boolean;
  readonly lines?: number;
  readonly max?: number;
}

/** A change that a person must confirm. The dialog says beforehand what will happen. */
export interface AskedAction {
  readonly title: string;
  /** What will happen, in a sentence. */
  readonly effect: string;
  readonly confirm: string;
  readonly danger?: boolean;
  readonly fields?: readonly ActionField[];
  /** The label of a checkbox. `run` learns whether it is checked. */
  readonly option?: string | undefined;
  /** Another action to choose instead. Undefined: the button says "Cancel". */
  readonly instead?: { readonly label: string; readonly run: () => void };
  /** Makes the change. Returns a message for the person, or an empty text. If it throws, the dialog shows the error. */
  readonly run: (values: Readonly<Record<string, string>>, checked: boolean) => Promise<string>;
}

/** Shows the dialog for the current action. There is one at a time. */
export function ActionDialog() {
  const { asked } = useBoard();
  const action = useCell(asked);
  return action === undefined ? null : <OpenDialog key={action.title} action={action} />;
}

function OpenDialog({ action }: { readonly action: AskedAction }) {
  const { asked, notify } = useBoard();
  const dialog = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [problem, setProblem] = useState<string | undefined>(undefined);
  const close = (): void => asked.set(undefined);
  useEffect(() => {
    const before = document.activeElement;
    const element = dialog.current;
    element?.showModal();
    return () => {
      element?.close(); // an open dialog keeps the focus, so close it first
      if (before instanceof HTMLElement && before.isConnected) before.focus();
    };
  }, []);

  const submit = (event: Event): void => {
    event.preventDefault();
    if (busy) return;
    const form = event.target as HTMLFormElement;
    const values: Record<string, string> = {};
    for (const { name, required } of action.fields ?? []) {
      const field = form.elements.namedItem(name) as HTMLInputElement;
      values[name] = field.value.trim();
      if (required === true && values[name] === '') {
        setProblem('This field is required.');
        field.focus();
        return;
      }
    }
    setBusy(true);
    setProblem(undefined);
    action.run(values, form.querySelector(':checked') !== null).then(
      (said) => {
        close();
        if (said !== '') notify(said);
      },
      (error: unknown) => {
        const { what, remedy } = describe(error);
        setProblem(`${what} ${remedy}`);
        setBusy(false);
      },
    );
  };

  return (
    <dialog
      ref={dialog}
      class="dialog"
      aria-labelledby="dialog-title"
      aria-describedby="dialog-effect"
      onCancel={(event: Event) => {
        event.preventDefault();
        close();
      }}
    >
      <form onSubmit={submit} noValidate>
        <h2 id="dialog-title">{action.title}</h2>
        <p id="dialog-effect">{action.effect}</p>
        {(action.fields ?? []).map((field, at) => (
          <Field key={field.name} field={field} first={at === 0} />
        ))}
        {action.option && (
          <p class="field">
            <label>
              <input type="checkbox" class="check" /> {action.option}
            </label>
          </p>
        )}
        <p class="dialog-problem" role="alert">
          {problem ?? ''}
        </p>
        <div class="dialog-buttons">
          <button
            type="button"
            class="button"
            onClick={() => {
              action.instead?.run();
              close();
            }}
          >
            {action.instead?.label ?? 'Cancel'}
          </button>
          <button
            type="submit"
            class={action.danger === true ? 'button danger' : 'button primary'}
            aria-disabled={busy ? 'true' : 'false'}
          >
            {busy ? 'One moment …' : action.confirm}
          </button>
        </div>
      </form>
    </dialog>
  );
}

function Field({ field, first }: { readonly field: ActionField; readonly first: boolean }) {
  const id = `field-${field.name}`;
  const hintId = `${id}-hint`;
  const shared = {
    id,
    name: field.name,
    autofocus: first,
    maxlength: field.max ?? 1000,
    'aria-required': field.required === true ? 'true' : 'false',
    ...(field.hint === undefined ? {} : { 'aria-describedby': hintId }),
  };
  return (
    <div class="field">
      <label for={id}>
        {field.label}
        {field.required === true ? '' : <span class="quiet"> (optional)</span>}
      </label>
      {(field.lines ?? 1) > 1 ? (
        <textarea {...shared} rows={field.lines} value={field.initial ?? ''} />
      ) : (
        <input {...shared} type="text" autocomplete="off" value={field.initial ?? ''} />
      )}
      {field.hint === undefined ? null : (
        <p class="hint" id={hintId}>
          {field.hint}
        </p>
      )}
    </div>
  );
}
