import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

import { hashCode } from '../../../../shared/lib/hash.ts';
import { newUuid } from '../browser-ports.ts';
import {
  asked,
  followAction,
  notify,
  notifyError,
  type ActionField,
  type AskedAction,
} from '../dashboard-state.ts';
import { getDraft } from '../drafts.ts';
import { useResource } from '../hooks.ts';
import { Field, ProblemLine } from '../parts/form.tsx';
import { Icon } from '../parts/icon.tsx';
import { Modal } from '../parts/page.tsx';
import { Button, LoadStatus } from '../parts/parts.tsx';
import { SchemaForm } from '../parts/schema-form.tsx';
import { describeRefusal } from '../parts/schema-values.ts';
import { describe, mayHaveWorked, findLengthProblem, Problem } from '../problem.ts';

/** Shows the dialog for the current action. Only one dialog can be open at a time. */
export function ActionDialog() {
  const action = asked.value;
  const key = useMemo(newUuid, [action]);
  return action === undefined ? null : <OpenDialog key={key} action={action} />;
}

const MAX_SUBJECT_CHARS = 70;
const MAY_HAVE_WORKED =
  'It may have worked anyway. Try again in this dialog, or check before you start over.';

function OpenDialog({ action }: { readonly action: AskedAction }) {
  const loaded = useResource([], { load: async (signal) => await action.load?.(signal) });
  const isReady = !action.load || loaded.value !== undefined;
  const { fields = [], instead = [], schema, run: runAction } = { ...action, ...loaded.value };
  const initials = Object.fromEntries(fields.map(({ name, initial = '' }) => [name, initial]));
  const subject = useMemo(() => {
    // The subject may be thousands of ids. One id stays, so that signing out can look up its job.
    const text = JSON.stringify(action.subject);
    return text.length > MAX_SUBJECT_CHARS ? hashCode(text) : text;
  }, []);
  const draft = getDraft<typeof initials>('dialog', subject, action.title, initials);
  const values = { ...initials, ...draft.value };
  const [progress, setProgress] = useState('');
  const [error, setError] = useState<unknown>();
  const labels = Object.fromEntries(fields.map(({ name, label }) => [name, { label }]));
  // The error is about the values that were sent, and not about later edits.
  const rejected = useMemo(
    () =>
      error === undefined
        ? undefined
        : { ...describe(error, labels), ...(schema && describeRefusal(schema, values, error)) },
    [error],
  );
  const body = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (action.load) body.current?.querySelector<HTMLElement>('input, select, textarea')?.focus();
  }, [isReady]);
  const type = (name: string, text: string): void => draft.set({ ...draft.peek(), [name]: text });
  useLayoutEffect(() => {
    const [first] = Object.keys(rejected?.fields ?? {});
    if (first) document.getElementById(`field-${first}`)?.focus();
  }, [error]);
  const close = (): void => {
    if (asked.peek() === action) asked.value = undefined;
  };
  // Escape and Back keep the draft, because they are easy to press by mistake.
  const discard = (): void => {
    draft.set(undefined);
    close();
  };

  const confirm = async (run: AskedAction['run']): Promise<void> => {
    if (progress !== '' || !isReady) return;
    // Only trim edited fields, because trimming an untouched value would make it look like a change.
    const trimmed = Object.fromEntries(
      fields.map(({ name, initial }) => {
        const text = values[name] ?? '';
        return [name, text === initial ? text : text.trim()];
      }),
    );
    const [wrong] = fields.flatMap((field) => checkField(field, trimmed[field.name] ?? '') ?? []);
    setError(wrong);
    if (wrong) return;
    setProgress('One moment …');
    try {
      const message = await run({ ...values, ...trimmed }, setProgress);
      draft.set(undefined);
      close();
      if (message === '') return;
      followAction();
      notify(message, false, await action.next?.().catch(() => undefined));
    } catch (thrown) {
      // Show the error as a notification if the user closed the dialog while the request was in flight.
      if (asked.peek() !== action) notifyError(thrown);
      setError(thrown);
      setProgress('');
    }
  };

  return (
    <Modal label={action.title} describedBy="dialog-effect" onClose={close}>
      <form
        noValidate
        onSubmit={(event: Event) => {
          event.preventDefault();
          void confirm(runAction);
        }}
      >
        <div class="dialog-body" ref={body}>
          <h2>{action.title}</h2>
          <p class="quiet" id="dialog-effect">
            {action.effect}
          </p>
          {action.list && (
            <div>
              <p>{action.list.title}</p>
              {action.list.items.map((item) => (
                <p key={item} class="small quiet">
                  {item}
                </p>
              ))}
            </div>
          )}
          {action.warning && (
            <p class="note watch">
              <Icon name="late" />
              <span>{action.warning}</span>
            </p>
          )}
          {!isReady && <LoadStatus of={loaded} />}
          {fields.map((field) => {
            const Input = field.choices ? Radios : Text;
            return (
              <Input
                key={field.name}
                field={field}
                value={values[field.name] ?? ''}
                problem={rejected?.fields[field.name]}
                onInput={(text) => type(field.name, text)}
              />
            );
          })}
          {schema && (
            <SchemaForm
              schema={schema}
              prefix="field-"
              texts={values}
              refusal={rejected}
              onInput={type}
            />
          )}
          {rejected?.what && (
            <ProblemLine>{`${rejected.what} ${mayHaveWorked(error) ? MAY_HAVE_WORKED : rejected.remedy}`}</ProblemLine>
          )}
        </div>
        <div class="dialog-foot">
          <Button onClick={discard}>{action.dismiss ?? 'Cancel'}</Button>
          {instead.map(({ label, run }) => (
            <Button key={label} onClick={() => void confirm(run)}>
              {label}
            </Button>
          ))}
          <button
            type="submit"
            class={action.danger === true ? 'button danger' : 'button primary'}
            autofocus={fields.length === 0 && !schema && isReady && action.danger !== true}
            aria-disabled={progress !== '' || !isReady}
          >
            {progress || action.confirm}
          </button>
        </div>
      </form>
    </Modal>
  );
}

function checkField(field: ActionField, text: string): Problem | undefined {
  const { name, required, max = 1000 } = field;
  const isMissing = required === true && text.trim() === '';
  const problem = isMissing ? getDemand(field) : findLengthProblem('This field', text, max);
  return problem === undefined ? undefined : new Problem(problem, name);
}

function getDemand({ label, choices }: ActionField): string {
  if (choices) return 'Choose one.';
  return label === 'Reason' ? 'Enter a reason.' : 'This field is required.';
}

interface InputProps {
  readonly field: ActionField;
  readonly value: string;
  readonly problem: string | undefined;
  readonly onInput: (text: string) => void;
}

function Text({ field, value, problem, onInput }: InputProps) {
  const { name, label, required = false } = field;
  return (
    <Field
      id={`field-${name}`}
      label={
        <>
          {label}
          {required ? null : <span class="quiet"> (optional)</span>}
        </>
      }
      value={value}
      onInput={onInput}
      hint={field.hint}
      rows={field.lines}
      problem={problem}
      input={{ type: field.type, required }}
    />
  );
}

function Radios({ field, value, problem, onInput }: InputProps) {
  return (
    <fieldset class="field">
      <legend>{field.label}</legend>
      {Object.entries(field.choices ?? {}).map(([choice, label]) => (
        <label key={choice} class="option">
          <input
            type="radio"
            name={field.name}
            checked={choice === value}
            onChange={() => onInput(choice)}
          />
          {label}
        </label>
      ))}
      {field.hint && <p class="hint">{field.hint}</p>}
      {problem && <ProblemLine>{problem}</ProblemLine>}
    </fieldset>
  );
}
